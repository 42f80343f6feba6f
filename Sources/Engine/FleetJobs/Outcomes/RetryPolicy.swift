/// How often a job is retried after a failed attempt, and after which pauses.
///
/// By default a job gets 10 attempts. The pauses use exponential backoff with full jitter, as in M. Brooker, "Exponential Backoff
/// And Jitter" (AWS Architecture Blog, 2015): a random time between zero and `base · 2^(attempt-1)`, at most `cap`.
public struct RetryPolicy: Sendable, Equatable {
    /// The pauses between attempts.
    public var backoff: Backoff
    /// The maximum number of attempts, at least 1.
    public var attemptsMax: Int
    /// The maximum age of a job, counted from its first claim. An older job is not retried. This also ends throttling and
    /// snoozing, which use no attempts. If nil, it is a week.
    public var ageMax: Duration?
    /// The shortest pause after a failure. Workers set it if the job's message has its own backoff.
    package var pauseMin: Duration = .zero

    /// The maximum number of attempts that a message can ask for.
    package static let attemptsCeiling = 1_000
    /// The default for ``ageMax``: a week.
    package static let ageDefault: Duration = .seconds(7 * 86_400)

    /// Creates a policy. It stops the program if `attemptsMax` is less than 1.
    public init(
        backoff: Backoff = .exponentialFullJitter(base: .seconds(1), cap: .seconds(600)), attemptsMax: Int = 10,
        ageMax: Duration? = nil
    ) {
        precondition(attemptsMax >= 1, "a job needs at least one attempt")
        self.backoff = backoff
        self.attemptsMax = attemptsMax
        self.ageMax = ageMax
    }

    /// One attempt and no retries.
    public static let never = RetryPolicy(attemptsMax: 1)

    /// The policy for one job: with the job's own backoff, and with `ageMax` if this policy has no maximum age.
    package func applied(to job: Job, ageMax: Duration) -> RetryPolicy {
        var policy = self
        policy.ageMax = self.ageMax ?? ageMax
        if let backoff = job.backoff { (policy.backoff, policy.pauseMin) = (backoff, Backoff.pauseMin) }
        return policy
    }

    /// The pause after attempt number `attempt` has failed, starting at 1.
    package func delay(afterAttempt attempt: Int, using random: inout some RandomNumberGenerator) -> Duration {
        max(pauseMin, backoff.delay(afterAttempt: attempt, using: &random))
    }
}

extension Duration {
    /// Whole milliseconds, rounded towards zero and clamped to 64 bits.
    package var milliseconds: Int64 {
        let (seconds, attoseconds) = components
        let (product, overflow) = seconds.multipliedReportingOverflow(by: 1_000)
        if overflow { return seconds > 0 ? .max : .min }
        return product + attoseconds / 1_000_000_000_000_000
    }

    /// Seconds as a floating-point number, for output and statistics.
    package var inSeconds: Double { self / .seconds(1) }
}
