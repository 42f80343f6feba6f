import Synchronization

/// Passes deliveries from the IO thread to a single reader, in batches. The prefetch limit bounds it.
final class DeliveryBuffer: Sendable {
    private struct State {
        /// Each at most `maxBatch` long.
        var batches: [[AMQPDelivery]] = []
        var waiter: CheckedContinuation<[AMQPDelivery]?, Never>?
        var isFinished = false
    }

    let maxBatch: Int
    private let state = Mutex(State())

    init(maxBatch: Int) {
        precondition(maxBatch > 0, "maxBatch must be at least 1")
        self.maxBatch = maxBatch
    }

    /// - Parameter batch: at most `maxBatch` deliveries.
    func append(_ batch: [AMQPDelivery]) {
        let waiter = state.withLock { state -> CheckedContinuation<[AMQPDelivery]?, Never>? in
            if state.isFinished { return nil }
            if let waiter = state.waiter {
                state.waiter = nil
                return waiter
            }
            if let last = state.batches.indices.last, state.batches[last].count + batch.count <= maxBatch {
                state.batches[last] += batch
            } else {
                state.batches.append(batch)
            }
            return nil
        }
        waiter?.resume(returning: batch)
    }

    /// Drops the deliveries of a lost connection. The broker delivers their messages again.
    func removeAll() { state.withLock { $0.batches = [] } }

    /// Ends the sequence after the buffered deliveries.
    func finish() {
        let waiter = state.withLock { state in
            state.isFinished = true
            defer { state.waiter = nil }
            return state.waiter
        }
        waiter?.resume(returning: nil)
    }

    /// - Returns: nil at the end or if the task is cancelled.
    func next() async -> [AMQPDelivery]? {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let answer = state.withLock { state -> [AMQPDelivery]?? in
                    precondition(state.waiter == nil, "deliveries have a single reader")
                    if Task.isCancelled { return .some(nil) }
                    if !state.batches.isEmpty { return state.batches.removeFirst() }
                    if state.isFinished { return .some(nil) }
                    state.waiter = continuation
                    return nil
                }
                if let answer { continuation.resume(returning: answer) }
            }
        } onCancel: {
            let waiter = state.withLock { state in
                defer { state.waiter = nil }
                return state.waiter
            }
            waiter?.resume(returning: nil)
        }
    }
}

/// The deliveries of an ``AMQPConsumer``. Each element contains what arrived since the last one. Only one reader is allowed.
///
/// It ends when the consumer has closed or stopped and the buffer is empty. In a cancelled task it ends at once. If the
/// connection is lost, unread deliveries are dropped, because the broker delivers them again.
package struct AMQPDeliveries: AsyncSequence, Sendable {
    package typealias Element = [AMQPDelivery]

    package struct AsyncIterator: AsyncIteratorProtocol {
        let buffer: DeliveryBuffer

        package func next() async -> [AMQPDelivery]? { await buffer.next() }
        package func next(isolation actor: isolated (any Actor)?) async -> [AMQPDelivery]? { await buffer.next() }
    }

    let buffer: DeliveryBuffer

    package func makeAsyncIterator() -> AsyncIterator { AsyncIterator(buffer: buffer) }
}
