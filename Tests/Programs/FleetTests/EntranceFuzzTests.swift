import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import PostgresClient
import RawAMQP
import TestSupport
import Testing
import WebTestKit

/// Sends generated messages, requests and SQL calls to a running fleet. After each case an ordinary job must succeed. At the end
/// the queues must be empty, and every command that shows jobs must work.
@Suite("Fuzz: input of the fleet", .wholeProduct, .long, .serialized)
struct EntranceFuzzTests {
    // MARK: Generated values

    private static let texts: [String] = [
        "", "a", "é", "e\u{301}", "\0", "\u{1B}[2J", "\n", "%s", "'", "\"", "\\", "*", "🙂", "\u{FFFF}", "null", "0",
        "-1",
        String(repeating: "x", count: 200), String(repeating: "é", count: 127), "reply", "gaia.dead", "nobody",
    ]

    private static let types = [
        Work.type.name, Work.type.name, Work.type.name, "test.other.v1", "Test.work.v1",
        "test.work.v99999999999999999999",
        "test", ".", "nobody.there.v1", "",
    ]

    private static let documents = [
        #"{"text":"a"}"#, #"{"text":"a","number":17}"#, #"{"text":"\u00e9\ud83d\ude42","number":-1}"#, "{}", "", "[]",
    ]

    private static let words = [
        "{", "}", "[", "]", ",", ":", "\"", "\\", "\\u0000", "\\ud800", "null", "true", "-0", "1e400", "0.1",
        "99999999999999999999",
        "\"text\":", "\"number\":", "\u{FEFF}", "é",
    ]

    private static let members = [
        #""delay_ms":1"#, #""deadline_ms":1"#, #""max_attempts":3"#, #""backoff":"fixed 1ms""#,
        #""subject":"s""#, #""priority":5"#, #""group":"g""#, #""group_failure":"skip""#, #""debounce_ms":1"#,
        #""reply_to":"reply""#, #""correlation_id":"c""#, #""cron":{"every":"0 0 1 1 *","zone":"UTC"}"#,
        #""key":"again""#,
    ]

