import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import GAIAFleetClient
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("The Swift client and the ledger", .wholeProduct, .timeLimit(.minutes(30)))
struct HandleTests {
    private let recorder = Recorder()

    /// Fails for the text "fail", and waits for a signal for the text "wait".
    private var definition: JobDefinition {
        Work.definition(recorder) { work, context in
            if work.text == "fail" { throw JobFailure(.permanent, code: "broken", message: "it is broken") }
            return work.text == "wait" ? try await context.signal(JobSignal<String>("go")) : work.text
        }
    }

    private func client(_ web: HTTPFleet, token: String = HTTPFleet.token, middleware: [any JobMiddleware] = [])
        -> FleetClient
    {
        FleetClient(
            web.fleet.place.amqp, web: WebAccess(url: web.url, token: token), middleware: middleware,
            timeout: testTimeout, logger: testLogger)
    }

    /// The code of a refusal, or the state of a job that has failed.
    private func outcome(_ body: () async throws -> Void) async throws -> String {
        do { try await body() } catch let error as FleetClientError {
            switch error {
            case .refused(let code, _): return code
            case .failed(_, let state, _, _): return state.rawValue
            default: throw error
            }
        }
        return "no error"
    }

    @Test("It reads, cancels and retries jobs and runs, with the grants of its token")
    func operations() async throws {
        try await HTTPFleet.use(definitions: [definition], settings: ["GAIA_PAGES_HIDDEN_TYPES": "test"]) { web in
            let reader = client(web, token: try await web.addToken("reader", "read:test"))
            try await client(web).withConnection { client in
                try await jobs(client, reader)
                try await runs(client, reader, web)
            }
            let viewed = client(web, token: try await web.addToken("viewer", "view")).handle(Work.self, key: "import")
            #expect(try await viewed.status()?.state == .succeeded)
            #expect(try await outcome { try await viewed.output(within: testTimeout) } == "missing_grant")
        }
    }

    @Test("It lists all schedules, over several pages, and removes one")
    func schedules() async throws {
        try await HTTPFleet.use(definitions: [definition]) { web in
            let names = (100...200).map { "a&b/c+ \($0)" }
            let (yearly, payload) = (try CronExpression("@yearly"), #"{"text":"a"}"#)
            for name in names {
                try await web.fleet.store.put(
                    CronSchedule(name: name, expression: yearly, type: Work.type, payload: payload))
            }
            let client = client(web)
            let listed = try await client.schedules()
            #expect(listed.map(\.name) == names)
            let first = try #require(listed.first)
            #expect(first.state == "active" && first.nextTick != nil && first.options == JobOptions())
            #expect(try first.parameters(as: Work.self) == Work("a"))
            for exists in [true, false] { #expect(try await client.removeSchedule(names[0]) == exists) }
            let viewer = self.client(web, token: try await web.addToken("viewer", "view"))
            #expect(try await outcome { try await viewer.removeSchedule(names[1]) } == "missing_grant")
            #expect(try await viewer.schedules().count == 100)
        }
    }

    private func jobs(_ client: FleetClient, _ reader: FleetClient) async throws {
        let key = "a/b ü?%"
        let found = reader.handle(Work.self, key: key)
        #expect(try await found.status() == nil)
        let sent = try await client.send(Work("fail"), key: key)
        #expect(try await outcome { try await sent.output(within: testTimeout) } == "discarded")
        #expect(try await outcome { try await found.output(within: testTimeout) } == "discarded")
        let status = try #require(try await found.status())
        #expect(status.state == .discarded && status.attempt == 1)
        #expect(status.record["errors"]?.elements?.last?["code"]?.string == "broken")
        #expect(try await outcome { try await found.retry() } == "missing_grant")
        #expect(try await outcome { try await sent.cancel() } == "wrong_state")

        // The handle must not keep the result from before the retry.
        try await sent.retry(payload: Work("wait"))
        try await client.handle(sent.identity).signal(JobSignal<String>("go"), "done")
        #expect(try await sent.output(within: testTimeout)["text"]?.string == "done")

        let later = try await client.send(Work(), key: "later", options: JobOptions(delay: .seconds(86_400)))
        await #expect(throws: FleetClientError.timedOut(later.identity)) {
            try await reader.handle(later.identity).output(within: .zero)
        }
        try await later.cancel(reason: "not & never")
        #expect(try await outcome { try await later.output(within: testTimeout) } == "cancelled")
        #expect(try await later.status()?.record.text.contains("not & never") == true)

        try await client.handle(Work.self, key: "early").cancel()
        let early = try await client.send(Work(), key: "early")
        #expect(try await outcome { try await early.output(within: testTimeout) } == "cancelled")
        #expect(recorder.runs(of: "early").isEmpty)
    }

    private func runs(_ client: FleetClient, _ reader: FleetClient, _ web: HTTPFleet) async throws {
        let run = client.handle(run: "import/may")
        #expect(try await outcome { _ = try await run.status() } == "not_found")
        let options = JobOptions(run: run.name, after: ["test/gate"])
        let job = try await client.send(Work("imported"), key: "import", options: options)
        // The leader locks a new job while it checks its dependencies. A cancel leaves a locked job to the leader, and does
        // not count it.
        try await eventually("the leader to check the job") { try await web.count("wake") == 0 }
        #expect(try await outcome { try await reader.handle(run: run.name).cancel() } == "missing_grant")
        #expect(try await run.cancel(reason: "wrong file")["cancelled"]?.text == "1")
        let status = try await run.status()
        #expect(status.state == "cancelled" && status.jobs == 1 && status.ended == 1)
        #expect(try await run.retry()["retried"]?.text == "1")
        try await client.send(Work(), key: "gate")
        #expect(try await client.handle(job.identity).output(within: testTimeout)["text"]?.string == "imported")
    }

    private struct Traced: JobMiddleware {
        static let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

        func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
            var jobs = jobs
            for index in jobs.indices { jobs[index].traceparent = Self.parent }
            try await next(jobs)
        }
    }

