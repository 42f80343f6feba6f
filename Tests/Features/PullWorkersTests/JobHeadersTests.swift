import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("The headers of a job", .wholeProduct, .timeLimit(.minutes(30)))
struct JobHeadersTests {
    private struct Note: JobParameters {
        static let type: JobType = "notes.write.v1"
        var isParent: Bool?
    }

    /// Notes what it sees of each attempt that succeeds.
    private struct Watcher: JobMiddleware {
        let seen: ObservedValue<[String: String]>

        func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
            let output = try await next()
            seen.update { $0[context.key] = "\(context.headers["tenant"] ?? "-") \(context.payload.text)" }
            return output
        }
    }

    private static func options(_ tenant: String) -> JobOptions { JobOptions(headers: ["tenant": tenant]) }

    private static let definition = JobDefinition(Note.self, retry: RetryPolicy(backoff: .fixed(.milliseconds(100)))) {
        note, context in
        if note.isParent == true {
            try await context.enqueue([Job(Note(), key: "child", options: options("child")), Job(Note(), key: "bare")])
            try await context.call("call", Note(), key: "called", options: options("called"))
        } else if context.attempt == 1 {
            throw JobFailure(.transient, code: "once", message: "the second attempt comes from the ledger")
        }
    }

    @Test(
        "A retry has the headers, by every way of enqueueing, and a child has only its own",
        arguments: ["fifo", "fair"])
    func everyWay(mode: String) async throws {
        try await PullFleet.use { pull in
            let (fleet, seen) = (pull.fleet, ObservedValue<[String: String]>([:]))
            try await fleet.addWorker([Self.definition.using([Watcher(seen: seen)])])
            try await pull.gaia("subsystem", "set", "notes", "--mode", mode)
            var asText = try Job(Note(), key: "text").message()
            asText.properties.headers[JobHeader.headers] = .string(#"{"tenant": "text"}"#)
            try await fleet.publish([asText])
            try await fleet.enqueue([
                Job(Note(), key: "amqp", options: Self.options("amqp")),
                Job(Note(isParent: true), key: "parent", options: Self.options("parent")),
            ])
            try await pull.store.pool.script(
                """
                select gaia.enqueue('notes.write.v1', '{}', 'sql', headers => '{"tenant": "sql"}');
                select gaia.enqueue_json('{"type": "notes.write.v1", "key": "json", "payload": {}, "after": ["notes/sql"],
                    "headers": {"tenant": "json"}}');
                """)
            try await pull.gaia(
                "enqueue", "--type", "notes.write.v1", "--key", "delayed", "--delay", "1ms", "--header",
                "tenant=delayed")
            try await pull.gaia(
                "cron", "set", "s", "--every", "@yearly", "--type", "notes.write.v1", "--header", "tenant=old")
            try await pull.gaia(
                "cron", "set", "s", "--every", "@yearly", "--type", "notes.write.v1", "--header", "tenant=cron/s/run-1")
            _ = try await pull.store.runSchedule("s", id: "1")

            let keys = ["text", "amqp", "sql", "json", "delayed", "cron/s/run-1", "child", "called"]
            var expected = Dictionary(uniqueKeysWithValues: keys.map { ($0, "\($0) {}") })
            (expected["parent"], expected["bare"]) = (#"parent {"isParent":true}"#, "- {}")
            try await eventually("all jobs") { [expected] in seen.value.count == expected.count }
            #expect(seen.value == expected)
        }
    }

    @Test("A pull worker gets the headers of the first job with a key, and its traceback stays in the record")
    func pulled() async throws {
        try await PullFleet.use { pull in
            try await pull.enqueue("k") { $0.headers = ["request-id": "first"] }
            let worker = try await pull.register("a")
            let job = try await worker.claim()
            #expect(job["headers"]?["request-id"]?.string == "first")
            try await pull.gaia(
                "enqueue", "--type", "demo.greet.v1", "--key", "k", "--delay", "1ms", "--header", "request-id=second")
            let traceback = String(repeating: "x", count: 9_000) + "ValueError"
            try await worker.send(
                "fail", job: job, #", "kind": "permanent", "message": "no", "traceback": "\#(traceback)""#)
            let record = try #require(try await pull.fleet.job("k"))
            #expect(JobHeaders.stored(record.headers) == ["request-id": "first"])
            #expect(try RawJSON(record.errors).elements?.last?["traceback"]?.string == String(traceback.suffix(8_000)))
            #expect(try await pull.fleet.mailbox.reply("k").document["data"]?["error"]?["traceback"] == nil)
        }
    }

    @Test("Swift and SQL refuse the same headers, and a bad message is dead-lettered")
    func refused() async throws {
        let many = (0...JobHeaders.countMax).map { #""h\#($0)": """# }.joined(separator: ", ")
        let large = String(repeating: "ü", count: JobHeaders.bytesMax / 2)
        let cases = [
            "[]", #"{"a": 1}"#, #"{"a b": ""}"#, #"{"": ""}"#, #"{"é": ""}"#, #"{"a": "\n"}"#, "{\(many)}",
            #"{"a": "\#(large)"}"#,
        ]
        try await PullFleet.use { pull in
            for text in cases {
                let inSwift = #expect(throws: InvalidJobDocument.self) { try JobHeaders.read(RawJSON(text)) }
                let inSQL = await #expect(throws: PostgresError.self) {
                    try await pull.store.pool.script(
                        "select gaia.enqueue('demo.greet.v1', '{}', 'k', headers => '\(text)')")
                }
                #expect(inSwift?.description == inSQL?.message)
            }
            var message = Job(type: "demo.greet.v1", key: "k", payload: Array("{}".utf8)).message()
            message.properties.headers[JobHeader.headers] = .table(["tenant": .int(7)])
            try await pull.fleet.publish([message])
            #expect(
                try await pull.fleet.dead(1)[0].text(ofHeader: JobHeader.error)?.contains("table of strings") == true)
        }
    }
}
