import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetHost
import FleetOperations
import FleetStatus
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird
import NIOCore
import PostgresClient
import TestSupport
import Testing
import WebTestKit

/// Mallory or a stranger takes as much as they can, and Ada must not notice.
@Suite("What clients share", .wholeProduct, .timeLimit(.minutes(30)))
struct SharedResourceTests {
    /// A server whose routes hold what they have until the test lets them go.
    private struct Server: Sendable {
        let port: UInt16
        /// The requests that are in the routes `wait` and `slow`.
        let inside: ObservedValue<Int>
        let gate: Gate
        let pool: PostgresPool

        static let large = ByteBuffer(repeating: 0x20, count: 12 << 20)

        static func use(
            _ configure: (inout HTTPConfiguration) -> Void = { _ in }, _ body: (Server) async throws -> Void
        ) async throws {
            try await Isolated.use { place in
                var database = place.database
                (database.poolSize, database.acquireTimeout) = (3, noTimeLimit)
                try await withPool(database) { pool in
                    let (inside, gate) = (ObservedValue(0), Gate())
                    try await HTTPInProcess.use(place, parts: [routes(inside, gate, pool)]) { configuration in
                        (configuration.idleTimeout, configuration.bodyTimeout) = (noTimeLimit, noTimeLimit)
                        configuration.jwt.userRate = 0
                        configure(&configuration)
                    } _: { (address: HTTPAddress) async throws -> Void in
                        defer { gate.open() }
                        try await body(Server(port: UInt16(address.port), inside: inside, gate: gate, pool: pool))
                    }
                }
            }
        }

        private static func routes(_ inside: ObservedValue<Int>, _ gate: Gate, _ pool: PostgresPool) -> Routes {
            let done = Response.json(.ok, Array("{}".utf8))
            let routes = [
                Route(.post, "quick", needs: .anyToken, query: ["wait"]) { _ in done },
                Route(.post, "form", needs: .anyone) { _ in done },
                Route(.get, "large", needs: .anyToken) { _ in .json(.ok, large) },
                Route(.get, "public", needs: .anyone) { _ in .json(.ok, large) },
                Route(.get, "wait", needs: .anyToken, query: ["wait"]) { call in
                    let left = Gate()
                    call.disconnect.whenHappened { left.open() }
                    inside.update { $0 += 1 }
                    defer { inside.update { $0 -= 1 } }
                    try await left.pass()
                    return done
                },
                Route(.post, "slow", needs: .anyToken, query: ["wait"]) { _ in
                    inside.update { $0 += 1 }
                    try await gate.pass()
                    return done
                },
                Route(.get, "stream", needs: .anyToken) { call in
                    let (pieces, produced) = (20, ObservedValue(0))
                    let body = call.responseBody(length: pieces, timeout: noTimeLimit) { send in
                        // The thread that writes to the socket gets no processor for a while, as on a busy machine.
                        let finished = DispatchSemaphore(value: 0)
                        call.channel.eventLoop.execute {
                            _ = finished.wait(timeout: .now() + .milliseconds(300))
                            inside.update { $0 = produced.value }
                        }
                        for _ in 0..<pieces {
                            try await send([0x20])
                            produced.update { $0 += 1 }
                        }
                        finished.signal()
                    }
                    return Response(status: .ok, body: body)
                },
                Route(.get, "database", needs: .anyToken) { call in
                    try await pool.withConnection { _ in if call.caller.name != "ada" { try await gate.pass() } }
                    return done
                },
            ]
            return Routes(RouteGroup("/t", routes))
        }

        /// - Parameters:
        ///   - line: such as `GET /healthz`.
        ///   - user: nil for a stranger.
        ///   - sent: how much of the body it has; nil for all.
        static func request(_ line: String, as user: String?, body: Int = 0, sent: Int? = nil, _ more: String = "")
            -> [UInt8]
        {
            let token = user.map { "Authorization: Bearer \(HTTPFleet.jwt($0))\r\n" } ?? ""
            let head =
                "\(line) HTTP/1.1\r\nHost: a\r\n\(token)\(more)Content-Type: application/json\r\nContent-Length: \(body)\r\n\r\n"
            return Array(head.utf8) + [UInt8](repeating: 0x20, count: sent ?? body)
        }

        /// The whole answer, on a connection of its own.
        func ask(_ line: String, as user: String?, body: Int = 0) async throws -> String {
            try await RawHTTP.exchange(Self.request(line, as: user, body: body, "Connection: close\r\n"), port: port)
        }

