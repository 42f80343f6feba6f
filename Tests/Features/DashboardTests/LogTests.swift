import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("What did this job log?", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct JobLogPageTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]
    private static let hostile = "<img src=x>\u{1B}]0;title\u{7}\u{202E}\0\nforged"

    @Test("The page of a job shows its lines while it runs, and those of each attempt, in Chromium", .long)
    func page() async throws {
        let (second, flood, end) = (Gate(), Gate(), Gate())
        let definition = Work.definition(Recorder()) { _, context in
            if context.attempt == 1 {
                context.logger.error("\(Self.hostile)")
                throw JobFailure(.transient, code: "again", message: "again")
            }
            context.logger.info("\u{1B}[1;32mconnecting\u{1B}[0m")
            try await second.pass()
            context.logger.info("connected")
            try await flood.pass()
            for number in 1...5_000 { context.logger.info("row \(number) \(String(repeating: "<", count: 3_000))") }
            // Writing these lines can time out, and a worker retries only while the job runs.
            try await end.pass()
            return ""
        }
        try await HTTPFleet.use(definitions: [definition], settings: Self.patient) { web in
            try await web.fleet.enqueue([try Job(Work(), key: "k")])
            try await eventually("the job to start") { try await web.fleet.job("k") != nil }
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/job?id=test/k", showing: "connecting")
                for text in ["Attempt 1", "<img src=x>\\u202e", "Attempt 2"] {
                    try await visitor.sees(text, in: ".log")
                }
                try await visitor.sees("connecting", in: ".log .in-green.bold")
                #expect(try await visitor.value("$('.log').textContent.includes('u001b')") == "false")
                second.open()
                try await visitor.sees("connected", in: ".log")
                #expect(try await web.fleet.job("k")?.state == "running")
                flood.open()
                try await visitor.sees("row 5000 ", in: ".log")
                end.open()
                try await visitor.open("/job?id=test/k", showing: "lines are not shown")
                let whole = try await visitor.value("(await fetch($('[aria-label=Log] a').href)).text()")
                #expect(
                    whole.contains("row 198 ") && whole.contains("4502 lines left out") && whole.contains("row 4701 "))
                try await eventually("the job to end") { try await web.fleet.job("k")?.state == "succeeded" }
                try await web.fleet.store.removeDetails()
                try await visitor.open("/job?id=test/k", showing: "Removed by retention")
            }
        }
    }

    @Test("gaia job logs follows a job to its end, and prints no control characters", arguments: [false, true])
    func command(overHTTP: Bool) async throws {
        let end = Gate()
        let definition = Work.definition(Recorder()) { _, context in
            context.logger.info("\(Self.hostile)")
            try await end.pass()
            context.logger.warning("the last line")
            return ""
        }
        try await HTTPFleet.use(definitions: [definition]) { web in
            let token = try await web.addToken("reader", "read:test")
            let environment = overHTTP ? ["GAIA_URL": web.url, "GAIA_TOKEN": token] : web.fleet.place.environment
            let missing = try await Program.run(try Program.gaia, ["job", "logs", "k"], environment: environment)
            #expect(missing.status == .exited(66) && missing.output.contains("may still be in its queue"))
            let following = try Program.start(
                try Program.gaia, ["job", "logs", "k", "--follow"], environment: environment)
            defer { try? following.signal(SIGKILL) }
            #expect(try await following.awaitOutput(containing: "Waiting for it", within: testTimeout))
            try await web.fleet.enqueue([try Job(Work(), key: "k")])
            try await eventually("a line") { try await web.fleet.store.log(of: Ledger.identity("k")).count == 1 }
            let early = try await Program.run(
                try Program.gaia, ["job", "logs", "k", "--json"], environment: environment)
            #expect(try JSONValue(Array(early.output.utf8)).array?.count == 1)
            end.open()
            let run = (status: await following.exitStatus(within: testTimeout), output: following.capturedOutput)
            #expect(
                run.status == .exited(0) && run.output.contains("attempt 1 warning: the last line"), "\(run.output)")
            #expect(run.output.contains("\n    forged") && !(run.output + early.output).utf8.contains(0x1B))
        }
    }

    @Test("The log of a hidden type needs the grant that reads its payload")
    func hidden() async throws {
        let definition = Work.definition(Recorder()) { _, context in
            context.logger.info("a secret line")
            return ""
        }
        let settings = Self.patient.merging(["GAIA_PAGES_HIDDEN_TYPES": "test"]) { $1 }
        try await HTTPFleet.use(definitions: [definition], settings: settings) { web in
            try await web.fleet.enqueue([try Job(Work(), key: "k")])
            _ = try await web.fleet.mailbox.result(of: "k")
            func read(_ token: String) async throws -> HTTPAnswer {
                try await web.http.send("GET", web.url + "/v1/jobs/test/k/logs", authorization: "Bearer \(token)")
            }
            let viewer = try await web.addToken("viewer", "view")
            #expect(try await read(viewer).status == 403)
            #expect(try await read(web.addToken("other", "read:gaia")).status == 403)
            #expect(try await read(HTTPFleet.jwt("eve", "read:test")).status == 404)
            let answer = try await read(web.addToken("reader", "read:test")).json
            #expect(answer["lines"]?[0]?["text"]?.string == "a secret line" && answer["next"]?.int == 1)

            let browser = try await FormClient(http: web.http, site: web.url).signedIn(viewer)
            let page = try await browser.get("/job?id=test/k")
            #expect(page.status == 200 && !page.text.contains("secret line"))
            #expect(try await browser.get("/job.log?id=test/k").status == 403)
        }
    }

    @Test("An error message, which can quote a program's output, is hidden and erased with the log")
    func quotedOutput() async throws {
        let definition = Work.definition(Recorder()) { work, _ in
            if work.text == "fail" {
                throw JobFailure(.permanent, code: "exit", message: "status 3: http://quoted.example")
            }
            return ""
        }
        let settings = Self.patient.merging(["GAIA_PAGES_HIDDEN_TYPES": "test"]) { $1 }
        try await HTTPFleet.use(definitions: [definition], settings: settings) { web in
            let store = web.fleet.store
            try await web.fleet.enqueue([try Job(Work("fail"), key: "k")])
            _ = try await web.fleet.mailbox.result(of: "k")
            let cause = try #require(try await store.discardedGroups().first).name
            let viewer = try await FormClient(http: web.http, site: web.url).signedIn(web.addToken("viewer", "view"))
            for path in ["/", "/problems", "/failures", "/failure?group=\(cause)", "/jobs", "/job?id=test/k"] {
                let page = try await viewer.get(path)
                #expect(page.status == 200 && !page.text.contains("quoted"), "\(path)")
            }
            try await store.pool.script("select fixture.set_subject('mina')")
            _ = try await store.beginErasure(of: "mina", patience: testTimeout)
            _ = try await store.eraseJobs(of: "mina", patience: testTimeout)
            #expect(try await store.discardedGroups().isEmpty)
            let errors = try #require(try await web.fleet.job("k")).errors
            #expect(!errors.contains("quoted"))
        }
    }

    @Test("The lines of a killed worker stay, and the next attempt adds its own")
    func killed() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let job = JobIdentity(subsystem: "gaia", key: "k")
                _ = try await programs.serve("dispatcher", "dispatcher")
                let first = try await programs.serve("worker", "first")
                let payload = Array(#"{"lines": 2, "ms": 600000}"#.utf8)
                try await fleet.enqueue([Job(type: NoopParameters.type, key: "k", payload: payload)])
                try await eventually("two lines") { try await fleet.store.log(of: job).count == 2 }
                try first.signal(SIGKILL)
                _ = try await programs.serve("worker", "second")
                try await eventually("four lines") { try await fleet.store.log(of: job).count == 4 }
                let lines = try await fleet.store.log(of: job)
                #expect(lines.map(\.number) == [1, 2, 3, 4] && lines[1].token < lines[2].token)
            }
        }
    }

    @Test("A job succeeds although its log cannot be stored")
    func refused() async throws {
        try await TestFleet.use(definitions: [NoopParameters.definition]) { fleet in
            try await fleet.store.pool.script("alter table gaia.job_log add check (false)")
            try await fleet.enqueue([Job(type: NoopParameters.type, key: "k", payload: Array(#"{"lines":3}"#.utf8))])
            try await eventually("the job to end") { try await fleet.job("k")?.state == "succeeded" }
            #expect(try await fleet.job("k")?.attempt == 1)
        }
    }
}
