import Synchronization

/// Counts what a worker has done since it started.
package final class WorkerCounters: Sendable {
    package struct Values: Sendable, Equatable {
        package var claimed = 0
        package var succeeded = 0
        package var retried = 0
        /// Attempts that have ended to wait for a sleep, a signal or a call.
        package var suspended = 0
        package var discarded = 0
        package var fenced = 0
        package var repeats = 0
        package var parked = 0
        package var rejected = 0
        /// The rejected ones whose key belongs to another job.
        package var conflicts = 0
    }

    private let state = Mutex(Values())

    package init() {}

    package var values: Values { state.withLock { $0 } }

    func count(_ change: (inout Values) -> Void) { state.withLock { change(&$0) } }
}
