import Synchronization
import SystemThreads

/// A signal that a task can wait for, with a timeout. It wakes a periodic task before its next round is due.
///
/// If nobody is waiting, the signal is remembered, and the next `wait` returns at once. Several notifications in a row count as
/// one.
package final class AsyncSignal: Sendable {
    private struct State {
        var isSignalled = false
        var repeatsSince: ContinuousClock.Instant?
        var number: UInt64 = 0
        var waiter: (number: UInt64, continuation: CheckedContinuation<Bool, Never>)?
    }

    private let state = Mutex(State())

    package init() {}

    /// Wakes the waiting task.
    package func notify() { notify(repeating: false) }

    /// - Parameter repeating: whether more work may follow without a notification. Then the task is woken again and again, at
    ///   intervals that double from 2 ms, until they reach its own pause.
    package func notify(repeating: Bool) {
        let waiter = state.withLock { state -> CheckedContinuation<Bool, Never>? in
            if repeating { state.repeatsSince = .now }
            if state.waiter == nil { state.isSignalled = true }
            return state.waiter.take()?.continuation
        }
        waiter?.resume(returning: true)
    }

    /// Waits for a notification, for at most `pause`. Also returns when the task is cancelled. Only one task can wait at a time.
    ///
    /// - Returns: whether there was a notification.
    @discardableResult
    package func wait(atMost pause: Duration) async -> Bool {
        let interval = state.withLock(\.repeatsSince).map { max(.milliseconds(2), $0.duration(to: .now)) } ?? pause
        return await suspend(atMost: min(interval, pause)) || interval < pause
    }

    private func suspend(atMost pause: Duration) async -> Bool {
        let number = state.withLock { state in
            state.number += 1
            return state.number
        }
        var timer: Task<Void, Never>?
        defer { timer?.cancel() }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let isSignalled = state.withLock { state -> Bool? in
                    if state.isSignalled || Task.isCancelled { return exchange(&state.isSignalled, with: false) }
                    state.waiter = (number, continuation)
                    return nil
                }
                if let isSignalled { return continuation.resume(returning: isSignalled) }
                // Start the timer only after the waiter is stored. Otherwise it could fire too early, find no waiter, and the
                // wait would never end.
                timer = startTimer(pause) { self.release(number) }
            }
        } onCancel: {
            release(number)
        }
    }

    private func release(_ number: UInt64) {
        let waiter = state.withLock { $0.waiter?.number == number ? $0.waiter.take() : nil }
        waiter?.continuation.resume(returning: false)
    }
}
