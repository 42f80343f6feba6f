import AMQPClient
import FleetBroker
import FleetModel
import FleetOperator
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// Polls the ledger and the broker, and keeps their last answers.
package final class StatusWatch: Sendable {
    private struct State {
        var snapshot: FleetSnapshot
        var history = History()
        /// The known subsystems, and those that the ledger has named.
        var subsystems: Set<String>
        var stats = BrokerStats()
        /// Queues that did not exist, and when that was checked.
        var missing: [String: ContinuousClock.Instant] = [:]
        var diskCheckedAt: ContinuousClock.Instant?
        /// When the last sample was added to the evidence.
        var sampledAt = -1.0

        /// A sample needs a new answer from each server that answers. Otherwise a slow one would have its answer counted again.
        mutating func addSample(at now: Double) {
            let times = [
                snapshot.ledger.fault == nil ? snapshot.ledger.seenAt : nil,
                snapshot.broker.fault == nil ? snapshot.broker.seenAt : nil,
            ]
            guard let oldest = times.compactMap(\.self).min(), oldest > sampledAt else { return }
            let alarms = snapshot.suspicions
            snapshot.evidence?.add(alarms, at: now)
            sampledAt = now
        }
    }

    /// The timeout of one poll of the ledger.
    private static let timeout: Duration = .seconds(5)
    /// How often a missing queue is checked again. The broker closes the channel for each check of a missing queue.
    private static let missingInterval: Duration = .seconds(30)
    /// How often the management plugin is polled. It updates its own counts every five seconds.
    private static let statsInterval: Duration = .seconds(5)

    private let amqp: AMQPConfiguration
    private let database: PostgresConfiguration
    private let management: ManagementAddress?
    private let parts: StatusParts
    private let isDetailed: Bool
    private let interval: Duration
    private let start = ContinuousClock.now
    private let state: Mutex<State>
    private let polls = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

    /// - Parameters:
    ///   - known: subsystems that are always shown.
    ///   - isDetailed: whether a page needs ``StatusReport/details``.
    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, management: ManagementAddress?, known: [String],
        parts: StatusParts, interval: Duration, isDetailed: Bool = false
    ) {
        (self.amqp, self.database, self.management) = (amqp, database, management)
        (self.parts, self.interval, self.isDetailed) = (parts, interval, isDetailed)
        var snapshot = FleetSnapshot(known: known)
        snapshot.evidence = Evidence()
        state = Mutex(State(snapshot: snapshot, subsystems: Set(known)))
    }

    /// Seconds since the start of the watch.
    package var now: Double { (ContinuousClock.now - start) / .seconds(1) }
    package var current: (snapshot: FleetSnapshot, history: History) { state.withLock { ($0.snapshot, $0.history) } }
    /// Tells one reader that ``current`` has a new answer or error.
    package var changes: AsyncStream<Void> { polls.stream }

    /// - Parameter isHidden: whether the reader must not see the content of a type or a subsystem.
    /// - Returns: the present frame, and whether it has rates or will not get them soon.
    package func frame(hiding isHidden: (String) -> Bool) -> (frame: FleetFrame, isSettled: Bool) {
        let (snapshot, history) = current
        let seconds = interval / .seconds(1)
        let frame = FleetFrame(snapshot, history, now: now, interval: seconds, hiding: isHidden)
        let hasFailed = snapshot.ledger.fault != nil || snapshot.broker.fault != nil
        // Rates need at least two snapshots of the ledger, and three make good ones.
        let hasRates = history.snapshots >= 3 && frame.isComplete
        let isCertain = snapshot.suspicions.allSatisfy { snapshot.evidence?.confirms($0) ?? true }
        return (frame, (hasRates || hasFailed) && isCertain || now > 10 + 3 * seconds)
    }

    /// Runs until it is cancelled.
    ///
    /// - Parameter then: can read more on the same connection, after each poll of the ledger that succeeded.
    package func run(then: @escaping @Sendable (FleetStore) async -> Void = { _ in }) async {
        let retryPause = max(interval, .seconds(1))
        await withDiscardingTaskGroup { group in
            group.addTask { await Self.loop(pause: retryPause) { await self.watchLedger(then: then) } }
            group.addTask { await Self.loop(pause: retryPause) { await self.watchQueues() } }
            group.addTask {
                await Self.loop(pause: Self.statsInterval) {
                    let stats = await BrokerStats.read(self.amqp, self.management)
                    self.state.withLock { $0.stats = stats }
                }
            }
        }
    }

    private static func loop(pause: Duration, _ body: () async -> Void) async {
        while !Task.isCancelled {
            await body()
            // Cancellation also ends the sleep, and then the loop.
            try? await Task.sleep(for: pause)
        }
    }

    /// Calls `read` once in each interval, until it throws.
    private func poll(_ read: () async throws -> Void) async throws {
        while !Task.isCancelled {
            let startedAt = ContinuousClock.now
            try await read()
            try await Task.sleep(until: startedAt + interval, clock: .continuous)
        }
    }

    private func update(_ change: (inout State) -> Void) {
        // Cancellation causes errors that say nothing about a server.
        if Task.isCancelled { return }
        state.withLock { state in
            change(&state)
            state.addSample(at: now)
        }
        polls.continuation.yield()
    }

    // MARK: The ledger

    /// Returns only if retrying cannot help, for example after a wrong password.
    private func watchLedger(then: @escaping @Sendable (FleetStore) async -> Void) async {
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
        let store = FleetStore(pool: pool)
        do {
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await pool.run() }
                group.addTask { try await self.poll { if await self.readLedger(store) { await then(store) } } }
                defer { group.cancelAll() }
                try await group.next()
            }
        } catch {
            update { $0.snapshot.ledger.failed(oneLine(error)) }
        }
    }

    /// - Returns: whether it has succeeded.
    private func readLedger(_ store: FleetStore) async -> Bool {
        do {
            if try await store.namingTableLock({ try await store.schemaStatus(parts.schemas) }).needsMigration {
                update { $0.snapshot.ledger.failed("its schema is missing or out of date; run: gaia migrate") }
                return false
            }
            var ledger = try await LedgerSnapshot(reading: store, parts, isDetailed: isDetailed)
            ledger.overview.isDiskFull = try await isDiskFull(store)
            // Ask the workers for new reports before the next poll.
            if !ledger.overview.isStandby { try await store.askForReports() }
            update { [ledger] state in
                state.snapshot.ledger.saw(ledger, at: now)
                state.history.add(ledger, at: now)
                state.subsystems.formUnion(ledger.subsystems)
            }
            return true
        } catch {
            update { $0.snapshot.ledger.failed(oneLine(error), lock: error as? TableLock) }
            return false
        }
    }

    /// Checks the database's disk from time to time while jobs are stuck.
    private func isDiskFull(_ store: FleetStore) async throws -> Bool {
        let (snapshot, checkedAt) = state.withLock { ($0.snapshot, $0.diskCheckedAt) }
        guard snapshot.suspectsDisk else { return false }
        if let checkedAt, .now - checkedAt < Self.statsInterval {
            return snapshot.ledger.content?.overview.isDiskFull == true
        }
        state.withLock { $0.diskCheckedAt = .now }
        return try await store.isDiskFull()
    }

    // MARK: The broker

    /// Returns when the connection has failed.
    private func watchQueues() async {
        do {
            try await AMQPSession.withConnection(amqp) { session in
                try await poll { try await readQueues(session) }
            }
        } catch {
            update { $0.snapshot.broker.failed(oneLine(error)) }
        }
    }

    private func readQueues(_ session: AMQPSession) async throws {
        let (subsystems, stats, missing) = state.withLock { ($0.subsystems, $0.stats, $0.missing) }
        let names: [String] =
            subsystems.sorted().map(FleetBroker.jobsQueue)
            + [FleetBroker.enqueueQueue, FleetBroker.orderedQueue, FleetBroker.deadQueue, FleetBroker.unroutableQueue]
        func wasMissing(_ name: String) -> Bool {
            missing[name].map { ContinuousClock.now - $0 < Self.missingInterval } ?? false
        }
        var queues: [BrokerSnapshot.Queue] = []
        var hidden: [String] = []
        let view = BrokerView(session, known: stats)
        for name in names {
            let isKnownMissing = wasMissing(name)
            let look: AMQPQueueLook = isKnownMissing ? .missing : try await view.look(at: name)
            if look == .hidden {
                hidden.append(name)
                continue
            }
            let status = look.status
            if !isKnownMissing { state.withLock { $0.missing[name] = status == nil ? .now : nil } }
            queues.append(
                BrokerSnapshot.Queue(
                    name: name, ready: status?.messages, consumers: status?.consumers,
                    unacknowledged: stats.queues.first { $0.name == name }?.messagesUnacknowledged?.int))
        }
        var broker = BrokerSnapshot(queues: queues, alarms: stats.alarms, managementFault: stats.managementFault)
        (broker.traits, broker.wiring, broker.hiddenQueues) = (stats.queues, stats.wiring, hidden)
        if !wasMissing(QueueMove.mark) {
            let isMoving = try await view.sees(exchange: QueueMove.mark) == true
            state.withLock { $0.missing[QueueMove.mark] = isMoving ? nil : .now }
            broker.hasUnfinishedMove = isMoving
        }
        update { $0.snapshot.broker.saw(broker, at: now) }
    }
}

/// Why a poll failed, for an alarm.
func oneLine(_ error: any Error) -> String { "\(error)".split(whereSeparator: \.isNewline).joined(separator: " ") }
