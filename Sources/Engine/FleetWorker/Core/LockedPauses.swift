import FleetModel

/// Decides when to try a job again that the database turns away. Most locks are short, but a transaction can stay open for hours. So the
/// pause is a tenth of the time for which the job has been held up, within limits.
struct LockedPauses: Sendable {
    static let shortest: Duration = .seconds(1)
    static let longest: Duration = .seconds(10)

    private var tries: [JobIdentity: (first: ContinuousClock.Instant, last: ContinuousClock.Instant)] = [:]
    private var tidiedAt: ContinuousClock.Instant?

    /// A job that was not turned away for this long has got through, or has left this worker.
    private static let memory = longest * 3

    static func pause(afterHeldUpFor time: Duration) -> Duration { min(max(time / 10, shortest), longest) }

    /// Notes that the job was turned away, and returns the pause before its next try.
    mutating func pause(for job: JobIdentity, at now: ContinuousClock.Instant) -> Duration {
        if tidiedAt.map({ now - $0 >= Self.shortest }) ?? true {
            tries = tries.filter { now - $0.value.last < Self.memory }
            tidiedAt = now
        }
        let first = tries[job]?.first ?? now
        tries[job] = (first, now)
        return Self.pause(afterHeldUpFor: now - first)
    }
}