    /// An almost valid job document.
    private static func document(_ random: inout SplitMix64) -> [UInt8] {
        var members = (0..<Int.random(in: 0...3, using: &random)).map { _ in random.pick(Self.members) }
        members += [#""key":"\#(random.next())""#, #""payload":\#(random.pick(documents))"#]
        members.append(#""type":"\#(random.pick(types))""#)
        let job = "{" + members.shuffled(using: &random).joined(separator: ",") + "}"
        let text = random.chance(oneIn: 2) ? job : #"{"jobs":[\#(job),\#(job)]}"#
        return random.chance(oneIn: 3) ? Array(text.utf8) : random.mutated(text, words: words + Self.members)
    }

    // MARK: After a case

    private static func serves(_ fleet: TestFleet, _ random: inout SplitMix64) async throws {
        let key = "well-\(random.next())"
        try await fleet.enqueue(Work("well"), key: key)
        let reply = try await fleet.mailbox.reply(key)
        try Fuzz.demand(reply.outcome == "succeeded", "an ordinary job ended with \(reply)")
    }

    private static func run(_ fleet: TestFleet, _ arguments: String...) async throws -> String {
        let (status, output) = try await Program.run(Program.gaia, arguments, environment: fleet.place.environment)
        #expect(status == .exited(0), "gaia \(arguments): \(output)")
        return output
    }

    /// Checks that all commands can show the jobs, and that the queues are empty.
    private static func check(_ fleet: TestFleet) async throws {
        struct Group: Decodable { let group: String }
        _ = try await run(fleet, "status")
        // Its output also has progress messages.
        let listed = try await run(fleet, "dead", "list", "--json").drop { $0 != "[" }
        let groups = try #require(try? JSONDecoder().decode([Group].self, from: Data(listed.utf8)), "\(listed)")
        for group in groups.prefix(20) { _ = try await run(fleet, "dead", "show", group.group) }
        for queue in [FleetBroker.jobsQueue(Work.type.subsystem), FleetBroker.enqueueQueue] {
            #expect(try await fleet.leftover(in: queue) == 0)
        }
    }

    // MARK: AMQP

    /// A value of a header table, of any type that RabbitMQ supports.
    private static func field(depth: Int, _ random: inout SplitMix64) -> [UInt8] {
        switch random.pick(Array("SSSIDTFAbBsuilfdxtV".utf8)) {
        case UInt8(ascii: "S"): return [0x53] + long(random.chance(oneIn: 4) ? random.bytes(0...8) : text(&random))
        case UInt8(ascii: "x"): return [0x78] + long(random.bytes(0...8))
        case UInt8(ascii: "F"): return [0x46] + (depth == 0 ? long([]) : table(depth: depth - 1, &random))
        case UInt8(ascii: "A"):
            let count = depth == 0 ? 0 : Int.random(in: 0...3, using: &random)
            return [0x41] + long((0..<count).flatMap { _ in field(depth: depth - 1, &random) })
        // 0.0, -2.0 and 1.0e100. The broker rejects NaN and infinity.
        case UInt8(ascii: "d"): return [0x64] + random.pick([[0x00], [0xC0], [0x54, 0xB2]]).padded(to: 8)
        case UInt8(ascii: "f"): return [0x66] + random.pick([[0x00], [0xC0]]).padded(to: 4)
        case UInt8(ascii: "D"): return [0x44] + random.bytes(5...5)
        case UInt8(ascii: "t"): return [0x74, random.pick([0, 1])]
        case UInt8(ascii: "V"): return [0x56]
        case let kind:
            let size =
                ["b": 1, "B": 1, "s": 2, "u": 2, "I": 4, "i": 4, "l": 8, "T": 8][Character(UnicodeScalar(kind))] ?? 0
            return [kind]
                + random.pick([
                    [UInt8](repeating: 0, count: size - 1) + [5], random.bytes(size...size),
                    // The minimum and the maximum.
                    [0x80] + [UInt8](repeating: 0, count: size - 1), [0x7F] + [UInt8](repeating: 0xFF, count: size - 1),
                ])
        }
    }

    private static func table(depth: Int, _ random: inout SplitMix64) -> [UInt8] {
        let names = [
            JobHeader.deadline, JobHeader.attemptsMax, JobHeader.backoff, JobHeader.subject, JobHeader.traceparent,
            JobHeader.publishedAt, JobHeader.reason, JobHeader.error, JobHeader.queue, JobHeader.worker,
            JobHeader.shortened,
            JobHeader.flaw, "x-death", "x-delivery-count", "x-first-death-queue", "é", "e\u{301}", "",
        ]
        return long(
            (0..<Int.random(in: 0...4, using: &random)).flatMap { _ in
                Wire.short(random.pick(names)) + field(depth: depth, &random)
            })
    }

    private static func long(_ bytes: [UInt8]) -> [UInt8] { Wire.int32(UInt32(bytes.count)) + bytes }
    private static func text(_ random: inout SplitMix64) -> [UInt8] { Array(random.pick(texts).utf8) }

    private static func message(_ random: inout SplitMix64) -> RawPublisher.Message {
        let isRequest = random.chance(oneIn: 4)
        let type = random.pick(types)
        func short(_ usual: String) -> [UInt8] {
            Wire.short(
                random.chance(oneIn: 3) ? random.mutated(text(&random)).prefix(255).map { $0 } : Array(usual.utf8))
        }
        // From the highest bit. Expiration and user id are omitted, because the broker checks them.
        let fields: [(bit: UInt16, bytes: [UInt8], isUsual: Bool)] = [
            (15, short("application/json"), false), (14, short("utf-8"), false), (13, table(depth: 3, &random), true),
            (12, [random.pick([1, 2])], false), (11, random.bytes(1...1), false), (10, short("c"), false),
            (9, short("reply"), false), (7, short("\(random.next())"), true), (6, random.bytes(8...8), false),
            (5, short(type), false), (3, short("fuzz"), false), (2, short(""), false),
        ]
        var sent = fields.filter { $0.isUsual ? !random.chance(oneIn: 8) : random.chance(oneIn: 3) }
        let isHeavy = random.chance(oneIn: 20)
        if isHeavy, let headers = sent.firstIndex(where: { $0.bit == 13 }) {
            // Almost fills a frame, so that headers added by the broker and the fleet do not fit.
            let room = Int.random(in: 129_500...131_000, using: &random) - sent.reduce(0) { $0 + $1.bytes.count }
            let ballast = Wire.short("ballast") + [0x53] + long([UInt8](repeating: 0x61, count: room - 40))
            sent[headers].bytes = long(Array(sent[headers].bytes.dropFirst(4)) + ballast)
        }
        let isDetoured = isHeavy ? random.chance(oneIn: 2) : random.chance(oneIn: 20)
        return RawPublisher.Message(
            exchange: isDetoured ? "" : isRequest ? FleetBroker.enqueueExchange : FleetBroker.jobsExchange,
            routingKey: isDetoured ? detour.name : random.chance(oneIn: 8) ? type : Work.type.name,
            properties: Wire.int16(sent.reduce(0) { $0 | 1 << $1.bit }) + sent.flatMap(\.bytes),
            body: isRequest ? document(&random) : random.mutated(random.pick(documents), words: words))
    }

    /// A queue whose messages expire and are then moved to the fleet. This adds headers to them.
    private static let detour = AMQPQueue(
        name: "detour",
        arguments: [
            "x-message-ttl": .int(1), "x-dead-letter-exchange": .string(FleetBroker.jobsExchange),
            "x-dead-letter-routing-key": .string(Work.type.name),
        ])

    @Test("The fleet keeps working after any AMQP message")
    func amqp() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await fleet.place.withBroker { try await $0.declare(AMQPTopology(queues: [Self.detour])) }
            let publisher = RawPublisher(fleet.place.amqp)
            try await Fuzz.check("AMQP messages", 25) { random in
                try await publisher.publish((0..<20).map { _ in Self.message(&random) })
                try await Self.serves(fleet, &random)
            }
            try await Self.check(fleet)
        }
    }

