import FleetModel

/// Remembers, for each subsystem, one job that the database keeps turning away, so that an alarm can name it.
struct HeldUpJobs: Sendable {
    private struct Entry {
        let key: String
        /// Nil if the job is locked.
        var error: String?
        let first: ContinuousClock.Instant
        var last: ContinuousClock.Instant

        /// Whether the job may still be held up. The longer it has been, the longer the pause between its tries.
        func isCurrent(at now: ContinuousClock.Instant) -> Bool {
            now - last < HeldUpJobs.patience + LockedPauses.pause(afterHeldUpFor: last - first) - LockedPauses.shortest
        }
    }

    private var entries: [String: Entry] = [:]

    /// A job is reported when it has been held up for this long. It is forgotten when it has not been turned away for about as long.
    private static let patience: Duration = .seconds(10)

    /// - Parameter error: the database's message; nil if another transaction has locked the job.
    mutating func note(_ job: JobIdentity, error: String?, at now: ContinuousClock.Instant) {
        guard var entry = entries[job.subsystem], entry.isCurrent(at: now) else {
            entries[job.subsystem] = Entry(key: job.key, error: error, first: now, last: now)
            return
        }
        // A healthy fleet also finds a job locked now and then. So only the same job counts.
        guard entry.key == job.key else { return }
        (entry.error, entry.last) = (error, now)
        entries[job.subsystem] = entry
    }

    func notice(of subsystem: String, at now: ContinuousClock.Instant) -> SubsystemNotice? {
        guard let entry = entries[subsystem], entry.last - entry.first >= Self.patience,
            entry.isCurrent(at: now)
        else { return nil }
        guard let error = entry.error else { return SubsystemNotice.lockedJob(key: entry.key) }
        return SubsystemNotice.refusedJob(key: entry.key, error: String(error.prefix(200)))
    }
}
