import AMQPClient
import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FoundationEssentials
import GAIAFleetClient
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("What send says and refuses", .wholeProduct, .timeLimit(.minutes(30)))
struct SendingTests {
    private let recorder = Recorder()
    private let hour = JobOptions(delay: .hours(1))

    private func refusal(_ body: () async throws -> Void) async throws -> String {
        do { try await body() } catch let error as FleetClientError { return error.description }
        return "no error"
    }

    @Test("A client works before, without and after its run")
    func lifetime() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            let client = FleetClient(fleet.place.amqp, timeout: testTimeout, logger: testLogger)
            let before = try await client.send(
                Work("before"), key: "before", options: JobOptions(after: ["test/after"]))
            for key in ["first", "second"] {
                _ = try await client.withConnection { try await $0.send(Work(), key: key).output(within: testTimeout) }
            }
            try await client.send(Work(), key: "after")
            #expect(try await before.output(within: testTimeout)["text"]?.string == "before")
            #expect(recorder.runs.map(\.context.key) == ["first", "second", "after", "before"])
        }
    }

    @Test("Without a run, a wrong password is an error of each call")
    func wrongPassword() async throws {
        try await Isolated.use { place in
            var amqp = place.amqp
            amqp.password = "wrong"
            let client = FleetClient(amqp, timeout: testTimeout, logger: testLogger)
            for _ in 1...2 {
                let error = await #expect(throws: AMQPError.self) { try await client.send(Work(), key: "k") }
                #expect(error?.kind == .credentialsRefused)
            }
        }
    }

    @Test("A payload that is too large is refused by send, in a transaction, and in a handler")
    func tooLarge() async throws {
        let large = Work(String(repeating: "x", count: 2_000_000))
        let definition = Work.definition(recorder) { work, context in
            if work.text == "enqueue" { try await context.enqueue([Job(large, key: "child")]) }
            if work.text == "call" { try await context.call("child", large) }
            return work.text
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            let client = FleetClient(fleet.place.amqp, timeout: testTimeout, logger: testLogger)
            var refusals: [String] = []
            refusals.append(try await refusal { try await client.send(large, key: "k") })
            refusals.append(
                try await refusal {
                    try await client.send(large, key: "k", transaction: { _, _ in Issue.record("SQL was executed") })
                })
            // The ledger knows the limit once a dispatcher leads. A delayed job runs only then.
            try await client.send(Work(), key: "led", options: JobOptions(delay: .milliseconds(1))).output(
                within: testTimeout)
            for way in ["enqueue", "call"] {
                refusals.append(
                    try await refusal { try await client.send(Work(way), key: way).output(within: testTimeout) })
            }
            for text in refusals {
                #expect(text.contains("at most 1048576 are allowed (limits.payload_bytes)"), "\(text)")
            }
            #expect(recorder.runs.map(\.context.key) == ["led", "enqueue", "call"])

            let strict = FleetClient(fleet.place.amqp, timeout: testTimeout, payloadBytesMax: 5, logger: testLogger)
            #expect(try await refusal { try await strict.send(Work("text"), key: "k") }.contains("at most 5"))
        }
    }

    @Test(
        "A repeat says that it is one and keeps the first delay, and a handle moves the job", arguments: [false, true])
    func repeats(isFair: Bool) async throws {
        try await HTTPFleet.use(definitions: [Work.definition(recorder)]) { web in
            if isFair { try await web.fleet.store.setMode(.fair, of: "test") }
            func connect(_ token: String) -> FleetClient {
                FleetClient(
                    web.fleet.place.amqp, web: WebAccess(url: web.url, token: token), timeout: testTimeout,
                    logger: testLogger)
            }
            let client = connect(HTTPFleet.token)
            let first = try await client.send(Work(), key: "k", options: hour)
            let due = try await web.fleet.job("k")?.notBefore
            let again = try await client.send(Work(), key: "k", options: JobOptions(delay: .milliseconds(1)))
            #expect(first.arrival == .new && again.arrival == .repeated(.scheduled))
            #expect(try await web.fleet.job("k")?.notBefore == due)

            let canceller = connect(try await web.addToken("canceller", "cancel:test")).handle(first.identity)
            #expect(try await refusal { try await canceller.reschedule(after: .zero) }.contains("enqueue:test"))
            try await again.reschedule(to: Date(timeIntervalSinceNow: 86_400))
            #expect(try await web.fleet.job("k")?.notBefore != due)
            try await again.reschedule(after: .zero)
            try await first.output(within: testTimeout)
            #expect(try await refusal { try await first.reschedule(after: .hours(1)) }.contains("ended as succeeded"))

            try await client.send(Work(), key: "cancelled", options: hour).cancel()
            let late = try await client.send(Work(), key: "cancelled", options: JobOptions(delay: .hours(2)))
            #expect(late.arrival == .repeated(.cancelled))
            #expect(try await refusal { try await late.reschedule(after: .hours(2)) }.contains("it is cancelled"))

            let plain = try await client.send(Work(), key: "plain")
            #expect(plain.arrival == .unknown)
            try await plain.output(within: testTimeout)
            #expect(recorder.runs.map(\.context.key) == ["k", "plain"])

            var arrivals: [JobArrival] = []
            let pool = web.fleet.store.pool
            for _ in 1...2 {
                let handle = try await client.send(
                    Work(), key: "sql", options: hour,
                    query: { (sql: String, job: String) async throws -> String? in
                        let rows = try await pool.execute(PostgresStatement(name: "enqueue", sql: sql), [.text(job)])
                        return try rows.first?.get(0, as: String.self)
                    })
                arrivals.append(handle.arrival)
            }
            #expect(arrivals == [.new, .repeated(nil)])
        }
    }
}
