import Synchronization

/// The lifecycle of `run()`, for callers that wait for its end.
final class LinkLifecycle: Sendable {
    private enum Stage {
        case notStarted
        case running
        case ended
    }
    private struct State {
        var stage = Stage.notStarted
        var waiters: [CheckedContinuation<Void, Never>] = []
    }
    private let state = Mutex(State())

    /// - Returns: false if it has already run or was closed.
    func begin() -> Bool {
        state.withLock { state in
            guard case .notStarted = state.stage else { return false }
            state.stage = .running
            return true
        }
    }

    func end() {
        let waiters = state.withLock { state in
            state.stage = .ended
            defer { state.waiters = [] }
            return state.waiters
        }
        for waiter in waiters { waiter.resume() }
    }

    /// Ends it if `run()` was never called.
    /// - Returns: whether that was so.
    func endIfNotStarted() -> Bool {
        state.withLock { state in
            guard case .notStarted = state.stage else { return false }
            state.stage = .ended
            return true
        }
    }

    func waitUntilEnded() async {
        await withCheckedContinuation { continuation in
            let isOver = state.withLock { state in
                if case .running = state.stage {
                    state.waiters.append(continuation)
                    return false
                }
                return true
            }
            if isOver { continuation.resume() }
        }
    }

    /// Runs `work` on its own thread and waits until it returns.
    static func onThread(
        named name: String, _ work: @escaping @Sendable () -> AMQPError?
    ) async throws(AMQPError) {
        let failure: AMQPError? = await withCheckedContinuation { continuation in
            do throws(AMQPError) {
                try IOThread.start(name: name) { continuation.resume(returning: work()) }
            } catch {
                continuation.resume(returning: error)
            }
        }
        if let failure { throw failure }
    }
}
