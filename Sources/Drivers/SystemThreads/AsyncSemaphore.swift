import Synchronization

/// A counting semaphore with a bounded queue, first come, first served.
package final class AsyncSemaphore: Sendable {
    /// Too many tasks wait for a permit, or the wait took too long.
    package struct Overloaded: Error, CustomStringConvertible {
        package let description: String
    }

    private struct State {
        var free: Int
        /// A waiting task gets true with the permit, or false.
        var queue: [OneShot<Bool>] = []
    }

    package let permits: Int
    private let waitingMax: Int
    private let state: Mutex<State>

    /// - Parameters:
    ///   - permits: how many tasks can have a permit at once; above zero.
    ///   - waitingMax: maximum number of waiting tasks. More get an error.
    package init(permits: Int, waitingMax: Int) {
        precondition(permits > 0, "a semaphore needs at least one permit")
        self.permits = permits
        self.waitingMax = waitingMax
        state = Mutex(State(free: permits))
    }

    /// The number of waiting tasks.
    package var waiting: Int { state.withLock { $0.queue.count } }

    /// Runs `body` while holding a permit.
    ///
    /// - Parameter limit: how long to wait for a permit.
    /// - Throws: ``Overloaded``, `CancellationError`, and what `body` throws.
    package func withPermit<Value>(
        within limit: Duration, isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value
    ) async throws -> Value {
        try await acquire(within: limit)
        defer { release() }
        return try await body()
    }

    private func acquire(within limit: Duration) async throws {
        let waiter = OneShot<Bool>()
        let answer = state.withLock { state -> Bool? in
            if state.free > 0 {
                state.free -= 1
                return true
            }
            if Task.isCancelled || state.queue.count >= waitingMax { return false }
            state.queue.append(waiter)
            return nil
        }
        if answer == true { return }
        if answer == nil, await wait(as: waiter, atMost: limit) { return }
        if Task.isCancelled { throw CancellationError() }
        throw Overloaded(
            description: "too many operations: \(permits) are running, and others are waiting; try again later")
    }

    /// Call it when the waiter is in the queue, because the timer fires only once.
    private func wait(as waiter: OneShot<Bool>, atMost limit: Duration) async -> Bool {
        let timer = startTimer(limit) { self.reject(waiter) }
        defer { timer.cancel() }
        return await waiter.waitUncancelled(onCancel: { reject(waiter) })
    }

    private func reject(_ waiter: OneShot<Bool>) {
        let removed = state.withLock { state in
            state.queue.firstIndex { $0 === waiter }.map { state.queue.remove(at: $0) }
        }
        removed?.set(false)
    }

    /// Passes the permit to the first waiting task, so that nobody overtakes it.
    private func release() {
        let next = state.withLock { state -> OneShot<Bool>? in
            if state.queue.isEmpty {
                state.free += 1
                return nil
            }
            return state.queue.removeFirst()
        }
        next?.set(true)
    }
}
