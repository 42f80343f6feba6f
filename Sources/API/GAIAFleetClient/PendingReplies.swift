import AMQPClient
import FleetModel
import Synchronization

/// The replies that a client expects, by correlation id. Other replies are dropped.
///
/// The reply queue is deleted with its connection, and replies are lost with it. So each life of the queue has a number, its
/// generation. A message that was sent in an earlier generation, and has no reply yet, must be sent again.
final class PendingReplies: Sendable {
    /// A reply is expected, and then kept, for as long as its ticket exists.
    final class Ticket: Sendable {
        let id: String
        private let owner: PendingReplies

        fileprivate init(id: String, owner: PendingReplies) { (self.id, self.owner) = (id, owner) }

        deinit { owner.forget(id) }
    }

    private enum Entry {
        /// It is too early to send the message again: the first one is not confirmed yet.
        case sending(generation: Int)
        case sent(AMQPMessage, generation: Int)
        case answered([UInt8])
    }

    private struct State {
        var entries: [String: Entry] = [:]
        var waiters: [String: [AsyncSignal]] = [:]
        /// 0 until the queue exists for the first time.
        var generation = 0
        var tickets = 0
        /// The number of the latest link, and whether it has declared its queue.
        var link = 0
        var hasQueue = false
        /// Wakes that link when ``lost(atMost:)`` can have new messages.
        var losses = AsyncSignal()
        /// Why no more replies can arrive on that link.
        var end: (any Error)?
    }

    private let state = Mutex(State())

    /// The key in `waiters` for tasks that wait for the queue. No ticket has this id.
    private static let queue = ""

    /// Begins a new link. Its queue is a new generation.
    ///
    /// - Parameter losses: notified when ``lost(atMost:)`` can have new messages. An earlier link can still wait for its own.
    /// - Returns: its number.
    func begin(losses: AsyncSignal) -> Int {
        state.withLock { state in
            state.losses = losses
            (state.link, state.hasQueue, state.end) = (state.link + 1, false, nil)
            return state.link
        }
    }

    /// Whether the latest link has ended.
    var hasEnded: Bool { state.withLock { $0.end != nil } }

    func isAnswered(_ ticket: Ticket) -> Bool {
        let id = ticket.id
        return state.withLock { state -> Bool in
            if case .answered = state.entries[id] { true } else { false }
        }
    }

    // MARK: Sending

    /// Call this before you send the message. Otherwise the reply can arrive first and is dropped.
    ///
    /// - Parameter name: the start of the id, for people who read it.
    func expect(_ name: String) -> Ticket {
        let id = state.withLock { state in
            state.tickets += 1
            let id = "\(name)#\(state.tickets)"
            state.entries[id] = .sending(generation: state.generation)
            return id
        }
        return Ticket(id: id, owner: self)
    }

    /// The fleet has confirmed the message of this ticket.
    ///
    /// - Parameter again: the message that asks for the reply again.
    func confirmed(_ ticket: Ticket, again: AMQPMessage) {
        let id = ticket.id
        let losses = state.withLock { state -> AsyncSignal? in
            guard case .sending(let generation) = state.entries[id] else { return nil }
            state.entries[id] = .sent(again, generation: generation)
            return generation < state.generation ? state.losses : nil
        }
        losses?.notify()
    }

    /// The messages whose replies may be lost, and the current generation.
    func lost(atMost count: Int) -> (messages: [AMQPMessage], generation: Int) {
        state.withLock { state in
            var messages: [AMQPMessage] = []
            for case .sent(let message, let generation) in state.entries.values where generation < state.generation {
                messages.append(message)
                if messages.count == count { break }
            }
            return (messages, state.generation)
        }
    }

    /// The broker has confirmed these messages of ``lost(atMost:)``.
    func repeated(_ messages: [AMQPMessage], generation: Int) {
        state.withLock { state in
            for message in messages {
                guard let id = message.properties.correlationID, case .sent = state.entries[id] else { continue }
                state.entries[id] = .sent(message, generation: generation)
            }
        }
    }

    private func forget(_ id: String) { state.withLock { $0.entries[id] = nil } }

    // MARK: Receiving

    /// The queue was declared, and it has a consumer.
    func queueCreated(by link: Int) {
        let waiters = state.withLock { state -> [AsyncSignal] in
            guard link == state.link else { return [] }
            state.generation += 1
            state.hasQueue = true
            return (state.waiters[Self.queue] ?? []) + [state.losses]
        }
        for waiter in waiters { waiter.notify() }
    }

    func arrived(_ delivery: AMQPDelivery) {
        guard let id = delivery.properties.correlationID else { return }
        let waiters = state.withLock { state -> [AsyncSignal] in
            switch state.entries[id] {
            case nil, .answered: return []
            case .sending, .sent:
                state.entries[id] = .answered(delivery.body)
                return state.waiters[id] ?? []
            }
        }
        for waiter in waiters { waiter.notify() }
    }

    /// No more replies can arrive on this link. Waits that have none throw this error.
    func end(_ link: Int, _ error: any Error) {
        let waiters = state.withLock { state -> [AsyncSignal] in
            guard link == state.link, state.end == nil else { return [] }
            state.end = error
            return Array(state.waiters.values.joined())
        }
        for waiter in waiters { waiter.notify() }
    }

    // MARK: Waiting

    /// Waits until the latest link has ended.
    ///
    /// - Returns: the reason; nil if the task was cancelled first.
    func awaitEnd() async -> (any Error)? {
        while !Task.isCancelled {
            do { _ = try await wait(for: Self.queue, within: .seconds(3_600)) { _ -> Bool? in nil } } catch {
                if !(error is CancellationError) { return error }
            }
        }
        return nil
    }

    /// - Returns: false if the queue was not created in time.
    func awaitQueue(within limit: Duration) async throws -> Bool {
        try await wait(for: Self.queue, within: limit) { $0.hasQueue && $0.end == nil ? true : nil } ?? false
    }

    /// - Returns: the body of the reply; nil if it did not arrive in time.
    func reply(to ticket: Ticket, within limit: Duration) async throws -> [UInt8]? {
        defer { withExtendedLifetime(ticket) {} }
        let id = ticket.id
        return try await wait(for: id, within: limit) { state -> [UInt8]? in
            if case .answered(let body) = state.entries[id] { body } else { nil }
        }
    }

    private func wait<Value: Sendable>(
        for id: String, within limit: Duration, _ look: @Sendable (State) -> Value?
    ) async throws -> Value? {
        // A longer limit would overflow the clock.
        let deadline = ContinuousClock.now + min(limit, JobDocument.delayMax)
        let signal = AsyncSignal()
        state.withLock { $0.waiters[id, default: []].append(signal) }
        defer {
            state.withLock { state in
                state.waiters[id]?.removeAll { $0 === signal }
                if state.waiters[id]?.isEmpty == true { state.waiters[id] = nil }
            }
        }
        while true {
            let (value, end) = state.withLock { (look($0), $0.end) }
            if let value { return value }
            try Task.checkCancellation()
            if let end { throw end }
            guard ContinuousClock.now < deadline else { return nil }
            await signal.wait(atMost: deadline - .now)
        }
    }
}
