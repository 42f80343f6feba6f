import Synchronization

/// A counting semaphore with a bounded queue, first come, first served.
package final class AsyncSemaphore: Sendable {
    /// Too many tasks wait for a permit, or the wait took too long.
    package struct Overloaded: Error, CustomStringConvertible {
        package let description: String
    }

    private struct State {
        var free: Int
        var queue: [(id: UInt64, continuation: CheckedContinuation<Bool, Never>)] = []
        var lastID: UInt64 = 0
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
        let id = state.withLock { state in
            state.lastID += 1
            return state.lastID
        }
        if acquireImmediately() { return }
        var timer: Task<Void, Never>?
        defer { timer?.cancel() }
        let isWithin = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let answer = state.withLock { state -> Bool? in
                    if Task.isCancelled { return false }
                    if state.free > 0 {
                        state.free -= 1
                        return true
                    }
                    if state.queue.count >= waitingMax { return false }
                    state.queue.append((id, continuation))
                    return nil
                }
                if let answer { return continuation.resume(returning: answer) }
                // Start the timer only now, when the waiter is in the queue: it fires only once.
                timer = Task {
                    // It also ends here when it is cancelled, because nobody waits any more.
                    do { try await Task.sleep(for: limit) } catch { return }
                    reject(id)
                }
            }
        } onCancel: {
            reject(id)
        }
        if isWithin { return }
        if Task.isCancelled { throw CancellationError() }
        throw Overloaded(
            description: "too many operations: \(permits) are running, and others are waiting; try again later")
    }

    /// The usual case, which needs no timer.
    private func acquireImmediately() -> Bool {
        state.withLock { state in
            guard state.free > 0 else { return false }
            state.free -= 1
            return true
        }
    }

    private func reject(_ id: UInt64) {
        let waiter = state.withLock { state in
            state.queue.firstIndex { $0.id == id }.map { state.queue.remove(at: $0).continuation }
        }
        waiter?.resume(returning: false)
    }

    /// Passes the permit to the first waiting task, so that nobody overtakes it.
    private func release() {
        let next = state.withLock { state in
            if state.queue.isEmpty {
                state.free += 1
                return CheckedContinuation<Bool, Never>?.none
            }
            return state.queue.removeFirst().continuation
        }
        next?.resume(returning: true)
    }
}
