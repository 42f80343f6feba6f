/// Jobs of one subsystem that run one at a time, in the order of their arrival.
public struct JobGroup: Sendable, Equatable {
    /// What becomes of the group if a job fails for good.
    public enum FailureRule: String, Sendable {
        /// The later jobs wait until an operator replays, resolves or skips the job.
        case block
        /// The next job starts.
        case skip
    }

    /// Lets a job replace the debounced job that waits in its group, if that has the same type and subject. The callers of both get
    /// the result of the job that runs.
    public struct Debounce: Sendable, Equatable {
        /// The job starts when no later one has arrived for this time.
        public var quietTime: Duration
        /// The job does not wait for quiet beyond this time after the arrival of the first job that it replaces.
        public var delayMax: Duration

        /// Creates the rule. The longest delay must be at least the quiet time, and at most a day.
        public init(quietTime: Duration, delayMax: Duration) { (self.quietTime, self.delayMax) = (quietTime, delayMax) }
    }

    /// 1 to 200 bytes of printable text.
    public var name: String
    /// What becomes of the group if this job fails for good.
    public var onFailure: FailureRule
    /// Nil if the job replaces no other, and no other replaces it.
    public var debounce: Debounce?

    /// Names a group, and the rules for one of its jobs.
    public init(_ name: String, onFailure: FailureRule = .block, debounce: Debounce? = nil) {
        (self.name, self.onFailure, self.debounce) = (name, onFailure, debounce)
    }
}

/// Where the jobs of a subsystem wait.
package enum SubsystemMode: String, Sendable, CaseIterable {
    /// In the broker, first in, first out.
    case fifo
    /// In `gaia.backlog`, with priorities, a fair share for each subject, and groups.
    case fair
}
