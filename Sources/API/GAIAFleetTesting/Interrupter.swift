import FleetJobs
import Synchronization

/// Waits for the closures of ``ScriptEntry/cancel(when:)`` and ``ScriptEntry/passDeadline(when:)``. The first one that returns counts.
final class Interrupter: Sendable {
    typealias Listener = @Sendable (Interruption) -> Void

    private struct State {
        var reason: Interruption?
        var listener: Listener?
    }

    private let state = Mutex(State())

    /// Nil until a closure has returned.
    var reason: Interruption? { state.withLock { $0.reason } }

    /// - Returns: the tasks that wait. Cancel them when the job has ended.
    func start(_ script: [ScriptEntry]) -> [Task<Void, Never>] {
        script.compactMap { entry -> Task<Void, Never>? in
            guard case .interruption(let reason, let moment) = entry.content else { return nil }
            return Task {
                await moment()
                self.interrupt(reason)
            }
        }
    }

    /// Tells the listener the reason, at once if there is one already. It replaces the listener of an earlier attempt.
    func listen(_ listener: Listener?) {
        let known = state.withLock { state -> Interruption? in
            state.listener = listener
            return state.reason
        }
        if let known { listener?(known) }
    }

    private func interrupt(_ reason: Interruption) {
        let listener = state.withLock { state -> Listener? in
            if state.reason != nil { return nil }
            state.reason = reason
            return state.listener
        }
        listener?(reason)
    }
}