    // MARK: HTTP

    private static func request(_ random: inout SplitMix64) -> [UInt8] {
        let key = random.pick(["k", "%C3%A9", "a%2Fb", "%00", "again", "\(random.next())"])
        let (method, target) = random.pick([
            ("POST", "/v1/jobs"), ("POST", "/v1/jobs"), ("POST", "/v1/jobs?wait=1"), ("GET", "/v1/jobs/test/\(key)"),
            ("GET", "/v1/jobs/test/\(key)?wait=1"), ("DELETE", "/v1/jobs/test/\(key)?reason=x"),
            ("GET", "/v1/schedules?limit=3"),
            ("GET", "/v1/schedules?after=\(key)"), ("DELETE", "/v1/schedules/\(key)"), ("GET", "/openapi.json"),
        ])
        let body = method == "POST" ? document(&random) : []
        let path =
            random.chance(oneIn: 4)
            ? random.mutated(target, words: ["%", "?", "&", "=", "/", "..", "%ff", " "]) : Array(target.utf8)
        var head = Array("\(method) ".utf8) + path + Array(" HTTP/1.1\r\nHost: a\r\nConnection: close\r\n".utf8)
        head += Array("Authorization: Bearer \(HTTPFleet.token)\r\nContent-Type: application/json\r\n".utf8)
        head += Array("Content-Length: \(body.count)\r\n\r\n".utf8)
        let fields = [
            "\r\n", "Transfer-Encoding: chunked\r\n", "Expect: 100-continue\r\n", "Content-Length: 5\r\n",
            "traceparent: x\r\n",
        ]
        return (random.chance(oneIn: 4) ? random.mutated(head, words: fields.map { Array($0.utf8) }) : head) + body
    }

