import Synchronization
import TestSupport

/// A value with a method that waits for a condition on it.
package final class ObservedValue<Value: Sendable>: Sendable {
    private struct Waiter {
        let condition: @Sendable (Value) -> Bool
        let continuation: CheckedContinuation<Value?, Never>
    }

    private struct State {
        var value: Value
        var waiters: [Int: Waiter] = [:]
        var tickets = 0
    }

    private let state: Mutex<State>

    package init(_ value: Value) { state = Mutex(State(value: value)) }

    package var value: Value { state.withLock { $0.value } }

    package func update(_ change: (inout Value) -> Void) {
        let (woken, value) = state.withLock { state -> ([Waiter], Value) in
            change(&state.value)
            let value = state.value
            let tickets = state.waiters.filter { $0.value.condition(value) }.map(\.key)
            return (tickets.compactMap { state.waiters.removeValue(forKey: $0) }, value)
        }
        for waiter in woken { waiter.continuation.resume(returning: value) }
    }

    /// Waits until the condition is true.
    ///
    /// - Returns: the value that made it true.
    /// - Throws: ``WaitTimeout`` with the last value, or `CancellationError`.
    @discardableResult
    package func wait(
        for what: String, within limit: Duration = testTimeout, _ condition: @escaping @Sendable (Value) -> Bool
    ) async throws -> Value {
        try await withThrowingTaskGroup(of: Value?.self) { group in
            group.addTask { await self.wait(condition) }
            group.addTask {
                try await Task.sleep(for: limit)
                return nil
            }
            defer { group.cancelAll() }
            if let value = try await group.next() ?? nil { return value }
            try Task.checkCancellation()
            throw WaitTimeout("timed out after \(limit) waiting for '\(what)'; the value was \(self.value)")
        }
    }

    /// Returns nil if the task is cancelled.
    private func wait(_ condition: @escaping @Sendable (Value) -> Bool) async -> Value? {
        let ticket = state.withLock { state in
            state.tickets += 1
            return state.tickets
        }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let now = state.withLock { state -> Value?? in
                    if condition(state.value) { return state.value }
                    if Task.isCancelled { return .some(nil) }
                    state.waiters[ticket] = Waiter(condition: condition, continuation: continuation)
                    return .none
                }
                if let now { continuation.resume(returning: now) }
            }
        } onCancel: {
            state.withLock { $0.waiters.removeValue(forKey: ticket) }?.continuation.resume(returning: nil)
        }
    }
}

/// A gate that is closed at first. Once open, it stays open.
package final class Gate: Sendable {
    private let isOpen = ObservedValue(false)

    package init() {}

    package func open() { isOpen.update { $0 = true } }

    /// Waits until the gate is open.
    ///
    /// - Throws: `CancellationError` if the waiting task is cancelled.
    package func pass(within limit: Duration = testTimeout) async throws {
        try await isOpen.wait(for: "a gate to open", within: limit) { $0 }
    }

    /// Waits and ignores cancellation.
    package func passIgnoringCancellation() async {
        let passing = Task { try await self.pass() }
        _ = await passing.result
    }
}

/// A semaphore for tasks.
package final class TestSemaphore: Sendable {
    private struct State {
        var free: Int
        var waiters: [CheckedContinuation<Void, Never>] = []
    }

    private let state: Mutex<State>

    package init(_ permits: Int) { state = Mutex(State(free: permits)) }

    package func wait() async {
        await withCheckedContinuation { continuation in
            let isIn = state.withLock { state in
                if state.free > 0 {
                    state.free -= 1
                    return true
                }
                state.waiters.append(continuation)
                return false
            }
            if isIn { continuation.resume() }
        }
    }

    package func signal() {
        let next = state.withLock { state -> CheckedContinuation<Void, Never>? in
            if state.waiters.isEmpty {
                state.free += 1
                return nil
            }
            return state.waiters.removeFirst()
        }
        next?.resume()
    }
}
