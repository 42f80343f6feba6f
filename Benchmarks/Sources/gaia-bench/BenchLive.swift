import AMQPClient
import ArgumentParser
import CurlClient
import FleetBroker
import FleetChaos
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetWeb
import Foundation
import Synchronization

extension BenchCommand {
    /// `./gaia bench live`
    struct Live: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Memory, latency and resuming of thousands of WebSocket clients.",
            discussion: """
                Starts private servers and one gaia web. Each client has its own token, and subscribes to broadcast and to the \
                topic of its room, which has 100 clients. Events are published to the broker, and times run from the start of \
                the publish until a client has the event. The phases are:

                latency: a steady rate of events to one room.
                broadcast: one event at a time to all clients, until the last has it.
                resume: the same rate to a tenth of the rooms, whose clients are cut again and again.

                Exits with status 1 unless each client got each of its events once and in order.
                """)

        @Option(name: .long, help: "The number of clients.")
        var clients = 10_000
        @Option(name: .long, help: "The number of events per second.")
        var rate = 100
        @Option(name: .long, help: "The length of the phases latency and broadcast.")
        var seconds = 20
        @Option(name: .long, help: "For resume: the seconds between cuts.")
        var cutEvery = 10
        @Option(name: .long, help: "For resume: the number of cuts.")
        var cuts = 6
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(clients, rate, seconds, cutEvery, cuts)
            // One address has about 28,000 ports for outgoing connections.
            if clients > 25_000 { throw ValidationError("--clients must be at most 25000") }
        }

        func run() async throws {
            raiseDescriptorLimit()
            try await output.run(title: "\(clients) clients of live events") {
                let token = AccessSecret.random()
                let settings = [
                    "GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": token, "GAIA_HTTP_CONNECTIONS": "50000",
                ]
                return try await withBenchStack(settings: settings) { loaded, fleet, stack in
                    _ = try await loaded.withStore("gaia bench") { try await $0.migrate() }
                    let port = try HTTPAddress(parsing: await fleet.startWeb()).port
                    let publisher = AMQPPublisher(configuration: try loaded.amqp("gaia bench"), logger: loaded.logger)
                    async let publishing: Void = publisher.run()
                    let figures = try await LiveRun(self, fleet, publisher, port: port, token: token).measure()
                    await publisher.close()
                    try await publishing
                    try await fleet.stop()
                    return (try await Machine.here(stack, loaded), figures)
                }
            }
        }
    }
}

private final class LiveRun: Sendable {
    private struct State {
        /// By room, and by client: the number of the room's events that were published, and received.
        var published: [Int: Int] = [:], received: [Int: Int] = [:]
        /// Deliveries that should have happened, that have happened, and that were not the next of their client.
        var expected = 0, delivered = 0, wrong = 0
        var times: [Duration] = []
        var bytes: [Int] = []
    }

    private static let roomSize = 100
    private let options: BenchCommand.Live
    private let fleet: Fleet
    private let publisher: AMQPPublisher
    private let port: Int
    private let token: String
    private let start = ContinuousClock.now
    private let state = Mutex(State())

    init(_ options: BenchCommand.Live, _ fleet: Fleet, _ publisher: AMQPPublisher, port: Int, token: String) {
        (self.options, self.fleet, self.publisher, self.port, self.token) = (options, fleet, publisher, port, token)
    }

    func measure() async throws -> LiveFigures {
        async let _ = sampleMemory()
        var clients: [LiveClient] = []
        defer { for client in clients { client.close() } }
        for first in stride(from: 0, to: options.clients, by: 500) {
            let next = (first..<min(first + 500, options.clients)).map(connect)
            clients += next
            try await until("\(clients.count) clients to connect", fault: { next.last?.state.fault }) {
                next.allSatisfy(\.state.isSubscribed)
            }
        }
        Progress.shared.show("latency, \(options.seconds) s")
        try await publish(rooms: 1, seconds: options.seconds)
        let latency = Spread(try await deliveries())
        var broadcasts: [Duration] = []
        for _ in 0..<max(1, options.seconds / 2) {
            try await publish(to: nil)
            broadcasts.append(try await deliveries().max() ?? .zero)
            // The acknowledgements come after a second.
            try await Task.sleep(for: .seconds(2))
        }
        let (sent, acknowledged) = try await acknowledgements()
        let rooms = max(1, options.clients / Self.roomSize / 10)
        let cut = clients.prefix(rooms * Self.roomSize)
        for round in 1...options.cuts {
            Progress.shared.show("resume, cut \(round) of \(options.cuts)")
            for client in cut { client.cut(forMilliseconds: .random(in: 0...Int64(options.cutEvery) * 200)) }
            try await publish(rooms: rooms, seconds: options.cutEvery)
        }
        _ = try await deliveries()
        let (end, gaps) = (state.withLock { $0 }, clients.reduce(0) { $0 + $1.state.gaps })
        guard end.wrong + gaps == 0, end.delivered == end.expected else {
            throw ProcessFailure(
                .workFailed, "\(end.delivered) of \(end.expected) deliveries, \(end.wrong) out of order, \(gaps) gaps")
        }
        return LiveFigures(
            clients: clients.count, latency: latency, broadcast: Spread(broadcasts), sent: sent,
            acknowledged: acknowledged, resumed: clients.reduce(0) { $0 + $1.state.connects - 1 },
            delivered: end.delivered, peakBytes: end.bytes.max() ?? 0, bytes: end.bytes)
    }

