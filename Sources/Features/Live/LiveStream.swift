import AMQPClient
import FleetBroker
import FleetBrokerHealth
import FleetHost
import FleetModel
import FleetObservability
import FleetWeb
import Logging
import Synchronization

/// Follows the end of the stream `gaia.live`, once for the whole process.
///
/// Each subscription begins at the stream's last events, and not at an offset: if the stream was deleted and has begun again, the
/// broker would silently skip all events up to that offset. Events that were missed meanwhile come from ``EventHistory``.
///
/// AMQP cannot ask where a stream ends. To find out, the process appends a *marker* and waits until it arrives.
final class LiveStream: Sendable {
    enum Update: Sendable {
        case event(LiveEvent)
        /// The marker with this number has arrived, and so has everything that was published before it was requested.
        case marker(Int)
        /// The stream was deleted. Its offsets begin again at 0.
        case reset
    }

    private struct Markers {
        var wanted = 0, sent = 0, arrived = 0
        /// The last marker that was sent before a reset.
        var outdated = 0
    }

    static let name = "gaia.live"

    /// The broker deletes only whole segment files, so they are small.
    private static let arguments: [String: AMQPValue] = [
        "x-queue-type": .string("stream"), "x-max-age": .string("24h"), "x-max-length-bytes": .int(1 << 30),
        "x-stream-max-segment-size-bytes": .int(8 << 20),
    ]

    static let topology = AMQPTopology(
        queues: [AMQPQueue(name: name, arguments: arguments)],
        bindings: [AMQPBinding(queue: name, exchange: FleetBroker.eventsExchange, routingKey: "#")],
        moveMark: QueueMove.mark)

    /// - Parameter offset: a number, or `last` for the last events that were written together.
    static func subscription(from offset: AMQPValue) -> AMQPSubscription {
        AMQPSubscription(queue: name, prefetch: 256, arguments: ["x-stream-offset": offset])
    }

    let history: EventHistory
    let link = LinkStatus(role: "live", part: "web")
    private let amqp: AMQPConfiguration
    private let publisher: AMQPPublisher
    private let logger: Logger
    private let isMissing = Atomic(false)
    private let markers = Mutex(Markers())
    private let markerChange = AsyncSignal()
    private let process = JSONValue.string(String(UInt64.random(in: 0 ... .max), radix: 36))

    init(_ configuration: HTTPConfiguration, _ settings: LiveSettings, publisher: AMQPPublisher, logger: Logger) {
        var amqp = configuration.amqp
        amqp.connectionName = "\(configuration.name) live"
        amqp.retriesFirstLogin = true
        amqp.maxBodyBytes = LiveSettings.eventBytesMax
        (self.amqp, self.publisher, self.logger) = (amqp, publisher, logger)
        // Each page has its own connection. Do not log them all.
        history = EventHistory(amqp, bytesMax: settings.memoryBytes, logger: logger.quiet(below: .warning))
    }

    /// The error for clients if declaring the stream has failed. Otherwise nil.
    var absence: Problem? {
        guard isMissing.load(ordering: .relaxed) else { return nil }
        return .unavailable("there are no live events, because the broker has no stream \(Self.name); see the log")
    }

    /// Declares the stream. A failure does not end the process, because some brokers have no streams and jobs need none.
    func declare() async {
        let outages: [AMQPError.Kind?] = [.unreachable, .connectionLost, .timeout]
        let retry = RetryLoop(limit: .seconds(30))
        do {
            try await retry(isHopeless: { !outages.contains(($0 as? AMQPError)?.kind) }, { try await declareOnce() })
            isMissing.store(false, ordering: .relaxed)
        } catch {
            if isMissing.exchange(true, ordering: .relaxed) || Task.isCancelled { return }
            let advice = "Run gaia topology apply. If the broker has no streams, add live to features.off."
            logger.warning("live: there are no live events without the stream \(Self.name). \(advice) \(error)")
        }
    }

    private func declareOnce() async throws {
        try await AMQPSession.withConnection(amqp) { session in
            let flaws = try await session.provide(Self.topology)
            if let flaw = flaws.first, try await !session.hasQueue(Self.name) { throw flaw }
        }
    }