        /// Opens connections, sends the bytes on each, and reads nothing.
        func open(_ count: Int, sending bytes: [UInt8]) async throws -> [LoopbackSocket] {
            try await onThread {
                try (0..<count).map { _ in
                    let socket = try LoopbackSocket.connected(to: port)
                    try socket.send(bytes)
                    return socket
                }
            }
        }
    }

    @Test("A download waits for the thread that writes it, so its pieces do not pile up in memory")
    func busyWriter() async throws {
        try await Server.use { server in
            let answer = try await server.ask("GET /t/stream", as: "ada")
            #expect(answer.hasSuffix(String(repeating: " ", count: 20)))
            #expect(server.inside.value == 0)
        }
    }

    @Test("Stalled uploads are charged as they arrive, and only to their own token or to the strangers")
    func bodies() async throws {
        let largest = 256 << 10
        try await Server.use {
            $0.bodyBytesMax = largest
        } _: { server in
            func stall(_ count: Int, _ line: String, as user: String?, sent: Int) async throws -> [LoopbackSocket] {
                try await server.open(count, sending: Server.request(line, as: user, body: largest, sent: sent))
            }
            // The server has room for 16 of the largest bodies, and a token for 8.
            let begun = try await stall(20, "POST /t/quick", as: "mallory", sent: 17_000)
            #expect(try await server.ask("POST /t/quick", as: "mallory", body: largest).status == 200)
            #expect(begun.answered.isEmpty)

            let uploads = try await stall(20, "POST /t/quick", as: "mallory", sent: largest - 1)
            try await eventually("the surplus to be refused") { uploads.answered.count >= 12 }
            for socket in uploads.answered { #expect(try await socket.answer().status == 429) }
            // More than her share in total, so each was given back.
            for _ in 1...9 { #expect(try await server.ask("POST /t/quick", as: "ada", body: largest).status == 200) }

            // It can arrive before the server wants it.
            let whole = Server.request("POST /t/quick", as: "ada", body: 60 << 10)
            #expect(try await RawHTTP.exchange(whole, port: server.port, keepsOpen: false).status == 200)

            // One stranger takes all their bytes. It is replaced if it was refused because of the other request.
            var forms: [LoopbackSocket] = []
            try await eventually("the bytes of strangers to be used up") {
                if forms.answered.count == forms.count {
                    forms = try await stall(1, "POST /t/form", as: nil, sent: (4 + 64) << 10)
                }
                return try await server.ask("POST /t/form", as: nil, body: (4 << 10) + 1).status == 429
            }
            // Like a sign-in or a heartbeat.
            #expect(try await server.ask("POST /t/form", as: nil, body: 4 << 10).status == 200)
            for socket in begun + uploads + forms { socket.shutdown() }
        }
    }

    @Test("A body is charged for what it becomes: its values when it is parsed, and its copies while it waits")
    func parsedBodies() async throws {
        let largest = 256 << 10
        try await Server.use {
            ($0.bodyBytesMax, $0.payloadBytesMax) = (largest, 1_024)
        } _: { server in
            let zeros = String(repeating: "0,", count: 40_000)
            for (json, status) in [("[\(zeros)0]", 413), (#"["\"\#(zeros)"]"#, 200)] {
                let head = Server.request(
                    "POST /t/quick", as: "mallory", body: json.utf8.count, sent: 0, "Connection: close\r\n")
                #expect(try await RawHTTP.exchange(head + Array(json.utf8), port: server.port).status == status)
            }
            // A token has room for 8 of the largest bodies.
            let line = "POST /t/slow?wait=60"
            let waiting = try await server.open(2, sending: Server.request(line, as: "mallory", body: largest))
            try await server.inside.wait(for: "two to wait") { $0 == 2 }
            #expect(try await server.ask("POST /t/quick?wait=60", as: "mallory", body: 16 << 10).status == 429)
            #expect(try await server.ask("POST /t/quick?wait=60", as: "ada", body: 16 << 10).status == 200)
            server.gate.open()
            for socket in waiting { #expect(try await socket.answer().status == 200) }
        }
    }

    @Test("A body stays in the kernel while its token is checked, and is charged if NIO reads it anyway")
    func earlyBodies() async throws {
        let (port, inside, gate) = (ObservedValue<Int?>(nil), ObservedValue(0), Gate())
        let listener = Listener(
            address: HTTPAddress(host: "127.0.0.1", port: 0), connectionsMax: 1_000, idleTimeout: noTimeLimit,
            name: "test", logger: testLogger)
        let checking = CallbackResponder<BasicRequestContext> { _, _ in
            inside.update { $0 += 1 }
            try await gate.pass()
            return Response(status: .unauthorized)
        }
        let serving = Task { try await listener.serve(checking, onReady: { bound in port.update { $0 = bound.port } }) }
        defer { serving.cancel() }
        defer { gate.open() }
        let bound = try await port.wait(for: "it to listen") { $0 != nil }
        @Sendable func upload() throws -> LoopbackSocket {
            let socket = try LoopbackSocket.connected(to: UInt16(bound ?? 0))
            try socket.send(Server.request("POST /", as: nil, body: 1 << 20, sent: 60 << 10))
            return socket
        }
        let patient = try await onThread { try upload() }
        try await inside.wait(for: "the first request") { $0 == 1 }
        // Together more than the 8 MiB of strangers.
        let hasty = try await onThread { try (1...160).map { _ in try upload() } }
        for socket in hasty { socket.endSending() }
        try await eventually("some to be closed") { !hasty.answered.isEmpty }
        #expect([patient].answered.isEmpty)
        for socket in hasty + [patient] { socket.shutdown() }
    }

    @Test("A server that ends while clients connect closes all their connections", .long)
    func endsWhileAccepting() async throws {
        for _ in 1...20 {
            let port = ObservedValue<Int?>(nil)
            let listener = Listener(
                address: HTTPAddress(host: "127.0.0.1", port: 0), connectionsMax: 1_000, idleTimeout: noTimeLimit,
                name: "test", logger: testLogger)
            let responder = CallbackResponder<BasicRequestContext> { _, _ in Response(status: .ok) }
            let serving = Task {
                try await listener.serve(responder, onReady: { bound in port.update { $0 = bound.port } })
            }
            let bound = try await port.wait(for: "it to listen") { $0 != nil }
            let clients = try await onThread {
                defer { serving.cancel() }
                return try (1...50).map { _ in try LoopbackSocket.connected(to: UInt16(bound ?? 0)) }
            }
            _ = await serving.result
            try await eventually("all to be closed") { clients.answered.count == clients.count }
        }
    }

    @Test("A connection holds one request at a time, and no flood of tiny chunks")
    func pipelining() async throws {
        try await Server.use { _ in
        } _: { server in
            let request = Server.request("GET /openapi.json", as: nil)
            let answer = try await RawHTTP.exchange(
                Array(repeatElement(request, count: 200).joined()), port: server.port)
            #expect(answer.status == 200 && answer.contains("Connection: close"))
            #expect(answer.ranges(of: "HTTP/1.1 200").count == 1)

            let head =
                "POST /t/form HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Type: application/json\r\n"
                + "Transfer-Encoding: chunked\r\n\r\n"
            for (chunks, isRead) in [(1_000, true), (5_000, false)] {
                let text = head + String(repeating: "1\r\nx\r\n", count: chunks) + "0\r\n\r\n"
                #expect((try await RawHTTP.exchange(Array(text.utf8), port: server.port).status == 200) == isRead)
            }
        }
    }

    @Test("Requests that wait for a large job do not keep it in memory", .long)
    func waitsForLargeJob() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            let job = workJSON("large", String(repeating: "x", count: 1_000_000), #", "delay_ms": 3600000"#)
            try #require(try await web.post(job).status == 202)
            let (process, port) = ("\(web.servers[0].process.processID)", web.port)
            let before = try Self.residentBytes(of: process)
            let head = "GET /v1/jobs/test/large?wait=60 HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer \(HTTPFleet.token)"
            let waits = try await onThread {
                try (1...100).map { _ in
                    let socket = try LoopbackSocket.connected(to: port)
                    try socket.send(Array("\(head)\r\n\r\n".utf8))
                    return socket
                }
            }
            defer { for socket in waits { socket.shutdown() } }
            // On a slow machine, the first can end before the last begins.
            try await eventually("all to wait") { try await web.count("waiter") == 100 || !waits.answered.isEmpty }
            let after = try Self.residentBytes(of: process)
            #expect(after - before < 80 << 20 || !waits.answered.isEmpty)
        }
    }

    private static func residentBytes(of process: String) throws -> Int {
        let status = try String(contentsOfFile: "/proc/\(process)/status", encoding: .utf8)
        let line = try #require(status.split(separator: "\n").first { $0.hasPrefix("VmRSS:") })
        return try #require(Int(String(line.filter(\.isNumber)))) << 10
    }

    @Test("Unread responses cost their client its older connections, and nobody else")
    func unreadResponses() async throws {
        try await Server.use { _ in
        } _: { server in
            let ada = try await server.open(
                1, sending: Server.request("GET /t/large", as: "ada", "Connection: close\r\n"))
            let mallory = try await server.open(5, sending: Server.request("GET /t/large", as: "mallory"))
            let strangers = try await server.open(5, sending: Server.request("GET /t/public", as: nil))
            try await eventually("two of a token and one of the strangers to remain") {
                mallory.closed.count == 3 && strangers.closed.count == 4
            }
            #expect(try await onThread { try ada[0].receiveToEnd().count } > Server.large.readableBytes)

            // A client that has closed its side still gets all of it.
            let whole = try await RawHTTP.exchange(
                Server.request("GET /t/large", as: "ada"), port: server.port, keepsOpen: false)
            #expect(whole.utf8.count > Server.large.readableBytes)
        }
    }

    @Test("A client that never reads is disconnected")
    func neverReads() async throws {
        try await Server.use {
            $0.idleTimeout = .seconds(1)
        } _: { server in
            let stranger = try await server.open(1, sending: Server.request("GET /t/public", as: nil))
            try await eventually("its connection to be closed") { stranger.closed.count == 1 }
        }
    }

    @Test("At the limit, the idle connections of strangers are closed, and then those of the token that has most")
    func connections() async throws {
        try await Server.use {
            $0.connectionsMax = 32
        } _: { server in
            func connect(as user: String) async throws -> LoopbackSocket {
                let socket = try await server.open(1, sending: Server.request("POST /t/quick", as: user))[0]
                #expect(try await socket.answer().status == 200)
                return socket
            }
            let ada = try await connect(as: "ada")
            let strangers = try await server.open(60, sending: [])
            try await eventually("31 strangers to remain") { strangers.answered.count == 29 }
            #expect(try await server.ask("GET /healthz", as: nil).status == 200)

            var mallory: [LoopbackSocket] = []
            for _ in 1...60 { mallory.append(try await connect(as: "mallory")) }
            try await eventually("the surplus to be closed") { (strangers + mallory).answered.count >= 120 - 31 }
            #expect(try await server.ask("POST /t/quick", as: "grace").status == 200)
            try ada.send(Server.request("POST /t/quick", as: "ada"))
            #expect(try await ada.answer().status == 200)
        }
    }

    @Test("A token gets half of the waits, and a disconnect frees them")
    func waits() async throws {
        try await Server.use {
            $0.waitsMax = 8
        } _: { server in
            let mallory = try await server.open(4, sending: Server.request("GET /t/wait?wait=60", as: "mallory"))
            try await server.inside.wait(for: "four to wait") { $0 == 4 }
            let refusal = try await server.ask("POST /t/quick?wait=60", as: "mallory")
            #expect(refusal.status == 429 && refusal.contains("http.waits") && refusal.contains("Retry-After"))

            // A proxy needs its connection for the next client.
            let ada = try await server.open(1, sending: [])[0]
            for _ in 1...2 {
                try ada.send(Server.request("POST /t/quick?wait=60", as: "ada"))
                #expect(try await ada.answer().status == 200)
            }
            for socket in mallory { socket.shutdown() }
            try await server.inside.wait(for: "the waits to end") { $0 == 0 }
            try await eventually("another wait to be allowed") {
                try await server.ask("POST /t/quick?wait=60", as: "mallory").status == 200
            }
        }
    }

    @Test(
        "Slow requests of a token take half of the requests in progress, and never the last connection to the database")
    func database() async throws {
        try await Server.use {
            $0.connectionsMax = 16
        } _: { server in
            let mallory = try await server.open(8, sending: Server.request("GET /t/database", as: "mallory"))
            try await eventually("two to have a connection") {
                server.pool.status.busy == 2 && server.pool.status.waiting == 6
            }
            #expect(try await server.ask("POST /t/quick", as: "mallory").status == 429)
            #expect(try await server.ask("GET /t/database", as: "ada").status == 200)
            server.gate.open()
            for socket in mallory { #expect(try await socket.answer().status == 200) }
        }
    }

    @Test("The large requests of a token take turns, and hold up neither its small ones nor other tokens")
    func batches() async throws {
        try await Server.use { _ in
        } _: { server in
            let batch = Server.request("POST /t/slow", as: "mallory", body: 600 << 10)
            let first = try await server.open(1, sending: batch)
            try await server.inside.wait(for: "the first to run") { $0 == 1 }
            let second = try await server.open(1, sending: batch)
            // It leaves the queue when its client does.
            #expect(try await RawHTTP.exchange(batch, port: server.port, keepsOpen: false).status == 429)
            #expect(try await server.ask("POST /t/quick", as: "mallory", body: 100).status == 200)
            #expect(try await server.ask("POST /t/quick", as: "ada", body: 600 << 10).status == 200)
            server.gate.open()
            for socket in first + second { #expect(try await socket.answer().status == 200) }
        }
    }

    @Test("A token can have two requests for the status, and two for explanations, while others get theirs")
    func reports() async throws {
        try await Isolated.use { place in
            try await place.withStore { store in
                let settings = try Features.standard.load([:])
                // A broker that never answers, so Mallory's requests stay in progress.
                let silent = try LoopbackSocket.listening()
                defer { silent.shutdown() }
                var away = try AMQPConfiguration(url: "amqp://gaia:secret@127.0.0.1:\(silent.port)/")
                away.connectTimeout = noTimeLimit
                @Sendable func status(of request: some FleetOperation, as name: String, _ amqp: AMQPConfiguration)
                    async throws -> Int
                {
                    let caller = Caller(principal: name, name: name, grants: [.all])
                    let context = OperationContext(settings: settings, store: store, caller: caller, amqp: amqp)
                    do { _ = try await request.perform(in: context) } catch let problem as Problem {
                        return problem.status.code
                    }
                    return 200
                }
                for request in [ShowStatus(quick: true), ExplainJob("k", in: "test")] as [any FleetOperation] {
                    let held = (1...2).map { [away] _ in Task { try await status(of: request, as: "mallory", away) } }
                    let sockets = try await onThread { try [silent.accept(), silent.accept()] }
                    #expect(try await status(of: request, as: "mallory", place.amqp) == 429)
                    #expect([200, 404].contains(try await status(of: request, as: "ada", place.amqp)))
                    for socket in sockets { socket?.shutdown() }
                    for task in held { await #expect(throws: AMQPError.self) { try await task.value } }
                    #expect([200, 404].contains(try await status(of: request, as: "mallory", place.amqp)))
                }
            }
        }
    }

    @Test("A token can have only two screens of gaia top in progress")
    func screens() async throws {
        try await Isolated.use { place in
            try await place.withStore { store in
                let request = ShowTop()
                let mallory = Caller(principal: "mallory", name: "mallory", grants: [.all])
                let context = OperationContext(settings: try Features.standard.load([:]), store: store, caller: mallory)
                let held = try ShowTop.share.take(2, for: mallory)
                defer { held.giveBack() }
                let problem = await #expect(throws: Problem.self) { try await request.perform(in: context) }
                #expect(problem?.status == .tooManyRequests)
            }
        }
    }

    @Test("A client that reads dead letters in a loop does not overtake one that waits")
    func deadLetterTurns() async throws {
        try await Isolated.use { place in
            try await place.withStore { store in
                let turns = ObservedValue<[String]>([])
                @Sendable func read(as name: String) async throws {
                    try await DeadLetterTurn.take(store, patience: testTimeout) { _ in
                        turns.update { $0.append(name) }
                    }
                }
                let ada = try await DeadLetterTurn.take(store) { _ -> Task<Void, any Error> in
                    await #expect(throws: DeadLetterTurn.Busy.self) {
                        try await DeadLetterTurn.take(store, patience: .milliseconds(100)) { _ in }
                    }
                    let waiting = Task { try await read(as: "ada") }
                    try await eventually("Ada to wait") {
                        try await store.locks(named: "gaia.dead-letters").first?.waiters == 1
                    }
                    return waiting
                }
                try await read(as: "mallory")
                try await ada.value
                #expect(turns.value == ["ada", "mallory"])
            }
        }
    }

    @Test("Clients at their bounds leave something for a newcomer")
    func reserve() throws {
        let share = Share("things", total: 64, perPrincipal: 32, setting: "test.things")
        func takeAll(_ name: String) -> [Share.Portion] {
            (1...64).compactMap { _ in try? share.take(for: Caller(principal: name, name: name, grants: [])) }
        }
        let portions = ["a", "b", "c", "d", "e", "f", "g"].map(takeAll)
        #expect(portions.map(\.count) == [32, 24, 2, 2, 2, 1, 1])
        for portion in portions.joined() { for _ in 1...2 { portion.giveBack() } }
        #expect(share.used == 0)
    }
}

extension String {
    /// The status of this HTTP response.
    fileprivate var status: Int? { Int(dropFirst(9).prefix(3)) }
}

extension LoopbackSocket {
    /// A response that is small enough to arrive in one piece.
    fileprivate func answer() async throws -> String {
        try await onThread { String(decoding: try self.receive(), as: UTF8.self) }
    }
}

extension [LoopbackSocket] {
    /// Those with a response, or with the end of the connection.
    fileprivate var answered: Self { filter { $0.isReadable(within: .zero) } }

    /// Finds out without reading: a closed connection refuses the second byte after it.
    fileprivate var closed: Self { filter { (try? $0.send([UInt8(ascii: "\n")])) == nil } }
}