    private func connect(_ number: Int) -> LiveClient {
        let room = "room.\(number / Self.roomSize)"
        let grant = LiveGrant(user: "\(number)", topics: [room], expiresAt: Date().timeIntervalSince1970 + 86_400)
        let token = TokenSigner(key: Array(token.utf8)).token(for: grant)
        return LiveClient(port: { [port] in port }, token: token, topics: ["broadcast", room]) { [self] data in
            let took = .now - start - .microseconds(data["at"].flatMap { Int($0.text) } ?? 0)
            let position = data["n"].flatMap { Int($0.text) }
            state.withLock { state in
                state.delivered += 1
                state.times.append(took)
                guard let position else { return }
                if position != state.received[number, default: 0] + 1 { state.wrong += 1 }
                state.received[number] = position
            }
        }
    }

    private func publish(rooms: Int, seconds: Int) async throws {
        let begin = ContinuousClock.now
        for number in 0..<options.rate * seconds {
            try await Task.sleep(until: begin + .seconds(number) / options.rate, tolerance: .zero)
            try await publish(to: number % rooms)
        }
    }

    /// - Parameter room: nil for a broadcast.
    private func publish(to room: Int?) async throws {
        let position = state.withLock { state -> String in
            state.expected += room == nil ? options.clients : min(options.clients, Self.roomSize)
            guard let room else { return "null" }
            state.published[room, default: 0] += 1
            return "\(state.published[room] ?? 0)"
        }
        let text = String(repeating: "x", count: 200)
        let body = #"{"at":\#(Int((.now - start) / .microseconds(1))),"n":\#(position),"text":"\#(text)"}"#
        let topic = room.map { "room.\($0)" } ?? "broadcast"
        let outcomes = await publisher.publish([
            AMQPMessage(exchange: FleetBroker.eventsExchange, routingKey: topic, body: Array(body.utf8))
        ])
        guard outcomes == [.confirmed] else {
            throw ProcessFailure(.workFailed, "a publish failed: \("\(outcomes[0])")")
        }
    }

    /// Waits for all deliveries, and returns the times of those since the last call.
    private func deliveries() async throws -> [Duration] {
        try await until("all events to arrive") { state.withLock { $0.delivered >= $0.expected } }
        return state.withLock { exchange(&$0.times, with: []) }
    }

    private func acknowledgements() async throws -> (sent: Int, acknowledged: Int) {
        let curl = CurlMulti()
        let request = CurlRequest(
            url: "http://127.0.0.1:\(port)/connections?limit=1", headers: [("Authorization", "Bearer \(token)")])
        var counts = (sent: 0, acknowledged: 0)
        try await until("all acknowledgements") {
            let json = try JSONValue(await curl.perform(request).body)
            counts = (json["sent"]?.int ?? 1, json["acknowledged"]?.int ?? 0)
            return counts.acknowledged >= counts.sent
        }
        await curl.close()
        return counts
    }

    private func until(_ what: String, fault: () -> String? = { nil }, _ isDone: () async throws -> Bool) async throws {
        Progress.shared.show("waiting for \(what)")
        let end = ContinuousClock.now + .seconds(60)
        while try await !isDone() {
            guard .now < end else {
                throw ProcessFailure(.workFailed, "waited a minute for \(what)\(fault().map { ": \($0)" } ?? "")")
            }
            try await Task.sleep(for: .milliseconds(50))
        }
    }

    private func sampleMemory() async throws {
        while true {
            if let bytes = fleet.residentBytes(of: "web") { state.withLock { $0.bytes.append(bytes) } }
            try await Task.sleep(for: .seconds(1))
        }
    }
}

private struct LiveFigures: BenchFigures {
    let clients: Int
    let latency, broadcast: Spread
    /// As `gaia web` counted them, before the first cut.
    let sent, acknowledged: Int
    let resumed, delivered, peakBytes: Int
    /// The memory of `gaia web`, once a second.
    let bytes: [Int]

    var text: PrintableText {
        let rows = [
            ["clients", Terminal.grouped(clients)], ["gaia web, peak", Terminal.megabytes(peakBytes)],
            ["acknowledged before the cuts", "\(Terminal.grouped(acknowledged)) of \(Terminal.grouped(sent))"],
            ["connections cut and resumed", Terminal.grouped(resumed)],
            ["deliveries, each once and in order", Terminal.grouped(delivered)],
        ]
        let times = Spread.table([("from publish to client", latency), ("broadcast, to the last client", broadcast)])
        return "\(times)\n\n\(Terminal.table(["what", "measured"], rows))"
    }

    var axis: String { "seconds" }
    var panels: [Plot.Panel] {
        let curve = Plot.Curve(name: "gaia web", rounds: bytes.map { Double($0) / 1_048_576 })
        return [Plot.Panel(title: "resident memory, MB", curves: [curve])]
    }
}
