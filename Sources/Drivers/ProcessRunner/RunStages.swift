/// Decides when a run is asked to end, killed, and abandoned. It has no clock and no I/O; callers pass the time.
///
/// ```
///  running ──timeout or stop──▶ terminating ──grace over──▶ killing ──killTimeout over──▶ lost
///     └───────────────────────────────┴────────────────────────┴──the report came──▶ (the caller ends it)
/// ```
struct RunStages {
    enum Action: Equatable {
        /// SIGTERM for the whole tree.
        case terminate
        /// SIGKILL for the whole tree.
        case kill
        /// Stop waiting for it.
        case abandon
    }

    enum Stage: Equatable {
        case running
        case terminating
        case killing
        case lost
    }

    /// How long a killed tree can take to end. Usually it takes milliseconds, unless a process hangs in a system call to a device
    /// that does not answer.
    static let killTimeout: Duration = .seconds(10)

    private(set) var stage = Stage.running
    /// Why it was ended; nil if it was not.
    private(set) var cause: ProcessEnd.Cause?
    /// Call ``tick(_:)`` at this time.
    private(set) var deadline: ContinuousClock.Instant
    private let grace, cancellationGrace: Duration

    init(start: ContinuousClock.Instant, timeout: Duration, grace: Duration, cancellationGrace: Duration? = nil) {
        deadline = start + timeout
        self.grace = grace
        self.cancellationGrace = min(grace, cancellationGrace ?? grace)
    }

    /// Can move ``deadline`` even if it returns no action.
    ///
    /// - Parameter isGraceful: whether it gets SIGTERM and its grace period before SIGKILL.
    mutating func stop(_ cause: ProcessEnd.Cause, isGraceful: Bool, at now: ContinuousClock.Instant) -> Action? {
        guard stage == .running || stage == .terminating else { return nil }
        self.cause = self.cause ?? cause
        let grace = cause == .cancelled ? cancellationGrace : grace
        guard isGraceful, grace > .zero else { return kill(now) }
        if stage == .terminating {
            deadline = min(deadline, now + grace)
            return nil
        }
        (stage, deadline) = (.terminating, now + grace)
        return .terminate
    }

    mutating func tick(_ now: ContinuousClock.Instant) -> Action? {
        guard now >= deadline else { return nil }
        switch stage {
        case .running: return stop(.timeout, isGraceful: true, at: now)
        case .terminating: return kill(now)
        case .killing:
            stage = .lost
            return .abandon
        case .lost: return nil
        }
    }

    private mutating func kill(_ now: ContinuousClock.Instant) -> Action {
        stage = .killing
        deadline = now + Self.killTimeout
        return .kill
    }
}
