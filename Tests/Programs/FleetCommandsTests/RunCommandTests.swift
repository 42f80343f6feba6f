import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("Runs in commands, over HTTP and on pages", .wholeProduct, .timeLimit(.minutes(30)))
struct RunCommandTests {
    private let recorder = Recorder()

    /// Runs `gaia run …`.
    @discardableResult
    private func run(_ environment: [String: String], _ arguments: String..., status: Int32 = 0) async throws -> String
    {
        let run = try await Program.run(try Program.gaia, ["run"] + arguments, environment: environment)
        #expect(run.status == .exited(status), "\(arguments): \(run.output)")
        return run.output
    }

    private func wait(_ fleet: TestFleet, _ name: String, toBe state: RunSummary.State) async throws {
        try await eventually("\(name) to be \(state)") {
            try await fleet.store.run(named: name)?.summary.state == state
        }
    }

    private func add(_ key: String, _ text: String, to name: String, after: [Upstream] = [], _ fleet: TestFleet)
        async throws
    {
        var job = try Job(Work(text), key: key)
        job.run = name
        _ = try await fleet.store.schedule([
            JobDocument(job: job, payload: try RawJSON(job.payload).text, delay: .zero, after: after)
        ])
    }

    private func failing(until isFixed: ObservedValue<Bool> = ObservedValue(false)) -> JobDefinition {
        Work.definition(recorder) { work, _ in
            guard work.text == "fail", !isFixed.value else { return work.text }
            throw JobFailure(.permanent, code: "broken", message: "a secret <script> broke")
        }
    }

