import FleetModel
import Synchronization

/// The task in which a handler runs. It is not the child of a task group, because it must be cancelled alone. `cancel()` can be
/// called before the task is set.
package final class HandlerTask: Sendable {
    private let state = Mutex((task: Task<Void, Never>?.none, isCancelled: false, hasEnded: false))
    /// Its spans, if it is traced.
    let trace = Mutex<AttemptTrace?>(nil)

    /// Nil until the handler begins.
    let steps = Mutex<AttemptSteps?>(nil)
    /// The server that has the jobs which the handler has enqueued. Nil until the handler ends, and if there are none.
    let enqueuedOn = Mutex<String?>(nil)
    let log = Mutex(AttemptLog())

    func set(_ task: Task<Void, Never>) {
        let isCancelled = state.withLock { state in
            if !state.hasEnded { state.task = task }
            return state.isCancelled
        }
        if isCancelled { task.cancel() }
    }

    /// Frees the task's stack now, and not only when the job is acknowledged. The next handler can then reuse that memory.
    func end() { state.withLock { ($0.task, $0.hasEnded) = (nil, true) } }

    func cancel() {
        let task = state.withLock { state in
            state.isCancelled = true
            return state.task
        }
        task?.cancel()
    }
}
