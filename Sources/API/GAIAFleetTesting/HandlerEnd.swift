import FleetJobs
import Synchronization

/// Lets one task wait, with a time limit, until a handler has ended.
final class HandlerEnd: Sendable {
    private struct State {
        var hasEnded = false
        var waiter: AsyncStream<Bool>.Continuation?
    }

    private let state = Mutex(State())

    func notify() {
        let waiter = state.withLock { state in
            state.hasEnded = true
            return state.waiter
        }
        waiter?.yield(true)
    }

    /// Also returns when the task is cancelled.
    ///
    /// - Returns: whether the handler has ended.
    @discardableResult
    func wait(atMost limit: Duration) async -> Bool {
        let (answers, waiter) = AsyncStream<Bool>.makeStream()
        let hasEnded = state.withLock { state in
            state.waiter = waiter
            return state.hasEnded
        }
        if hasEnded { return true }
        let timer = Task {
            // A longer limit would overflow the clock.
            if (try? await Task.sleep(for: min(limit, JobDocument.delayMax))) != nil { waiter.yield(false) }
        }
        defer { timer.cancel() }
        for await answer in answers { return answer }
        return false
    }
}
