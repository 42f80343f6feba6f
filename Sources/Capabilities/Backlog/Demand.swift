import FleetStore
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
    /// - Parameter queued: the state of the subsystem's queue; nil if the broker does not answer.
    /// - Returns: nil if it is not known without the broker.
    package func demand(of subsystem: String, queued: (messages: Int, consumers: Int)?) async throws -> Demand? {
        let reading = SQL.demandSample(countMax: Demand.countMax, subsystem: subsystem, hasBroker: queued != nil)
        guard let row = try await pool.execute(reading) else { return nil }
        let sample = DemandSample(row)
        let estimate = sample.estimate(queued: queued)
        // This needs no lock and no term. If two leaders overlap, either measurement will do, and the next round replaces it.
        if let queue = estimate.queue {
            if queue != sample.lastQueue {
                try await pool.execute(
                    SQL.queueWaitSet(
                        subsystem: subsystem, since: queue.since, messages: Int64(queue.messages),
                        held: Int64(queue.held),
                        fellAt: queue.fellAt))
            }
        } else if sample.lastQueue != nil {
            try await pool.execute(SQL.queueWaitRemove(subsystem: subsystem))
        }
        return Demand(
            subsystem: subsystem, ready: estimate.ready, running: sample.running, oldestSeconds: estimate.oldestSeconds,
            workers: Int(row.workers), slots: Int(row.slots))
    }
}

extension DemandSample {
    fileprivate init(_ row: SQL.DemandSampleRow) {
        self.init(now: row.now, room: row.room)
        typesRoom = row.typesRoom.map { Int($0) }
        usesBacklog = row.usesBacklog
        (stored, storedSince, taken) = (Int(row.stored), row.storedSince, Int(row.taken))
        (busy, waiting) = (Int(row.busy), Int(row.waiting))
        (waitingSince, reportedAt) = (row.waitingSince, row.reportedAt)
        if let since = row.queueSince {
            lastQueue = Queue(
                since: since, messages: Int(row.queueMessages), held: Int(row.queueHeld), fellAt: row.queueFellAt)
        }
    }
}
