/// The state of a job. The raw values are used in the ledger's column `state` and in routing keys.
public enum JobState: String, Sendable, Hashable, CaseIterable, Codable {
    /// Not due yet, or it waits for other jobs. When it is due, the dispatcher publishes it and it becomes `queued`.
    case scheduled
    /// In a queue of the broker, or about to be published. Becomes `running` when a worker claims it.
    case queued
    /// Claimed by a worker.
    case running
    /// An attempt failed, and the next one is scheduled. When it is due, the dispatcher publishes the job and it becomes
    /// `queued`.
    case retrying
    /// The handler returned, and its output is stored. Final.
    case succeeded
    /// Failed for good: by a permanent error, or with no attempts left. Payload and errors are kept. `gaia job retry` runs it
    /// again. Final.
    case discarded
    /// Cancelled before it could succeed. Final.
    case cancelled
    /// Interrupted, and not safe to repeat: nobody knows whether it took effect. Final until an operator decides with
    /// `gaia job resolve`.
    case indeterminate

    /// Whether the job has ended.
    public var isFinal: Bool {
        switch self {
        case .succeeded, .discarded, .cancelled, .indeterminate: true
        case .scheduled, .queued, .running, .retrying: false
        }
    }
}
