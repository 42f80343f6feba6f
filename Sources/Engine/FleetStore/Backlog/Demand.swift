import PostgresClient

/// How much work a subsystem has for workers.
package struct Demand: Sendable {
    package let subsystem: String
    /// The jobs that a free worker could start now, and those that run.
    package let ready, running: Int
    /// How long the oldest ready job has waited; 0 if there is none.
    package let oldestSeconds: Double
    /// The workers that serve it, including remote workers, and their slots for it.
    package let workers, slots: Int

    /// Counts stop here.
    package static let countMax = 100_000
}

extension FleetStore {
    /// The subsystems whose queues were declared.
    package func knownSubsystems() async throws -> [String] {
        try await pool.execute(SQL.knownSubsystems())
    }

    /// - Parameter queued: the state of the subsystem's queue; nil if the broker does not answer.
    /// - Returns: nil if it is not known without the broker.
    package func demand(of subsystem: String, queued: (messages: Int, consumers: Int)?) async throws -> Demand? {
        try await pool.execute(
            SQL.measureDemand(
                messages: queued.map { Int64($0.messages) }, consumers: queued.map { Int64($0.consumers) },
                countMax: Demand.countMax, subsystem: subsystem))
    }
}