    private struct RollBack: Error {}

    @Test("A job in a transaction exists only after a commit, and keeps its options and its trace")
    func transaction() async throws {
        try await HTTPFleet.use(definitions: [definition]) { web in
            // It does not run, so nothing goes through the broker.
            let client = client(web, middleware: [Traced()])
            @discardableResult
            func send(_ work: Work, _ key: String, _ options: JobOptions = JobOptions(), commits: Bool = true)
                async throws -> JobHandle<Work>
            {
                try await web.fleet.store.pool.withTransaction { session in
                    let handle = try await client.send(work, key: key, options: options) { sql, job in
                        _ = try await session.execute(PostgresStatement(name: "enqueue", sql: sql), [.text(job)])
                    }
                    if !commits { throw RollBack() }
                    return handle
                }
            }
            await #expect(throws: RollBack.self) { try await send(Work(), "undone", commits: false) }
            await #expect(throws: FleetClientError.self) { try await send(Work(number: -1), "invalid") }

            let text = #"it's "ü" \ $1"#
            let options = JobOptions(
                delay: .milliseconds(1), expiry: .after(.seconds(86_400)), deadline: .seconds(3_600), attemptsMax: 7,
                backoff: .fixed(.seconds(5)), subject: "ada", run: "may", after: ["test/first"])
            let second = try await send(Work(text), "second", options)
            let record = try #require(try await web.fleet.job("second"))
            #expect(record.state == "scheduled" && record.attemptsMax == 7 && record.backoff == "fixed 5s")
            #expect(record.subject == "ada" && record.run == "may" && record.expiresAt != nil)
            #expect(record.traceparent == Traced.parent)
            for _ in 1...2 { try await send(Work(), "first") }
            await #expect(throws: PostgresError.self) { try await send(Work("other"), "first") }
            #expect(try await second.output(within: testTimeout)["text"]?.string == text)
            #expect(recorder.runs.map(\.context.key) == ["first", "second"])
            #expect(try await client.handle(Work.self, key: "undone").status() == nil)
        }
    }

    @Test("If gaia web does not answer, a wait still ends at its limit, and the token is never printed")
    func unreachable() async throws {
        let web = WebAccess(url: "http://127.0.0.1:1", token: "gaia_secret")
        let client = try FleetClient(url: "amqp://localhost/", web: web, timeout: .seconds(86_400))
        let job = client.handle(Work.self, key: "k")
        await #expect(throws: FleetClientError.timedOut(job.identity)) { try await job.output(within: .zero) }
        var printed = "\(web)"
        dump(client, to: &printed)
        #expect(!printed.contains("gaia_secret"))
    }

    @Test(
        "It waits for Retry-After, and gives up at once if that ends too late",
        arguments: ["X-Gaia-Fleet: 1", "Via: proxy"])
    func retryAfter(header: String) async throws {
        let answers = ObservedValue<[ContinuousClock.Instant]>([])
        let answer: @Sendable (String) -> [UInt8] = { path in
            answers.update { $0.append(.now) }
            if answers.value.count == 2 {
                return .answer(["HTTP/1.1 204 Done", "X-Gaia-Fleet: 1", "Connection: close"])
            }
            let seconds = path.hasSuffix("short") ? 1 : 60
            return .answer(["HTTP/1.1 429 Wait", header, "Retry-After: \(seconds)", "Connection: close"])
        }
        try await RawServer.with(answer) { server in
            let web = WebAccess(url: server.url, token: "t")
            let client = try FleetClient(url: "amqp://localhost/", web: web, timeout: .seconds(59))
            try await client.handle(Work.self, key: "short").cancel()
            #expect(answers.value[1] - answers.value[0] >= .seconds(1))
            await #expect(throws: FleetClientError.self) { try await client.handle(Work.self, key: "long").cancel() }
            #expect(answers.value.count == 3)
        }
    }

    @Test("Without a usable address of gaia web, it says what to set")
    func missingAccess() async throws {
        for web in [nil, WebAccess(url: "localhost:8080", token: "a")] {
            let client = try FleetClient(url: "amqp://localhost/", web: web)
            let error = await #expect(throws: FleetClientError.self) {
                try await client.handle(Work.self, key: "k").cancel()
            }
            #expect(error?.description.contains("GAIA_URL") == true)
        }
    }
}
