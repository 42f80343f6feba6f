import FleetStore
import Logging
import PostgresClient

/// Polls the ledger, and reports a snapshot or an error each time.
package struct LedgerWatch: Sendable {
    let database: PostgresConfiguration
    let interval: Duration
    let parts: StatusParts
    let isDetailed: Bool

    package init(database: PostgresConfiguration, interval: Duration, parts: StatusParts, isDetailed: Bool = false) {
        (self.database, self.interval, self.parts, self.isDetailed) = (database, interval, parts, isDetailed)
    }

    /// The timeout of one poll.
    static let timeout: Duration = .seconds(5)

    /// - Parameter then: can read more on the same connection, after each poll that succeeded.
    package func run(
        _ tell: @escaping @Sendable (Result<LedgerSnapshot, WatchFault>) -> Void,
        then: @escaping @Sendable (FleetStore) async -> Void = { _ in }
    ) async {
        while !Task.isCancelled {
            do { try await watch(tell, then) } catch {
                if Task.isCancelled { return }
                tell(.failure(WatchFault(error)))
            }
            try? await Task.sleep(for: max(interval, .seconds(1)))
        }
    }

    /// Returns only if retrying cannot help, for example after a wrong password.
    private func watch(
        _ tell: @escaping @Sendable (Result<LedgerSnapshot, WatchFault>) -> Void,
        _ then: @escaping @Sendable (FleetStore) async -> Void
    ) async throws {
        var database = database
        database.poolSize = 1
        database.acceptsReadOnlyPrimary = true
        // Compiling a statement takes longer than running it.
        database.sessionSettings["jit"] = "off"
        database.acquireTimeout = Self.timeout
        database.statementTimeout = Self.timeout
        database.closeTimeout = .seconds(1)
        database.backoff.max = .seconds(1)
        // The screen shows the errors, so do not log them.
        let pool = PostgresPool(
            configuration: database, logger: Logger(label: "gaia top") { _ in SwiftLogNoOpLogHandler() })
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await pool.run() }
            group.addTask {
                let store = FleetStore(pool: pool)
                while !Task.isCancelled {
                    let startedAt = ContinuousClock.now
                    do {
                        tell(.success(try await read(store)))
                        await then(store)
                    } catch {
                        if Task.isCancelled { return }
                        tell(.failure(WatchFault(error)))
                    }
                    try await Task.sleep(until: startedAt + interval, clock: .continuous)
                }
            }
            defer { group.cancelAll() }
            try await group.next()
        }
    }

    private func read(_ store: FleetStore) async throws -> LedgerSnapshot {
        if try await store.schemaStatus(parts.schemas).needsMigration {
            throw WatchFault("its schema is missing or out of date; run: gaia migrate")
        }
        let snapshot = try await LedgerSnapshot(reading: store, parts, isDetailed: isDetailed)
        // Ask the workers for new reports before the next poll.
        if !snapshot.overview.isStandby { try await store.askForReports() }
        return snapshot
    }
}

/// Why a poll failed, on one line.
package struct WatchFault: Error, CustomStringConvertible {
    package let description: String

    init(_ description: String) { self.description = description }

    init(_ error: any Error) {
        description = "\(error)".split(whereSeparator: \.isNewline).joined(separator: " ")
    }
}
