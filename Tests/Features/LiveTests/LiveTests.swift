import AMQPClient
import AddressPolicy
import BrowserPool
import DevTools
import FeatureTestKit
import FleetChaos
import FleetModel
import FleetStack
import FleetTestKit
import FleetWeb
import Foundation
import TestSupport
import Testing
import WebTestKit

/// Most checks are in `Resources/live-clients.py`, which uses the packages websockets, PyJWT and pika.
@Suite("Live events", .wholeProduct, .timeLimit(.minutes(30)))
struct LiveTests {
    /// So little memory that most past events come from the broker.
    private static let settings = [
        "GAIA_JWT_USER_RATE": "0", "GAIA_LIVE_MEMORY_BYTES": "4096", "GAIA_LIVE_HEARTBEAT_MS": "1000",
        "GAIA_LIVE_TIMEOUT_MS": "600000",
    ].merging(HTTPFleet.listening) { $1 }
    private static let python = ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"] ?? "python3"

    private func run(
        _ scenarios: String..., servers: Int = 1, settings: [String: String] = [:],
        prepare: (Isolated) async throws -> Void = { _ in }
    ) async throws {
        try await Isolated.use { place in
            try await prepare(place)
            var environment = place.environment.merging(Self.settings) { $1 }.merging(settings) { $1 }
            try await ProgramGroup.use(environment: environment) { programs in
                for number in 1...servers {
                    let (process, url) = try await HTTPFleet.serve(programs, "live-\(number)")
                    environment["URLS", default: ""] += " \(url)"
                    environment["PIDS", default: ""] += " \(process.processID)"
                }
                (environment["ADMIN"], environment["PROGRAM"]) = (HTTPFleet.token, try Program.gaia)
                let script = "\(Program.root)/Tests/Features/LiveTests/Resources/live-clients.py"
                let run = try await Program.run(
                    Self.python, [script] + scenarios, environment: environment, within: testTimeout * 4)
                #expect(run.status.isSuccess, "\(run.output)")
            }
        }
    }

    @Test("Clients get only what their tokens allow, as long as these are valid, and cannot take the places of others")
    func topics() async throws {
        try await run(
            "patterns", "permissions", "tokens", "invalid", "hostile", "acknowledgements", "hidden", "endings",
            "greedy", servers: 2, settings: ["GAIA_PAGES_HIDDEN_TYPES": "mail.send.v1"])
    }

    @Test("Clients that are slow or come back get every event once, also from another process", .long)
    func resume() async throws { try await run("resume", "event_stream", "slow", "stops", servers: 3) }

