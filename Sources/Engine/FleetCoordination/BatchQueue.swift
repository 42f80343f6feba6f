import Synchronization

/// Passes elements from many producers to one consumer, in batches: the consumer takes everything that was added since the last
/// batch.
///
/// It needs no limit: each element belongs to an unacknowledged delivery, and the prefetch limit bounds their number.
final class BatchQueue<Element: Sendable>: Sendable {
    private struct State {
        var elements: [Element] = []
        var isFinished = false
        var consumer: CheckedContinuation<Void, Never>?
    }

    private let state = Mutex(State())

    func append(_ element: Element) { append(contentsOf: CollectionOfOne(element)) }

    func append(contentsOf batch: some Collection<Element>) {
        if batch.isEmpty { return }
        wake { $0.elements.append(contentsOf: batch) }
    }

    /// No more elements follow. The consumer gets the remaining ones and then nil.
    func finish() { wake { $0.isFinished = true } }

    /// The consumer takes the elements when it runs, not when it is woken. So its batch includes elements added in between.
    private func wake(_ change: (inout State) -> Void) {
        let consumer = state.withLock { state -> CheckedContinuation<Void, Never>? in
            change(&state)
            return state.consumer.take()
        }
        consumer?.resume()
    }

    /// All elements of the queue, at least one. Nil if the queue is finished and empty. Task cancellation does not end it: the
    /// queues are finished in order when the worker stops, so that no element is left behind.
    func next() async -> [Element]? {
        while true {
            let (taken, isFinished) = state.withLock { (exchange(&$0.elements, with: []), $0.isFinished) }
            if !taken.isEmpty { return taken }
            if isFinished { return nil }
            await withCheckedContinuation { continuation in
                let isLate = state.withLock { state in
                    precondition(state.consumer == nil, "a batch queue can have only one consumer")
                    if !state.elements.isEmpty || state.isFinished { return true }
                    state.consumer = continuation
                    return false
                }
                if isLate { continuation.resume() }
            }
        }
    }
}
