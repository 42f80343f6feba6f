import AMQPClient
import AllCapabilities
import CoreMetrics
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import FleetWorker
import Logging
import PostgresClient
import ServiceLifecycle

/// Brings the jobs that are still in the broker into the ledger, so that a bulk action can count them.
///
/// While an action waits for a queue, its subsystem uses the backlog: workers store all messages, even if they are paused or busy.
/// If it has no worker, this duty runs an intake. As in `QueueComparison`, a marker and the workers' reports show when that is done.
extension DutyContext {
    private static let idlePause: Duration = .milliseconds(500)
    private static let stepPause: Duration = .milliseconds(200)

    func readQueues(term _: Int64) async throws -> Duration {
        let queues = try await store.unreadQueues()
        if queues.isEmpty { return Self.idlePause }
        do {
            try await AMQPSession.withConnection(configuration.watchedAMQP) { session in
                while let unserved = try await step(session) {
                    if !unserved.isEmpty { try await serve(unserved, session) }
                }
            }
        } catch let error as AMQPError {
            let text = "The dispatcher cannot read the broker's queues, and tries again: \(error)"
            try await store.noteReading(queues.map { ($0.subsystem, text) })
            throw error
        }
        return Self.idlePause
    }

    /// Looks at each unread queue, and pauses.
    ///
    /// - Returns: the subsystems that have messages and no worker. Nil if no action waits for a queue.
    private func step(_ session: AMQPSession) async throws -> [String]? {
        let queues = try await store.unreadQueues()
        if queues.isEmpty { return nil }
        var waits: [(subsystem: String, text: String)] = []
        var unserved: [String] = []
        for queue in queues {
            let subsystem = queue.subsystem
            let isOrdered = subsystem == JobType.orderedLane
            let name = isOrdered ? FleetBroker.orderedQueue : FleetBroker.jobsQueue(subsystem)
            var count = 0
            if !queue.isPassed { count = try await mark(name, of: subsystem, session) }
            if count > 0 {
                waits.append((subsystem, "Reading \(counted(count, "message")) from \(name)."))
                if !isOrdered, !queue.hasWorkers { unserved.append(subsystem) }
            } else {
                waits.append((subsystem, "Waiting for the consumers of \(name) to store the messages that they hold."))
            }
        }
        try await store.confirmMarkers()
        try await store.noteReading(waits)
        try await Task.sleep(for: Self.stepPause)
        return unserved
    }

    /// Runs an intake for these subsystems, until their queues are read.
    private func serve(_ subsystems: [String], _ session: AMQPSession) async throws {
        var settings = WorkerConfiguration(
            amqp: configuration.amqp, database: configuration.database, name: configuration.name,
            host: configuration.name)
        settings.shared = configuration.shared
        settings.intake = BacklogIntake(openSubsystems: Set(subsystems), pool: store.pool)
        settings.drain = .zero
        settings.lendsSlots = false
        settings.database.poolSize = 2
        let definitions = try subsystems.map { try JobDefinition.anyPayload(of: $0) }
        let worker = Worker(
            settings, definitions: definitions, logger: logger, metrics: NOOPMetricsHandler.instance)
        var quiet = logger
        quiet.logLevel = .critical
        let service = ServiceGroup(services: [worker], logger: quiet)
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await service.run() }
            group.addTask {
                repeat {
                    _ = try await step(session)
                } while try await store.unreadQueues().contains(where: { subsystems.contains($0.subsystem) })
                await service.triggerGracefulShutdown()
            }
            for try await _ in group {}
        }
    }
}