    @Test("Clients are told about a gap if the broker has deleted events, or the whole stream", .long)
    func gaps() async throws {
        try await run("deleted_events", "deleted_stream", "unreadable", servers: 2) { place in
            let limits = #"{"max-length-bytes": 1000000, "stream-max-segment-size-bytes": 100000}"#
            _ = try await place.stack.ask(
                "PUT", "/api/policies/\(place.name)/small", body: #"{"pattern": "live", "definition": \#(limits)}"#)
        }
    }

    @Test("Silent and stuck clients are disconnected, and too many at once are told to come later")
    func limits() async throws {
        try await run(
            "timeouts", "pacing", settings: ["GAIA_LIVE_TIMEOUT_MS": "1000", "GAIA_LIVE_CONNECTS_PER_S": "2"])
    }

    @Test("While the broker is away, the unconfirmed events of one user cannot take the memory for those of others")
    func unconfirmed() async throws {
        try await withRisingLimit(from: .milliseconds(500), until: "the events to pile up") { limit in
            try await Isolated.use { place in
                var answers: [String] = []
                let link = try await FaultyLink.start(to: place.amqp.endpoints[0].port)
                try await HTTPInProcess.use(place) { configuration in
                    (configuration.amqp.endpoints[0].port, configuration.backendTimeout) = (link.port, limit)
                } _: { (address: HTTPAddress) async throws -> Void in
                    link.setDown(true)
                    // Fewer than a connection can have, but more than 1 MiB.
                    let mallory = try await Self.publish(20, as: "mallory", to: address)
                    let ada = try await Self.publish(1, as: "ada", to: address)
                    answers = [mallory.text, ada.text]
                    for client in [mallory, ada] { client.socket.shutdown() }
                }
                try await link.close()
                return answers[0].contains("bytes of unconfirmed events") && answers[1].contains("the broker")
            }
        }
    }

    /// Sends large events over a new WebSocket.
    ///
    /// - Returns: what has arrived until the first error, or until the server has refused the client.
    private static func publish(_ count: Int, as user: String, to address: HTTPAddress) async throws
        -> (socket: LoopbackSocket, text: String)
    {
        let handshake =
            "GET /ws?access_token=\(HTTPFleet.jwt(user, "publish:a")) HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\n"
            + "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        let command = Array(#"{"type":"publish","topic":"a","data":"\#(String(repeating: "x", count: 60_000))"}"#.utf8)
        // A text frame with a length of two bytes, and a mask of zeros.
        let frame: [UInt8] = [0x81, 0xFE, UInt8(command.count >> 8), UInt8(command.count & 0xFF), 0, 0, 0, 0] + command
        return try await onThread {
            let socket = try LoopbackSocket.connected(to: UInt16(address.port))
            var text = ""
            func receive(until word: String) throws -> Bool {
                while !text.contains(word) {
                    let piece = try socket.receive()
                    text += String(decoding: piece.filter { (0x20..<0x7F).contains($0) }, as: UTF8.self)
                    if piece.isEmpty || text.contains(#""close""#) { return false }
                }
                return true
            }
            try socket.send(Array(handshake.utf8))
            if try receive(until: "hello") {
                for _ in 1...count { try socket.send(frame) }
                _ = try receive(until: #""message""#)
            }
            return (socket, text)
        }
    }

    @Test("The module for browsers and the examples continue where they were after gaia web is killed", .long)
    func browser() async throws {
        let address = "127.0.0.1:\(try Ports(count: 1).numbers[0])"
        let settings = ["GAIA_HTTP_LISTEN": address]
        let token = HTTPFleet.jwt("ada", "topic:broadcast", "topic:user.ada", "publish:user.ada")
        let page = try String(contentsOfFile: "\(Program.root)/docs/examples/live.html", encoding: .utf8)
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            let example = try Program.start(
                Self.python, ["\(Program.root)/docs/examples/live.py", web.url, "user.ada"],
                environment: ["TOKEN": token])
            defer { kill(example.processID, SIGKILL) }
            try #require(try await example.awaitOutput(containing: "subscribed", within: testTimeout))
            try await Self.withPage(page) { evaluate in
                _ = try await evaluate(
                    """
                    for (const [name, value] of Object.entries({url: '\(web.url)', token: '\(token)', topic: 'user.ada'}))
                      document.forms[0][name].value = value;
                    document.forms[0].requestSubmit();
                    const {connect} = await import('\(web.url)/gaia-live.js');
                    window.seen = [];
                    await new Promise(done => window.live = connect({token: '\(token)', onState: s => s == 'live' && done()}));
                    await new Promise(onError => live.subscribe('secret', () => {}, {onError}));
                    await new Promise(onGap => live.subscribe('broadcast', () => {}, {after: 1e9, onGap}));
                    await new Promise(done => connect({token: 'wrong', onState: s => s == 'closed' && done()}));
                    """)
                try await eventually("the page to subscribe") {
                    try await web.get("/connections").text.ranges(of: "user.ada").count == 2
                }
                _ = try await evaluate("await live.publish('user.ada', 1)")
                let shown = "return [...document.querySelectorAll('li code')].map(one => one.textContent).join()"
                try await eventually("the first event") { try await evaluate(shown) == "1" }
                _ = try await evaluate(
                    """
                    live.subscribe('user.ada', () => {}).cancel();
                    await new Promise(done => live.subscribe('user.ada', event => done(seen.push(event.data)), {after: -1}));
                    await new Promise(done => live.subscribe('user.ada', done, {after: -1}));
                    """)

                let other = try await HTTPFleet.serve(web.programs, "other")
                try web.servers[0].process.signal(SIGKILL)
                _ = await web.servers[0].process.exitStatus()
                for data in ["2", "3"] {
                    #expect(
                        try await web.http.send("POST", other.url + "/v1/events?topic=user.ada", body: data).status
                            == 204)
                }
                _ = try await HTTPFleet.serve(web.programs, "again", settings)
                for question in [shown, "return seen.join()"] {
                    try await eventually("the missed events") { try await evaluate(question).hasSuffix("3") }
                    #expect(try await evaluate(question) == "1,2,3")
                }
            }
            try #require(try await example.awaitOutput(containing: "user.ada 3", within: testTimeout))
            // Its notes on standard error can land in the middle of a line.
            #expect(example.standardOutput.split(separator: "\n") == ["user.ada 1", "user.ada 2", "user.ada 3"])
        }
    }

    /// Opens a page in Chromium. `body` gets a function that runs JavaScript there.
    private static func withPage(
        _ html: String, _ body: ((String) async throws -> String) async throws -> Void
    ) async throws {
        var settings = BrowserPoolSettings()
        settings.instancesMax = 1
        settings.tabsMax = 1
        settings.warmTabs = 0
        settings.startTimeout = testTimeout
        settings.commandTimeout = testTimeout
        settings.checkTimeout = testTimeout
        settings.addresses = try AddressPolicy(allowing: ["127.0.0.1"])
        let pool = try BrowserPool(settings)
        do {
            try await PageServer.with { _ in
                .page(html)
            } _: { server in
                try await pool.withTab(within: testTimeout) { tab in
                    func evaluate(_ script: String) async throws -> String {
                        let result = try await tab.session.evaluate("(async () => {\(script)})().then(String)")
                        if let exception = result.exception { throw ServerFailure(exception.message) }
                        return try result.value?.decode(String.self) ?? ""
                    }
                    _ = try await tab.navigate(to: server.url)
                    try await eventually("the page") { try await evaluate("return document.readyState") == "complete" }
                    try await body(evaluate)
                }
            }
        } catch {
            Issue.record(error)
        }
        await pool.close()
    }
}