    @Test("A nightly pipeline of 42 jobs is listed, shown, cancelled with one command, and retried", .long)
    func nightly() async throws {
        let gate = Gate()
        let pipeline = Work.definition(recorder) { [recorder] work, context in
            switch work.text {
            case "plan":
                try await context.enqueue([Job(Work("report"), key: "report")], after: [Upstream(context.identity)])
                try await context.enqueue(
                    [Job(Work("tidy"), key: "tidy")], after: [Upstream("test/report", always: true)])
                try await context.enqueue(
                    (1...39).map { try Job(Work("part"), key: "part-\($0)") }, before: "test/report")
            case "part": try await gate.pass()
            case "tidy": #expect(recorder.runs.filter { $0.end == nil }.map(\.context.key) == ["tidy"])
            default: break
            }
            return work.text
        }
        try await TestFleet.use(dispatchers: 1, definitions: [pipeline]) { fleet in
            let local = fleet.place.environment
            #expect(try await run(local, "list").contains("no runs found"))
            try await fleet.store.put(
                CronSchedule(
                    name: "nightly", expression: CronExpression("@yearly"), type: Work.type,
                    payload: #"{"text":"plan"}"#))
            try await fleet.store.pool.script("select fixture.set_time('next tick', date_trunc('year', now(), 'UTC'))")
            let runs = try await recorder.wait(for: "a part") { $0.contains { $0.work.text == "part" } }
            let name = runs[0].context.key
            try await eventually("the plan to end") { try await fleet.job(name)?.state == "succeeded" }

            let list = try await run(local, "list", "--prefix", "cron/nightly/")
            #expect(list.contains(name) && list.contains("running") && list.contains("1 of 42 jobs ended"), "\(list)")
            let shown = try await run(local, "show", name)
            #expect(shown.contains("├ test/\(name)  succeeded") && shown.contains("test/report  waiting"), "\(shown)")
            #expect(shown.contains("test/tidy  waiting  test.work.v1, clean-up"), "\(shown)")
            #expect(try await run(local, "retry", name, status: 65).contains("no job that can be retried"))

            #expect(try await run(local, "cancel", name, "--reason", "wrong day").contains("Left 1 job to clean up"))
            try await wait(fleet, name, toBe: .cancelled)
            #expect(recorder.runs(of: "tidy").count == 1 && recorder.runs.last?.context.key == "tidy")
            #expect(recorder.runs(of: "report").isEmpty)
            let cancelled = try await run(local, "show", name)
            #expect(cancelled.contains("2 succeeded, 40 cancelled") && cancelled.contains("wrong day"), "\(cancelled)")

            gate.open()
            #expect(try await run(local, "retry", name).contains("no longer cancelled"))
            try await wait(fleet, name, toBe: .succeeded)
            let json = try RawJSON(await run(local, "show", name, "--json"))
            #expect(json["run"]?["counts"]?["succeeded"]?.text == "42" && json["failures"]?.elements?.isEmpty == true)
            #expect(recorder.runs(of: name).count == 1 && recorder.runs(of: "report").count == 1)
            let actions = try await fleet.store.actions(on: name, atMost: 10).reversed()
            #expect(
                actions.map(\.verb) == ["cancel run", "retry run"])
        }
    }

    @Test("Wrong names get an exit status, and a run can be cancelled before the ledger has a job of it")
    func wrongInput() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let local = fleet.place.environment
            for verb in ["show", "retry"] {
                #expect(try await run(local, verb, "none", status: 66).contains("gaia run list"))
            }
            for verb in ["show", "cancel", "retry"] {
                #expect(try await run(local, verb, "a\nb", status: 64).contains("printable text"))
            }
            #expect(try await run(local, "cancel", "early", "--all").contains("has no job of this run"))
            #expect(try await run(local, "show", "early").contains("with its clean-up"))
            #expect(try await run(local, "retry", "early").contains("no longer cancelled"))
            try await run(local, "show", "early", status: 66)
        }
    }

    @Test("Only grants for all jobs reach a run, also for a token that has a job in it; any name works over HTTP")
    func grants() async throws {
        let (name, path) = ("it's/a run?%é", "/v1/runs/it%27s%2Fa%20run%3F%25%C3%A9")
        try await HTTPFleet.use(definitions: [failing()], settings: ["GAIA_PAGES_HIDDEN_TYPES": "test"]) { web in
            func send(_ token: String, _ path: String, _ body: String? = nil) async throws -> HTTPAnswer {
                try await web.http.send(
                    body == nil ? "GET" : "POST", web.url + path, body: body, authorization: "Bearer \(token)")
            }
            try await add("bad", "fail", to: name, web.fleet)
            try await wait(web.fleet, name, toBe: .failed)
            let producer = try await web.addToken("shop", "enqueue:test", "read:test", "cancel:test", "run:*")
            let own = workJSON("own", "a", #", "run": "\#(name)", "delay_ms": 86400000"#)
            #expect(try await send(producer, "/v1/jobs", own).status == 202)
            let user = HTTPFleet.jwt("mina", "enqueue:*", "read:*", "cancel:*")
            for token in [producer, user] {
                for (path, body) in [("/v1/runs", nil), (path, nil), (path + "/cancel", "{}"), (path + "/retry", "{}")]
                {
                    #expect(try await send(token, path, body).isProblem(403), "\(path)")
                }
            }
            let viewer = try await web.addToken("bo", "view")
            let hidden = try await send(viewer, path)
            #expect(hidden.text.contains("broken") && !hidden.text.contains("secret"), "\(hidden)")
            #expect(try await send(viewer, path + "/cancel", "{}").status == 403)
            #expect(try await send(viewer, "/v1/runs?after=nonsense").isProblem(400, "'next'"))
            #expect(try await send(viewer, "/v1/runs/cron/nightly/1").isProblem(404, "%2F"))
            #expect(try await web.fleet.store.run(named: name)?.summary.cancellation == nil)

            let local = web.fleet.place.environment
            let remote = ["GAIA_URL": web.url, "GAIA_TOKEN": HTTPFleet.token]
            try await eventually("the producer's job") { try await web.fleet.job("own") != nil }
            let shown = try await run(remote, "show", name)
            #expect(shown.contains("secret") && shown.contains(#"gaia run retry 'it'\''s/a run?%é'"#), "\(shown)")
            #expect(try await run(local, "show", name) == shown)
            #expect(try await run(local, "list", "--json") == run(remote, "list", "--json"))

            let canceller = try await web.addToken("ada", "cancel:*")
            #expect(try await send(canceller, path + "/cancel", #"{"al": true}"#).status == 422)
            #expect(try await send(canceller, path + "/cancel", #"{"all": true}"#).status == 200)
            try await eventually("the job to end") { try await web.fleet.job("own")?.state == "cancelled" }
            #expect(try await send(canceller, path + "/retry", "{}").isProblem(403, "operate"))
            #expect(try await run(remote, "retry", name).contains("Retried 2 jobs"))
            #expect(try await web.fleet.store.actions(on: name, atMost: 10).last?.actor == "ada (API)")
        }
    }

    @Test("An operator finds a run in Chromium, sees its failure, cancels it and retries it", .long)
    func pages() async throws {
        let (isFixed, name) = (ObservedValue(false), "cron/nightly/<img src=x>&\u{202E}")
        let settings = ["GAIA_PAGES_TIMEOUT_MS": "120000"]
        try await HTTPFleet.use(definitions: [failing(until: isFixed)], settings: settings) { web in
            let fleet = web.fleet
            try await fleet.store.put(
                CronSchedule(name: "nightly", expression: CronExpression("@yearly"), type: Work.type, payload: "{}"))
            for number in 1...8 { try await add("part-\(number)", number == 3 ? "fail" : "a", to: name, fleet) }
            try await add("report", "a", to: name, after: (1...8).map { Upstream("test/part-\($0)") }, fleet)
            try await wait(fleet, name, toBe: .failed)
            try await Visitor.use(web.url) { visitor in
                func follow(_ start: String, showing text: String) async throws {
                    let link = try await visitor.value("$('main [href^=\"\(start)\"]').getAttribute('href')")
                    try await visitor.open(link, showing: text)
                }
                try await visitor.open("/schedules?name=nightly", showing: "Run now")
                try await follow("/runs?", showing: "8 of 9 jobs ended")
                try await follow("/run?", showing: "a secret <script> broke")
                try await visitor.sees("discarded", in: ".graph")
                let counts = """
                    ['.graph a', '.graph path', '.spans tbody tr', '.spans .failed', '.spans .longest']
                        .map((part) => document.querySelectorAll(part).length).join()
                    """
                #expect(try await visitor.value("(\(counts))") == "9,8,9,1,1")
                let bar = "[...document.querySelectorAll('.bar rect')].map((part) => part.getAttribute('width'))"
                #expect(try await visitor.value(bar) == "7,1,1")
                try await visitor.act("Cancel run", "Jobs that arrive later")
                try await wait(fleet, name, toBe: .cancelled)
                isFixed.update { $0 = true }
                try await visitor.act("Retry", "Retried 2 jobs")
                try await visitor.sees("9 succeeded")
                try await follow("/jobs?", showing: "part-8")
                try await visitor.resize(width: 900)
                let lines = """
                    Object.assign($('#jobs td small bdi'), {textContent: 'session.task_with_a_very_long_name.v1'})
                        .getClientRects().length
                    """
                #expect(try await visitor.value(lines) == "1")
                try await visitor.open("/run?name=none", showing: "has no run")
                isFixed.update { $0 = false }
                try await add("cause", "fail", to: "first", fleet)
                try await add("late", "a", to: "second", after: [Upstream("test/cause")], fleet)
                try await wait(fleet, "second", toBe: .failed)
                try await visitor.open("/run?name=second", showing: "late is blocked")
            }
        }
    }
}
