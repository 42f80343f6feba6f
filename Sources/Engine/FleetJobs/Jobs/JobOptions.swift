/// When and how a job runs. What is nil is left to the job's type.
public struct JobOptions: Sendable, Equatable {
    /// How long to wait before the job runs. A delay needs a running dispatcher.
    public var delay: Duration?
    /// When the job expires if it has not started. It must be after the delay, and needs a running dispatcher.
    public var expiry: JobExpiry?
    /// How long the job may take in total, from its first claim.
    public var deadline: Duration?
    /// The maximum number of attempts, from 1 to 1,000.
    public var attemptsMax: Int?
    /// The pauses between attempts.
    public var backoff: Backoff?
    /// From -100 to 100; jobs with a higher one start first. Any value but 0 needs the mode `fair` and a running dispatcher.
    public var priority: Int
    /// The jobs of a group run one at a time, in the order that you sent them. This needs the mode `fair` and a running
    /// dispatcher.
    public var group: JobGroup?
    /// The user or group that the job is for.
    public var subject: String?
    /// The name of the run that the job belongs to: 1 to 200 bytes of printable text. A schedule cannot have one.
    public var run: String?
    /// The jobs that it waits for, such as `["api/order-17"]`. This needs a running dispatcher.
    public var after: [Upstream]

    /// Creates options. They are checked when the job is sent.
    public init(
        delay: Duration? = nil, expiry: JobExpiry? = nil, deadline: Duration? = nil, attemptsMax: Int? = nil,
        backoff: Backoff? = nil,
        priority: Int = 0, group: JobGroup? = nil, subject: String? = nil,
        run: String? = nil, after: [Upstream] = []
    ) {
        (self.delay, self.deadline, self.attemptsMax) = (delay, deadline, attemptsMax)
        (self.backoff, self.subject, self.after) = (backoff, subject, after)
        (self.priority, self.group, self.run, self.expiry) = (priority, group, run, expiry)
    }
}
