import Synchronization

/// Passes elements from many producers to one consumer, in batches: the consumer takes everything that was added since the last
/// batch.
///
/// It needs no limit: each element belongs to an unacknowledged delivery, and the prefetch limit bounds their number.
final class BatchQueue<Element: Sendable>: Sendable {
    private let elements = Mutex<[Element]>([])
    private let wakeUps = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))

    func append(_ element: Element) { append(contentsOf: [element]) }

    func append(contentsOf batch: [Element]) {
        if batch.isEmpty { return }
        elements.withLock { $0 += batch }
        wakeUps.continuation.yield()
    }

    /// No more elements follow. The consumer still gets the remaining ones.
    func finish() { wakeUps.continuation.finish() }

    func removeAll() -> [Element] { elements.withLock { exchange(&$0, with: []) } }

    /// Calls `body` with each batch, until the queue is finished or the task is cancelled. A batch can be empty.
    func consume(_ body: ([Element]) async -> Void) async {
        for await _ in wakeUps.stream { await body(removeAll()) }
    }
}
