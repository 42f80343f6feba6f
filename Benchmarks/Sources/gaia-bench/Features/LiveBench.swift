import AMQPClient
import ArgumentParser
import FleetBroker
import FleetChaos
import FleetCommands
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetWeb
import Foundation
import Synchronization

struct LiveBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "live", abstract: "Memory, latency and resuming of thousands of WebSocket clients.",
        discussion: """
            One gaia web runs. Each client has its own token, and subscribes to broadcast and to the \
            topic of its room, which has 100 clients. Events are published to the broker, and times run from the start of \
            the publish until a client has the event. The phases are:

            latency: a steady rate of events to one room.
            broadcast: one event at a time to all clients, until the last has it.
            resume: the same rate to a tenth of the rooms, whose clients are cut again and again.

            Exits with status 1 unless each client got each of its events once and in order.
            """)

    @Option(help: "The number of clients.")
    var clients = 10_000
    @Option(help: "The number of events per second.")
    var rate = 100
    @Option(help: "The length of the phases latency and broadcast.")
    var seconds = 20
    @Option(help: "For resume: the seconds between cuts.")
    var cutEvery = 10
    @Option(help: "For resume: the number of cuts.")
    var cuts = 6
    @OptionGroup var output: OutputOptions

    func validate() throws {
        try checkCounts(rate, seconds, cutEvery, cuts)
        // One address has about 28,000 ports for outgoing connections.
        try check("clients", [clients], in: 1...25_000)
    }

    func measure(_ report: Report) async throws {
        raiseDescriptorLimit()
        try await Lab.run(report, settings: ["GAIA_HTTP_CONNECTIONS": "50000"]) { lab in
            try await lab.withWeb { web in
                let publisher = AMQPPublisher(configuration: lab.amqp, logger: lab.configuration.logger)
                async let publishing: Void = publisher.run()
                try await LiveRun(self, lab, web, publisher).measure(report)
                await publisher.close()
                try await publishing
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
    }

    private static let roomSize = 100
    private let options: LiveBench
    private let lab: Lab
    private let web: WebClient
    private let publisher: AMQPPublisher
    private let start = ContinuousClock.now
    private let state = Mutex(State())

    init(_ options: LiveBench, _ lab: Lab, _ web: WebClient, _ publisher: AMQPPublisher) {
        (self.options, self.lab, self.web, self.publisher) = (options, lab, web, publisher)
    }

    func measure(_ report: Report) async throws {
        async let _: Void = lab.sampleWebMemory()
        var clients: [LiveClient] = []
        defer { for client in clients { client.close() } }
        for first in stride(from: 0, to: options.clients, by: 500) {
            let next = (first..<min(first + 500, options.clients)).map(connect)
            clients += next
            try await lab.wait(for: clients.count, "clients connected", every: .milliseconds(50), isRequired: false) {
                first + next.count(where: \.state.isSubscribed)
            }
            if let late = next.first(where: { !$0.state.isSubscribed }) {
                throw failure("a client did not connect: \(late.state.fault ?? "no reason")")
            }
        }
        showProgress("latency, \(options.seconds) s")
        try await publish(rooms: 1, seconds: options.seconds)
        report.add("from publish to client", times: try await deliveries())
        var broadcasts: [Duration] = []
        for _ in 0..<max(1, options.seconds / 2) {
            try await publish(to: nil)
            broadcasts.append(try await deliveries().max() ?? .zero)
            // The acknowledgements come after a second.
            try await Task.sleep(for: .seconds(2))
        }
        report.add("broadcast, to the last client", times: broadcasts)
        report.add("events before the cuts, all acknowledged", count: try await acknowledgements())
        let rooms = max(1, options.clients / Self.roomSize / 10)
        let cut = clients.prefix(rooms * Self.roomSize)
        for round in 1...options.cuts {
            showProgress("resume, cut \(round) of \(options.cuts)")
            for client in cut { client.cut(forMilliseconds: .random(in: 0...Int64(options.cutEvery) * 200)) }
            try await publish(rooms: rooms, seconds: options.cutEvery)
        }
        _ = try await deliveries()
        let (end, gaps) = (state.withLock { $0 }, clients.reduce(0) { $0 + $1.state.gaps })
        guard end.wrong + gaps == 0, end.delivered == end.expected else {
            throw failure("\(end.delivered) of \(end.expected) deliveries, \(end.wrong) out of order, \(gaps) gaps")
        }
        report.add("connections cut and resumed", count: clients.reduce(0) { $0 + $1.state.connects - 1 })
        report.add("deliveries, each once and in order", count: end.delivered)
    }

    private func connect(_ number: Int) -> LiveClient {
        let room = "room.\(number / Self.roomSize)"
        let token = JWT.signed(
            user: "\(number)", grants: [Grant("topic", "broadcast"), Grant("topic", room)], lifetime: .seconds(86_400),
            secret: Lab.jwtSecret)
        return LiveClient(port: { [web] in web.port }, token: token, topics: ["broadcast", room]) { [self] data in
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
            throw failure("a publish failed: \("\(outcomes[0])")")
        }
    }

    /// Waits for all deliveries, and returns the times of those since the last call.
    private func deliveries() async throws -> [Duration] {
        try await lab.wait(for: "all events to arrive") { state.withLock { $0.delivered >= $0.expected } }
        return state.withLock { exchange(&$0.times, with: []) }
    }

    /// Waits until `gaia web` has an acknowledgement for each event that it sent, and returns their number.
    private func acknowledgements() async throws -> Int {
        var acknowledged = 0
        try await lab.wait(for: "all acknowledgements") {
            let json = try JSONValue(await web.send("GET", "/connections?limit=1"))
            acknowledged = json["acknowledged"]?.int ?? 0
            return acknowledged >= json["sent"]?.int ?? 1
        }
        return acknowledged
    }
}
