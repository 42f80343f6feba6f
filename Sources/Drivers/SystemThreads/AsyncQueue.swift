import Synchronization

/// Passes elements from an I/O thread, which never waits, to one reader at a time.
///
/// Unlike in an `AsyncStream`, the writer decides what to buffer, and a cancelled reader does not end the sequence for later ones.
package final class AsyncQueue<Element: Sendable>: AsyncSequence, Sendable {
    package struct AsyncIterator: AsyncIteratorProtocol {
        let queue: AsyncQueue<Element>

        /// - Returns: nil at the end or if the task is cancelled.
        package mutating func next() async -> Element? { await queue.take() }
    }

    private struct State {
        var buffer: [Element] = []
        var reader: CheckedContinuation<Element?, Never>?
        var isFinished = false
    }

    private let state = Mutex(State())

    package init() {}

    package func makeAsyncIterator() -> AsyncIterator { AsyncIterator(queue: self) }

    /// Gives the element to the reader if it is waiting. Otherwise calls `store` with the buffer, which `store` must keep bounded.
    package func send(_ element: Element, or store: (inout [Element]) -> Void) {
        let reader = state.withLock { state -> CheckedContinuation<Element?, Never>? in
            if state.reader == nil, !state.isFinished { store(&state.buffer) }
            return state.reader.take()
        }
        reader?.resume(returning: element)
    }

    package func removeAll() { state.withLock { $0.buffer = [] } }

    /// Ends the sequence after the buffered elements.
    package func finish() {
        let reader = state.withLock { state -> CheckedContinuation<Element?, Never>? in
            state.isFinished = true
            return state.reader.take()
        }
        reader?.resume(returning: nil)
    }

    private func take() async -> Element? {
        await withTaskCancellationHandler {
            await withCheckedContinuation { (continuation: CheckedContinuation<Element?, Never>) in
                let answer = state.withLock { state -> Element?? in
                    if Task.isCancelled { return .some(nil) }
                    if !state.buffer.isEmpty { return .some(state.buffer.removeFirst()) }
                    if state.isFinished { return .some(nil) }
                    precondition(state.reader == nil, "a queue has one reader at a time")
                    state.reader = continuation
                    return nil
                }
                if let answer { continuation.resume(returning: answer) }
            }
        } onCancel: {
            let reader = state.withLock { $0.reader.take() }
            reader?.resume(returning: nil)
        }
    }
}
