import AMQPClient
import DequeModule
import FleetModel
import Logging
import Synchronization

/// Past events, for clients that resume or have fallen behind. Recent ones are in memory. Older ones are read from the broker in
/// pages, one page at a time. Clients share the pages, so thousands that return after a restart cause only a few reads.
final class EventHistory: Sendable {
    /// Events from a requested offset on, with none missing between them. If there are none, ask again.
    struct Excerpt: Sendable {
        var events: ArraySlice<LiveEvent> = []
        /// Whether the broker has deleted events before the first.
        var hasGap = false
    }

    private struct Request {
        let offset: Int64
        let since = ContinuousClock.now
        let answer: @Sendable (Excerpt) -> Void
    }

    private struct State {
        /// Consecutive events, up to the newest.
        var recent: Deque<LiveEvent> = []
        var bytes = 0
        var pages: [[LiveEvent]] = []
        /// By connection. Each has at most one.
        var requests: [Int: Request] = [:]
        var resets = 0
        /// See ``StreamOrigin``.
        var base: Int64 = 0
    }

    private static let pageEventsMax: Int64 = 2_000, pageBytesMax = 2 << 20, pagesMax = 4
    /// A page begins this many events early. Other clients probably need them too. They also show that nothing was deleted: a
    /// missing offset alone does not, because RabbitMQ uses one offset in each segment file for itself.
    private static let lead: Int64 = 32
    /// The most events from memory in one answer, so that other connections get their turn.
    private static let excerptMax = 256
    private static let pageTimeout: Duration = .seconds(20)
    /// RabbitMQ 3.10 stores some headers that it cannot read back, and then closes each reader's connection with an internal
    /// error. After this many, clients continue with the events in memory.
    private static let crashesMax = 4

    private let state = Mutex(State())
    private let requested = AsyncSignal()
    private let amqp: AMQPConfiguration
    private let bytesMax: Int
    private let logger: Logger

    init(_ amqp: AMQPConfiguration, bytesMax: Int, logger: Logger) {
        (self.amqp, self.bytesMax, self.logger) = (amqp, bytesMax, logger)
    }

    var newest: Int64? { state.withLock { $0.recent.last?.offset } }

    func append(_ event: LiveEvent) {
        state.withLock { state in
            if state.recent.last?.offset != event.offset - 1 { (state.recent, state.bytes) = ([], 0) }
            state.recent.append(event)
            state.bytes += event.bytes
            while state.bytes > bytesMax, state.recent.count > 1 { state.bytes -= state.recent.removeFirst().bytes }
        }
    }

    /// Forgets all events, because the stream has begun again.
    func reset(base: Int64) { state.withLock { $0 = State(requests: $0.requests, resets: $0.resets + 1, base: base) } }

    /// Nil if the event at this offset is not in memory.
    func recent(from offset: Int64, atMost limit: Int) -> ArraySlice<LiveEvent>? {
        state.withLock { state in
            guard let first = state.recent.first?.offset, offset >= first else { return nil }
            return ArraySlice(state.recent.dropFirst(Int(offset - first)).prefix(limit))
        }
    }

    /// - Parameter answer: called once, at once or on another thread, unless the request is cancelled.
    func read(from offset: Int64, for connection: Int, answer: @escaping @Sendable (Excerpt) -> Void) {
        let known =
            recent(from: offset, atMost: Self.excerptMax)
            ?? state.withLock(\.pages).lazy.compactMap { Self.events(of: $0, from: offset) }.first
        if let known { return answer(Excerpt(events: known)) }
        state.withLock { $0.requests[connection] = Request(offset: offset, answer: answer) }
        requested.notify()
    }

    func cancelRead(for connection: Int) { state.withLock { $0.requests[connection] = nil } }

    private static func events(of page: [LiveEvent], from offset: Int64) -> ArraySlice<LiveEvent>? {
        guard let first = page.first, let last = page.last, first.offset <= offset, offset <= last.offset else {
            return nil
        }
        return page.drop { $0.offset < offset }
    }

    // MARK: Reading from the broker

