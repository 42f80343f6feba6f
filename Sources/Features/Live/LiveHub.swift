import AMQPClient
import FleetConfiguration
import FleetHost
import FleetModel
import FleetObservability
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import Logging
import NIOCore
import Synchronization

/// Gives the events of `gaia.live` to WebSocket clients and as server-sent events. `docs/how-to/live.md` describes the protocol.
///
/// ```
///  gaia.events ─▶ gaia.live ─▶ LiveStream ─▶ LiveShard, one per event loop ─▶ LiveConnection ─▶ client
///                     │            ▼                                              ▲
///                     └──────▶ EventHistory ──────────────────────────────────────┘ while a client is behind
/// ```
///
/// No client has a queue. One that cannot take more events keeps only its offset, and later continues from the history. Resuming
/// after a reconnect is the same thing.
package final class LiveHub: WebPart {
    /// An event from a WebSocket client.
    struct Publish: Sendable {
        let data: RawJSON
        let topic, sender: String
        let answer: @Sendable (Problem?) -> Void
    }

    private struct Admission {
        var clients = 0, lastID = 0
        var second = ContinuousClock.now, accepted = 0, refused = 0
        /// Those accepted in this second.
        var byPrincipal: [String: Int] = [:]
        var isClosed = false
    }

    let stream: LiveStream
    let settings: LiveSettings
    let sentOverWebSocket = Atomic(0), sentAsEventStream = Atomic(0), acknowledged = Atomic(0)
    let closes = Mutex<[LiveClose.Code: Int]>([:])
    let authenticator: Authenticator
    let publishBytes: Share
    let configuration: HTTPConfiguration
    private let features: Features
    private let fleetSettings: FleetConfiguration
    private let store: FleetStore
    private let clients: Share
    private let shards = EventLoopGroupProvider.singleton.eventLoopGroup.makeIterator().map(LiveShard.init)
    private let admission = Mutex(Admission())
    private let firstClient = AsyncSignal()
    /// Each connection adds at most one at a time, so that its events stay in order.
    private let publishes = AsyncStream.makeStream(of: Publish.self)

    init(_ context: WebContext) throws {
        (configuration, settings) = (context.configuration, try context.settings.settings(LiveSettings.self))
        (authenticator, features) = (context.authenticator, context.settings.features)
        (fleetSettings, store) = (context.settings, context.store)
        // The other connections are kept for other requests.
        let total = max(1, configuration.connectionsMax * 3 / 4)
        clients = Share(
            "clients of live events", total: total, perPrincipal: min(settings.principalClients, max(1, total / 2)),
            perStranger: min(LiveSettings.refusedMax, total / 8), setting: "http.connections sets the total"
        )
        publishBytes = Share(
            "bytes of unconfirmed events", total: LiveSettings.publishBytesMax,
            perPrincipal: LiveSettings.principalPublishBytesMax, setting: "docs/how-to/live.md")
        stream = LiveStream(configuration, settings, publisher: context.publisher, store: store, logger: context.logger)
    }

    package func awaitStart() async { await stream.declare() }

    /// Runs until the task is cancelled. A process that never has a client does not read the stream.
    package func run() async {
        while await !firstClient.wait(atMost: .seconds(30)) {
            if Task.isCancelled { return }
            // No client is admitted until this succeeds.
            if stream.absence != nil { await stream.declare() }
        }
        let timers = shards.map { shard in
            shard.loop.scheduleRepeatedTask(initialDelay: .zero, delay: .milliseconds(250)) { _ in shard.tick() }
        }
        defer { for timer in timers { timer.cancel() } }
        await withDiscardingTaskGroup { group in
            group.addTask { await self.stream.run { updates in await self.onShards { $0.apply(updates) } } }
            for await publish in publishes.stream {
                group.addTask {
                    do throws(Problem) {
                        try await self.stream.publish(publish.data, to: publish.topic, from: publish.sender)
                        publish.answer(nil)
                    } catch {
                        publish.answer(error)
                    }
                }
            }
        }
    }

    func publish(_ publish: Publish) { publishes.continuation.yield(publish) }

    /// Tells all clients to come back, each after another time.
    package func beginShutdown() {
        let clients = admission.withLock { admission in
            admission.isClosed = true
            return admission.clients
        }
        for shard in shards {
            shard.loop.execute {
                for connection in shard.connections.values { connection.close(self.restart(among: clients)) }
            }
        }
    }

    /// Returns when the event loops have done what they were given before, such as ``beginShutdown()``.
    package func finish() async { await onShards { _ in } }

    @discardableResult
    private func onShards<Value: Sendable>(_ body: @escaping @Sendable (LiveShard) -> Value) async -> [Value] {
        var values: [Value] = []
        for future in shards.map({ shard in shard.loop.submit { body(shard) } }) {
            // It fails only if the event loop has ended, and these run as long as the process.
            if let value = try? await future.get() { values.append(value) }
        }
        return values
    }

    // MARK: Accepting clients

    /// - Parameter isPage: whether it is the script of one of our pages. These show hidden types to nobody.
    func grant(of caller: Caller, isPage: Bool = false) -> LiveGrant {
        var access = fleetSettings.access(of: caller, isPage: isPage)
        // For the events that it matches, a grant `topic:` does what `view` does.
        access.seesAll = true
        return LiveGrant(
            caller: caller, topics: features.on.flatMap { $0.topics(of: caller) }.compactMap { try? TopicPattern($0) },
            access: access)
    }

    /// Adds a client. Call it on the channel's event loop.
    ///
    /// - Returns: nil if the client was told to come back later.
    func connect(_ transport: LiveTransport, _ grant: LiveGrant) throws -> LiveConnection? {
        guard let shard = shards.first(where: { $0.loop === transport.channel.eventLoop }) else {
            preconditionFailure("the server runs on the shared event loops")
        }
        let id: Int, portion: Share.Portion
        do { (id, portion) = try admit(grant.caller) } catch {
            refuse(transport, error)
            return nil
        }
        // If the token has ended already, this runs right after the handler was added.
        let stopWatching = authenticator.watch(grant.caller) { problem in
            shard.loop.execute { shard.connections[id]?.close(LiveClose(problem)) }
        }
        transport.channel.closeFuture.whenComplete { _ in
            stopWatching()
            portion.giveBack()
            self.admission.withLock { $0.clients -= 1 }
        }
        if id == 1 { firstClient.notify() }
        let connection = LiveConnection(id: id, transport, grant, hub: self, shard: shard)
        try transport.channel.pipeline.syncOperations.addHandler(connection, position: .first)
        return connection
    }

    func close(_ transport: LiveTransport, _ close: LiveClose) {
        closes.withLock { $0[close.code, default: 0] += 1 }
        transport.close(close)
    }

    /// A refused client counts as a stranger while it reads why. If there are too many, it gets no time for that.
    func refuse(_ transport: LiveTransport, _ reason: LiveClose) {
        close(transport, reason)
        guard let portion = try? clients.take(for: nil) else { return transport.channel.close(promise: nil) }
        transport.channel.closeFuture.whenComplete { _ in portion.giveBack() }
    }

    private func admit(_ caller: Caller) throws(LiveClose) -> (id: Int, Share.Portion) {
        if let absence = stream.absence { throw LiveClose(absence) }
        let portion: Share.Portion
        do { portion = try clients.take(for: caller) } catch { throw LiveClose(error) }
        return (try pace(caller.principal), portion)
    }

    private func pace(_ principal: String) throws(LiveClose) -> Int {
        try admission.withLock { state throws(LiveClose) in
            if state.isClosed { throw restart(among: state.clients) }
            if .now - state.second >= .seconds(1) {
                (state.second, state.accepted, state.refused, state.byPrincipal) = (.now, 0, 0, [:])
            }
            guard state.byPrincipal[principal, default: 0] < settings.principalClients else {
                throw LiveClose(.busy, "this token connects too often", retry: 2_000)
            }
            guard state.accepted < settings.connectsPerSecond else {
                state.refused += 1
                throw LiveClose(
                    .busy, "too many clients connect at once (live.connects_per_s)",
                    retry: 1_000 + pause(among: 2 * state.refused))
            }
            state.accepted += 1
            state.byPrincipal[principal, default: 0] += 1
            state.clients += 1
            state.lastID += 1
            return state.lastID
        }
    }

    private func restart(among clients: Int) -> LiveClose {
        LiveClose(.restart, "the server is stopping; connect again", retry: pause(among: clients))
    }

    /// A random pause in milliseconds. With such pauses, this many clients arrive about as fast as a process accepts them.
    private func pause(among clients: Int) -> Int {
        .random(in: 0...min(60_000, 500 + clients * 1_000 / settings.connectsPerSecond))
    }

    // MARK: HTTP requests

    package var upgrade: Listener.Upgrade? { { WebSocketChannel(http: $0, hub: self) } }

    package var routes: [RouteGroup] {
        let publish = Route(.post, needs: .scoped("publish"), about: .publishEvent.changing) {
            try await self.publish($0)
        }
        let follow = Route(.get, needs: .scoped("topic"), about: .followEvents, answersHead: false) {
            try self.eventStream($0)
        }
        let list = Route(.get, needs: .grant(.operate), about: .listConnections) {
            try await self.connections($0.target)
        }
        let script = ByteBuffer(string: EmbeddedText.gaia_live_js)
        let module = Route(.get, needs: .anyone, about: .browserModule) { _ in
            .json(.ok, script, type: "text/javascript")
        }
        // ``WebSocketChannel`` takes the handshakes, and checks their tokens.
        let noHandshake = Route(.get, needs: .anyone, about: .openWebSocket) { _ in
            throw Problem(.upgradeRequired, WebSocketChannel.advice)
        }
        return [
            RouteGroup("/v1/events", isCrossOrigin: true, [publish]),
            RouteGroup("/v1/events", isCrossOrigin: true, acceptsTokenInQuery: true, [follow]),
            RouteGroup("/connections", [list]),
            RouteGroup("/gaia-live.js", isCrossOrigin: true, [module]),
            RouteGroup("/ws", [noHandshake]),
        ]
    }

    /// `GET /v1/events`
    private func eventStream(_ call: HTTPCall) throws(Problem) -> Response {
        let (target, channel) = (call.target, call.channel)
        guard call.body.isEmpty else { throw .badRequest("send this request without a body") }
        let grant = grant(of: call.caller)
        let names = target.query["topic"]?.split(separator: ",") ?? []
        guard (1...LiveSettings.subscriptionsMax).contains(names.count) else {
            throw .badRequest(
                "name 1 to \(LiveSettings.subscriptionsMax) topics, such as ?topic=broadcast,job.*; write '#' as %23")
        }
        let patterns = try names.map { name throws(Problem) in try grant.readable(String(name)) }
        // EventSource repeats the URL when it reconnects, so the header is newer.
        let position = call.headers.first { $0.name.canonicalName == "last-event-id" }?.value ?? target.query["after"]
        let after = try position.map(LiveConnection.offset)
        // `no-transform` and the last header keep proxies from buffering the response.
        var headers: HTTPFields = [
            .contentType: "text/event-stream", .cacheControl: "no-store, no-transform", .connection: "close",
        ]
        if let name = HTTPField.Name("x-accel-buffering") { headers[name] = "no" }
        let body = ResponseBody { _ in
            try await channel.eventLoop.submit {
                let connection = try self.connect(LiveTransport(kind: .eventStream, channel: channel), grant)
                try connection?.subscribe(patterns, after: after)
            }.get()
            try await channel.closeFuture.get()
        }
        return Response(status: .ok, headers: headers, body: body)
    }

    /// `POST /v1/events`
    private func publish(_ call: HTTPCall) async throws -> Response {
        guard let topic = call.target.query["topic"] else {
            throw Problem.badRequest("name a topic, such as ?topic=broadcast")
        }
        try call.caller.checkPublishing(to: topic)
        _ = try await call.once(Change("publish", on: topic) { ($0.scope, $0.isAtomic) = (nil, false) }, in: store) {
            try await stream.publish(call.json(), to: topic, from: call.caller.sender)
            return true
        }
        return Response(status: .noContent)
    }

    /// `GET /connections`
    private func connections(_ target: RequestTarget) async throws(Problem) -> Response {
        let (limit, after) = try (target.number("limit", 1...1_000) ?? 100, target.number("after", 0...Int.max) ?? 0)
        let user = target.query["user"]
        let listed = await onShards { shard in
            shard.connections.values.filter { $0.id > after && (user == nil || $0.grant.caller.name == user) }
                .sorted { $0.id < $1.id }.prefix(limit).map { (id: $0.id, json: $0.json) }
        }
        let json = JSONWriter.object { json in
            json.member("process", configuration.name)
            json.member("count", admission.withLock(\.clients))
            json.member("sent", sentOverWebSocket.load(ordering: .relaxed))
            json.member("acknowledged", acknowledged.load(ordering: .relaxed))
            let first = listed.joined().sorted { $0.id < $1.id }.prefix(limit)
            json.member("connections", json: "[\(first.map(\.json).joined(separator: ","))]")
        }
        return .json(.ok, json.bytes)
    }

    // MARK: Health and metrics

    package var health: [HealthCheck] {
        [
            HealthCheck("live", isNeeded: false) {
                var health = ComponentHealth(.pass)
                if self.admission.withLock(\.lastID) > 0 { self.stream.link.describe(in: &health) }
                return health
            }
        ]
    }

    package var samples: [MetricSample] {
        func counter(_ name: String, _ help: String, _ value: Int, _ labels: [(String, String)] = []) -> MetricSample {
            MetricSample("gaia_live_\(name)_total", .counter, help: help, labels, value: Double(value))
        }
        let (sent, closes) = ("Events sent to clients.", closes.withLock { $0 })
        return [
            MetricSample(
                "gaia_live_clients", .gauge, help: "Clients of live events.", [],
                value: Double(admission.withLock(\.clients))),
            counter("sent", sent, sentOverWebSocket.load(ordering: .relaxed), [("transport", "websocket")]),
            counter("sent", sent, sentAsEventStream.load(ordering: .relaxed), [("transport", "sse")]),
        ]
            + LiveClose.Code.allCases.map {
                counter("closes", "Connections that the server closed.", closes[$0] ?? 0, [("code", "\($0.rawValue)")])
            }
    }
}