    @Test("Any HTTP request gets a client error or succeeds, and the fleet keeps working")
    func http() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await HTTPInProcess.use(fleet.place) { configuration in
                configuration.waitMax = .milliseconds(100)
                configuration.bodyTimeout = .milliseconds(200)
                configuration.idleTimeout = .milliseconds(500)
            } _: { address in
                let port = UInt16(address.port)
                try await Fuzz.check("HTTP requests", 300) { random in
                    let request = Self.request(&random)
                    let answer = try await RawHTTP.exchange(request, port: port)
                    let status = Int(answer.dropFirst(9).prefix(3))
                    let isFair =
                        answer.isEmpty
                        || answer.hasPrefix("HTTP/1.1 ") && status.map { 200..<500 ~= $0 || $0 == 503 } == true
                    try Fuzz.demand(
                        isFair,
                        "\(answer.debugDescription) to \(String(decoding: request, as: UTF8.self).debugDescription)")
                    if random.chance(oneIn: 20) { try await Self.serves(fleet, &random) }
                }
            }
            try await Self.check(fleet)
        }
    }

    // MARK: SQL

    /// The public SQL functions, with the types of their parameters.
    private static let functions: [(name: String, parameters: [String])] = [
        (
            "enqueue",
            ["type", "jsonb", "key", "interval", "text", "text", "text", "integer", "interval", "backoff", "integer"]
        ),
        ("enqueue", ["type", "jsonb", "key"]), ("enqueue", ["type", "jsonb", "key", "interval"]),
        ("cancel", ["subsystem", "key", "text"]), ("retry", ["subsystem", "key", "text"]),
        ("resolve", ["subsystem", "key", "decision", "text", "text"]),
        ("limit_set", ["text", "float8", "float8", "integer"]), ("limit_close", ["text", "interval", "text"]),
        ("limit_open", ["text"]), ("limit_remove", ["text"]), ("lock_try", ["text", "text", "interval"]),
        ("lock_queue", ["text", "text", "interval", "interval"]), ("lock_poll", ["text", "bigint"]),
        ("lock_renew", ["text", "bigint", "interval"]), ("lock_release", ["text", "bigint"]),
        ("lock_check", ["text", "bigint"]),
    ]

    private static func value(_ kind: String, _ random: inout SplitMix64) -> PostgresValue {
        if random.chance(oneIn: 12) { return .null }
        let storable = texts.filter { $0 != "\0" }
        let text: String =
            switch kind {
            case "type": random.pick(types)
            case "subsystem": random.pick(["test", "test", "test", "", "ordered", "nobody"])
            // Few keys, so that calls often concern the same job.
            case "key": random.chance(oneIn: 4) ? random.pick(storable) : "k\(Int.random(in: 0...9, using: &random))"
            case "jsonb": random.pick(documents.filter { !$0.isEmpty } + ["null", "1e400", "\"a\"", #"{"text":1}"#])
            case "interval":
                random.pick(["0", "0", "1 ms", "-1 s", "1 hour", "1 month", "178000000 years", "0.0000001 s"])
            case "integer", "bigint": random.pick(["0", "1", "-1", "1000", "2147483647"])
            case "float8": random.pick(["0", "1", "-1", "1e-320", "1e308", "NaN", "Infinity"])
            case "backoff": random.pick(["fixed 1ms", "exponential 1ms 1s", "schedule 999999999d", "fixed", ""])
            case "decision": random.pick(["succeeded", "discarded", "retry", ""])
            default: random.chance(oneIn: 2) ? random.pick(documents) : random.pick(storable)
            }
        return .text(text)
    }

    /// Whether an error is the caller's mistake: a data exception, a duplicate key, a limit, or a documented error. A violated
    /// constraint or an error in the function's code is a bug.
    private static func isTheCallers(_ error: PostgresError) -> Bool {
        guard let state = error.sqlState else { return false }
        return ["22", "54", "55", "P0", "LK"].contains { state.hasPrefix($0) } || state == "23505"
    }

    @Test("Any SQL call succeeds or gets an error about its arguments, and the fleet keeps working")
    func sql() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await fleet.place.withPool { pool in
                try await Fuzz.check("SQL calls", 100) { random in
                    for _ in 0..<10 {
                        let (name, kinds) = random.pick(Self.functions)
                        let casts = ["type", "subsystem", "key", "backoff", "decision"]
                        let list = kinds.enumerated().map { "$\($0 + 1)::text::\(casts.contains($1) ? "text" : $1)" }
                        let values = kinds.map { Self.value($0, &random) }
                        let statement = PostgresStatement(
                            name: "fuzz-\(name)-\(kinds.count)",
                            sql: "select gaia.\(name)(\(list.joined(separator: ", ")))::text")
                        do throws(PostgresError) { try await pool.execute(statement, values) } catch {
                            try Fuzz.demand(Self.isTheCallers(error), "\(name)\(values): \(error)")
                        }
                    }
                    for key in 0...9 { _ = try await fleet.store.job("k\(key)", subsystem: "test") }
                    try await Self.serves(fleet, &random)
                }
                let overdue = PostgresStatement(
                    name: "overdue",
                    sql: "select count(*) from gaia.scheduled_job where due_at < now() - interval '1 second'")
                try await eventually("all due jobs to finish") {
                    try await pool.execute(overdue).single().get(0, as: Int64.self) == 0
                }
            }
            for key in 0...9 {
                _ = try await Program.run(
                    Program.gaia, ["job", "explain", "k\(key)"], environment: fleet.place.environment)
            }
            try await Self.check(fleet)
        }
    }
}

extension [UInt8] {
    fileprivate func padded(to count: Int) -> [UInt8] { self + [UInt8](repeating: 0, count: count - self.count) }
}
