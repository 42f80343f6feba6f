import BrowserSubsystem
import FleetModel
import Logging
import PostgresClient

/// Keeps the saved sign-ins of browser jobs in the database, so that every worker has them.
///
/// It is a subsystem without job types, so that the worker runs its clean-up.
struct SavedSignIns: SignInStore, Subsystem {
    let pool: @Sendable () -> PostgresPool
    let logger: Logger

    private static let countMax: Int64 = 10_000
    private static let cleaningInterval = Duration.seconds(300)

    func content(of name: String) async throws -> [UInt8]? {
        try await execute(SQL.signInContent, [.text(name)]).first?.get(0, as: [UInt8].self)
    }

    func save(_ content: [UInt8], as name: String, origins: [String], seconds: Int) async throws -> String? {
        _ = try await execute(SQL.signInsRemoveExpired, [])
        let values: [PostgresValue] = [
            .text(name), .textArray(origins), .int64(Int64(seconds)), .bytes(content), .int64(Self.countMax),
        ]
        return try await execute(SQL.signInSave, values).first?.get(0, as: String.self)
    }

    private func execute(_ statement: PostgresStatement, _ values: [PostgresValue]) async throws -> PostgresRows {
        do { return try await pool().execute(statement, values) } catch {
            try Task.checkCancellation()
            throw JobFailure(
                .transient, code: "browser.sign-in-store",
                message: "the saved sign-ins cannot be reached: \(error.message)")
        }
    }

    var definitions: [JobDefinition] { [] }

    /// No job can use an expired sign-in, but the site may still accept it. So it must not stay in the database and its backups.
    func run() async {
        let never = AsyncSignal()
        while true {
            await never.wait(atMost: Self.cleaningInterval)
            if Task.isCancelled { return }
            do { _ = try await execute(SQL.signInsRemoveExpired, []) } catch {
                if !Task.isCancelled { logger.warning("expired sign-ins were not removed: \(error)") }
            }
        }
    }

    func close() async {}
}
