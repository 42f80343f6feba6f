import FleetDuties
import FleetModel
import FleetStore
import Logging

extension DutyContext {
    /// Does for the backlog what the broker does for its queues: when a worker is gone, others get the jobs that it had taken. It also
    /// removes jobs that have ended without a worker. It needs only the database.
    func sweepBacklogs(term: Int64) async throws -> Duration {
        // As in `gaia.sweep_backlog`.
        let batchMax = 1_000
        let ended = try await store.endedInBacklog(atMost: batchMax)
        var hasMore = ended.count == batchMax
        var failure: (any Error)?
        for subsystem in Set(try await store.sweptSubsystems()).union(ended.map(\.subsystem)) {
            do {
                try await store.settleEnded(ended.filter { $0.subsystem == subsystem }, term: term)
                let count = try await store.sweepBacklog(of: subsystem, term: term)
                record.count(.rescued, count)
                if count > 0 {
                    logger.notice("sweep: took back \(counted(count, "job")) of \(subsystem) that no worker settled")
                }
                hasMore = hasMore || count == batchMax
            } catch  where DatabaseFault.isLocal(error) {
                // The other subsystems must not wait for this one.
                failure = error
            }
        }
        if let failure { throw failure }
        // Not at once: locked jobs can fill a batch.
        return hasMore ? .milliseconds(20) : .seconds(1)
    }
}
