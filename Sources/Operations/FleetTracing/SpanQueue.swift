import CoreMetrics
import FleetModel
import Synchronization

/// A bounded queue of finished spans that wait to be sent.
final class SpanQueue: Sendable {
    private let spans = Mutex<[SpanData]>([])
    private let wakeUp = AsyncSignal()
    private let limit: Int
    private let batch: Int
    private let dropped: Counter

    /// - Parameters:
    ///   - limit: the maximum number of spans. Further ones are dropped and counted in `dropped`.
    ///   - batch: the number of spans that are sent together.
    init(limit: Int, batch: Int, dropped: Counter) {
        self.limit = limit
        self.batch = batch
        self.dropped = dropped
    }

    func add(_ span: SpanData) {
        let count = spans.withLock { spans -> Int? in
            guard spans.count < limit else { return nil }
            spans.append(span)
            return spans.count
        }
        guard let count else { return dropped.increment() }
        if count == batch { wakeUp.notify() }
    }

    /// Waits until there is a full batch, or until the time is up.
    func wait(atMost pause: Duration) async { await wakeUp.wait(atMost: pause) }

    /// Returns spans that could not be sent yet.
    func putBack(_ batch: [SpanData]) { spans.withLock { $0.insert(contentsOf: batch, at: 0) } }

    /// Removes the oldest spans, at most one batch.
    func take() -> [SpanData] {
        spans.withLock { spans in
            let taken = Array(spans.prefix(batch))
            spans.removeFirst(taken.count)
            return taken
        }
    }
}