    /// Answers requests, the oldest first, until the task is cancelled.
    func run() async {
        while !Task.isCancelled {
            let (oldest, resets) = state.withLock { ($0.requests.values.min { $0.since < $1.since }, $0.resets) }
            guard let offset = oldest?.offset else {
                if await !requested.wait(atMost: .seconds(30)) { state.withLock { $0.pages = [] } }
                continue
            }
            var page: [LiveEvent] = []
            do { page = try await readPage(at: offset) } catch {
                if Task.isCancelled { return }
                logger.warning("live: cannot read past events, trying again: \(error)")
                // Cancellation ends the pause, and then the loop.
                try? await Task.sleep(for: .seconds(1))
            }
            for (request, excerpt) in store(page, readAt: offset, resets: resets) { request.answer(excerpt) }
        }
    }

    /// - Returns: the requests that the page answers.
    private func store(_ page: [LiveEvent], readAt offset: Int64, resets: Int) -> [(Request, Excerpt)] {
        state.withLock { state in
            let first = state.resets == resets ? page.first?.offset : nil
            if first != nil { state.pages = [page] + state.pages.prefix(Self.pagesMax - 1) }
            func excerpt(from wanted: Int64) -> Excerpt? {
                guard let first else { return Excerpt() }
                // If the page begins too late, the stream has nothing before it.
                if offset < first, wanted < first { return Excerpt(events: page[...], hasGap: true) }
                return Self.events(of: page, from: wanted).map { Excerpt(events: $0) }
            }
            var answers: [(Request, Excerpt)] = []
            for (connection, request) in state.requests {
                guard let excerpt = excerpt(from: request.offset) else { continue }
                answers.append((request, excerpt))
                state.requests[connection] = nil
            }
            return answers
        }
    }

    private func readPage(at offset: Int64) async throws -> [LiveEvent] {
        guard let newest, offset <= newest else { return [] }
        let crashes = Atomic(0), isUnreadable = AsyncSignal(), base = state.withLock(\.base)
        let consumer = AMQPConsumer(
            configuration: amqp,
            subscriptions: [LiveStream.subscription(from: .int(max(0, offset - base - Self.lead)))],
            logger: logger
        ) { event in
            guard case .disconnected(let error) = event, case .closedByBroker(code: 541) = error.kind else { return }
            if crashes.add(1, ordering: .relaxed).newValue == Self.crashesMax { isUnreadable.notify() }
        }
        return try await withThrowingTaskGroup(of: [LiveEvent].self) { group in
            group.addTask {
                await Self.collect(consumer, offset...min(newest, offset + Self.pageEventsMax), base: base)
            }
            group.addTask {
                try await consumer.run()
                return []
            }
            group.addTask {
                guard await isUnreadable.wait(atMost: Self.pageTimeout) else { throw NoAnswer() }
                self.logger.error("live: the broker cannot deliver an event near offset \(offset); clients get a gap")
                return self.state.withLock { Array($0.recent.prefix(1)) }
            }
            defer { group.cancelAll() }
            return try await group.first { !$0.isEmpty } ?? []
        }
    }

    private struct NoAnswer: Error, CustomStringConvertible {
        let description = "the broker did not deliver them within \(pageTimeout)"
    }

    private static func collect(_ consumer: AMQPConsumer, _ wanted: ClosedRange<Int64>, base: Int64) async
        -> [LiveEvent]
    {
        var (page, bytes) = ([LiveEvent](), 0)
        for await batch in consumer.deliveries {
            for event in batch.lazy.compactMap({ LiveEvent($0, base: base) }) {
                let last = page.last?.offset ?? -1
                // After a reconnect, the broker begins again.
                if event.offset <= last { continue }
                // The broker has deleted a segment file that we were about to read.
                if event.offset > last + 2 {
                    if last >= wanted.lowerBound { return page }
                    page = []
                }
                page.append(event)
                if event.offset >= wanted.lowerBound { bytes += event.bytes }
                if event.offset >= wanted.upperBound || bytes >= pageBytesMax { return page }
            }
            consumer.acknowledge(batch.map(\.tag))
        }
        return []
    }
}
