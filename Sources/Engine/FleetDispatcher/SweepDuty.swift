import FleetModel
import FleetStore
import Logging

/// Does for the backlog what the broker does for its queues: when a worker is gone, others get the jobs that it had taken. It also
/// removes jobs that have ended without a worker. It needs only the database.
struct SweepDuty: Duty {
    let store: FleetStore
    let wakeUp: AsyncSignal
    let record: LeadershipRecord
    let logger: Logger

    var name: String { "sweep" }

    /// As in `gaia.sweep_backlog`.
    static let batchMax = 1_000
    static let interval: Duration = .seconds(1)

    func round(term: Int64) async throws -> Duration {
        let ended = try await store.endedInBacklog(atMost: Self.batchMax)
        var hasMore = ended.count == Self.batchMax
        var failure: (any Error)?
        for subsystem in Set(try await store.sweptSubsystems()).union(ended.map(\.subsystem)) {
            do {
                try await store.settleEnded(ended.filter { $0.subsystem == subsystem }, term: term)
                let count = try await store.sweepBacklog(of: subsystem, term: term)
                record.count(.rescued, count)
                if count > 0 {
                    logger.notice("sweep: took back \(counted(count, "job")) of \(subsystem) that no worker settled")
                }
                hasMore = hasMore || count == Self.batchMax
            } catch  where DatabaseFault.isData(error) || DatabaseFault.isLock(error) {
                // The other subsystems must not wait for this one.
                failure = error
            }
        }
        if let failure { throw failure }
        // Not at once: locked jobs can fill a batch.
        return hasMore ? .milliseconds(20) : Self.interval
    }
}