    /// Runs until the task is cancelled. The broker sends more events only after `deliver` has returned.
    func run(_ deliver: ([Update]) async -> Void) async {
        async let _ = history.run()
        async let _ = sendMarkers()
        while !Task.isCancelled {
            let consumer = AMQPConsumer(
                configuration: amqp, subscriptions: [Self.subscription(from: .string("last"))],
                topology: FleetBroker.topology(subsystems: []).adding(Self.topology), logger: logger,
                onEvent: { [link] in link.note($0) })
            async let running: Void = consumer.run()
            for await batch in consumer.deliveries {
                await deliver(batch.flatMap(updates))
                consumer.acknowledge(batch.map(\.tag))
            }
            do { try await running } catch {
                logger.error("live: cannot read \(Self.name), see 'gaia doctor': \(error)")
                // Cancellation ends the pause, and then the loop.
                try? await Task.sleep(for: .seconds(5))
            }
        }
    }

    private func updates(_ delivery: AMQPDelivery) -> [Update] {
        guard let event = LiveEvent(delivery) else {
            logger.error("live: a message of \(Self.name) has no offset, so clients do not get it")
            return []
        }
        let marker = event.topic == nil ? arrive(marker: delivery.body) : nil
        var updates: [Update] = []
        if event.offset <= history.newest ?? -1 {
            // Usually a new subscription repeats the last events. If that cannot be checked, a marker will tell.
            let known = history.recent(from: event.offset, atMost: 1)?.first
            guard known.map({ $0.json != event.json }) ?? (event.offset <= marker?.newest ?? -1) else {
                if known == nil { requestMarker() }
                return marker.map { [.marker($0.number)] } ?? []
            }
            logger.warning("live: \(Self.name) was deleted and has begun again; clients get a gap")
            history.reset()
            markers.withLock { $0.outdated = $0.sent }
            updates.append(.reset)
        }
        history.append(event)
        updates.append(.event(event))
        if let marker { updates.append(.marker(marker.number)) }
        return updates
    }

    // MARK: Markers

    /// - Returns: the number of a marker that is sent after this call.
    @discardableResult
    func requestMarker() -> Int {
        defer { markerChange.notify() }
        return markers.withLock { markers in
            markers.wanted = markers.sent + 1
            return markers.wanted
        }
    }

    /// - Returns: its number, and the newest offset when it was sent. Nil unless it is a new marker of this process.
    private func arrive(marker body: [UInt8]) -> (number: Int, newest: Int64)? {
        guard let marker = try? JSONValue(body), marker["process"] == process, let number = marker["number"]?.int,
            let newest = marker["newest"]?.int
        else { return nil }
        return markers.withLock { markers in
            guard number > markers.arrived else { return nil }
            markers.arrived = number
            return (number, number > markers.outdated ? Int64(newest) : -1)
        }
    }

    private func sendMarkers() async {
        while !Task.isCancelled {
            let number = markers.withLock { markers -> Int? in
                guard markers.wanted > markers.arrived else { return nil }
                markers.sent += 1
                return markers.sent
            }
            guard let number else {
                await markerChange.wait(atMost: .seconds(60))
                continue
            }
            let marker = JSONValue.object([
                "process": process, "number": .number(Double(number)), "newest": .number(Double(history.newest ?? -1)),
            ])
            // The outcome does not matter: markers are sent until one arrives.
            _ = await publisher.publish([
                AMQPMessage(exchange: "", routingKey: LiveEvent.markerTopic, body: Array(marker.text().utf8))
            ])
            try? await Task.sleep(for: .milliseconds(250))
        }
    }

    // MARK: Publishing

    /// Publishes an event to `gaia.events`, and returns when the broker has stored it.
    func publish(_ data: RawJSON, to topic: String, from sender: String) async throws(Problem) {
        guard data.text.utf8.count <= LiveSettings.eventBytesMax else {
            throw .tooLarge("the data of an event can have at most \(LiveSettings.eventBytesMax) bytes; send a link")
        }
        var properties = AMQPProperties()
        properties.contentType = "application/json"
        properties.headers[LiveEvent.userHeader] = .string(sender)
        let outcomes = await publisher.publish([
            AMQPMessage(
                exchange: FleetBroker.eventsExchange, routingKey: topic, mandatory: true, properties: properties,
                body: Array(data.text.utf8))
        ])
        switch outcomes[0] {
        case .confirmed: return
        case .returned:
            if let absence { throw absence }
            throw .unavailable(
                "the stream \(Self.name) is starting or missing; try again, or run: gaia topology apply")
        case .notSent, .unsendable: throw .unavailable("the event did not reach the broker; send it again later")
        case .refused, .unknown:
            throw .unavailable("the broker did not confirm the event; if you send it again, clients may get it twice")
        }
    }
}
