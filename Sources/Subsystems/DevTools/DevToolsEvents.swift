import Synchronization

/// An event, whose parameters the receiver decodes.
package struct DevToolsEventMessage: Sendable {
    package let method: String
    /// The session of the page that sent it; nil for the browser itself.
    package let sessionID: String?
    package let params: JSONSlice
    /// When it was read from the socket.
    package let instant: ContinuousClock.Instant

    /// - Throws: ``DevToolsError/Reason/malformed``.
    package func decode<Event: DevToolsEvent>(_ type: Event.Type) throws(DevToolsError) -> Event {
        do { return try params.decode(Event.self) } catch {
            throw DevToolsError(.malformed, "the event \(method) has an unexpected format")
        }
    }
}

/// What a subscriber's queue does when it is full.
package enum EventOverflow: Sendable, Hashable {
    /// Drops the oldest event and counts it in ``DevToolsEvents/missedCount``. For receivers that need only the current state.
    case dropOldest
    /// The sequence throws ``DevToolsError/Reason/overflow`` after the queued events. For receivers that need every event.
    case fail
}

/// The events of a session since the subscription, in order.
///
/// It ends when the page is closed, when ``cancel()`` is called, or when the task is cancelled; it throws `closed` when the
/// browser has exited. Only one task can read it. The subscription ends when the last reference is released.
package final class DevToolsEvents: AsyncSequence, Sendable {
    package typealias Element = DevToolsEventMessage
    package typealias Failure = DevToolsError

    let queue: EventQueue
    private let subscription: EventSubscription

    init(_ queue: EventQueue, _ subscription: EventSubscription) {
        self.queue = queue
        self.subscription = subscription
    }

    /// Events that were dropped because the queue was full.
    package var missedCount: Int { queue.missedCount }

    package func cancel() {
        subscription.cancel()
        queue.end(nil)
    }

    package func makeAsyncIterator() -> Iterator { Iterator(events: self) }

    package struct Iterator: AsyncIteratorProtocol {
        private let events: DevToolsEvents
        /// Events taken from the queue together, in reverse order.
        private var batch: [DevToolsEventMessage] = []

        fileprivate init(events: DevToolsEvents) { self.events = events }

        package mutating func next() async throws(DevToolsError) -> DevToolsEventMessage? {
            try await next(isolation: #isolation)
        }

        package mutating func next(isolation actor: isolated (any Actor)?) async throws(DevToolsError)
            -> DevToolsEventMessage?
        {
            if batch.isEmpty { batch = try await events.queue.take().reversed() }
            return batch.popLast()
        }
    }
}

/// A subscription to events. It ends when it is cancelled or released.
package final class EventSubscription: Sendable {
    private let onCancel: Mutex<(@Sendable () -> Void)?>

    init(_ onCancel: @escaping @Sendable () -> Void) { self.onCancel = Mutex(onCancel) }

    deinit { cancel() }

    /// After this returns no further event is delivered, except one that is being delivered right now.
    package func cancel() {
        let cancel = onCancel.withLock { action in
            defer { action = nil }
            return action
        }
        cancel?()
    }
}

/// The queue of events for one subscriber.
final class EventQueue: Sendable {
    private typealias Answer = Result<[DevToolsEventMessage], DevToolsError>

    private struct State {
        var events: [DevToolsEventMessage] = []
        var missed = 0
        var isEnded = false
        /// The error with which it ended, if any.
        var error: DevToolsError?
        var waiter: CheckedContinuation<Answer, Never>?
    }

    private let capacity: Int
    private let overflow: EventOverflow
    private let state = Mutex(State())

    init(capacity: Int, overflow: EventOverflow) {
        precondition(capacity > 0, "the capacity of an event queue must be positive")
        self.capacity = capacity
        self.overflow = overflow
    }

    var missedCount: Int { state.withLock { $0.missed } }

    func add(_ event: DevToolsEventMessage) {
        let waiter = state.withLock { state -> CheckedContinuation<Answer, Never>? in
            if state.isEnded { return nil }
            if let waiter = state.waiter {
                state.waiter = nil
                return waiter
            }
            if state.events.count == capacity {
                state.missed += 1
                if overflow == .fail {
                    state.isEnded = true
                    state.error = DevToolsError(.overflow, "more than \(capacity) events were waiting")
                    return nil
                }
                state.events.removeFirst()
            }
            state.events.append(event)
            return nil
        }
        waiter?.resume(returning: .success([event]))
    }

    func end(_ error: DevToolsError?) {
        let waiter = state.withLock { state -> CheckedContinuation<Answer, Never>? in
            if state.isEnded { return nil }
            state.isEnded = true
            state.error = error
            defer { state.waiter = nil }
            return state.waiter
        }
        waiter?.resume(returning: error.map { .failure($0) } ?? .success([]))
    }

    /// Returns all queued events, and waits if there are none. Empty at the end.
    func take() async throws(DevToolsError) -> [DevToolsEventMessage] {
        let answer = await withTaskCancellationHandler {
            await withCheckedContinuation { (continuation: CheckedContinuation<Answer, Never>) in
                let ready = state.withLock { state -> Answer? in
                    if !state.events.isEmpty {
                        defer { state.events = [] }
                        return .success(state.events)
                    }
                    if state.isEnded { return state.error.map { .failure($0) } ?? .success([]) }
                    if Task.isCancelled { return .success([]) }
                    precondition(state.waiter == nil, "only one task can read a sequence of events")
                    state.waiter = continuation
                    return nil
                }
                if let ready { continuation.resume(returning: ready) }
            }
        } onCancel: {
            let waiter = state.withLock { state in
                defer { state.waiter = nil }
                return state.waiter
            }
            waiter?.resume(returning: .success([]))
        }
        return try answer.get()
    }
}
