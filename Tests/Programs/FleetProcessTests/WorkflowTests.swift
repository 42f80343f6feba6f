import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing
import WebTestKit

/// Whole fleets. `DependencyTests` has the rules and the races.
@Suite("Workflows", .wholeProduct, .timeLimit(.minutes(30)))
struct WorkflowTests {
    private func request(_ jobs: [String], _ fleet: TestFleet) async throws {
        let body = Array(#"{"jobs": [\#(jobs.joined(separator: ","))]}"#.utf8)
        try await fleet.publish([
            AMQPMessage(exchange: FleetBroker.enqueueExchange, routingKey: "", properties: AMQPProperties(), body: body)
        ])
    }

    private func gaia(_ fleet: TestFleet, _ arguments: String...) async throws -> String {
        try await Program.run(try Program.gaia, arguments, environment: fleet.place.environment).output
    }

    @Test("Jobs from HTTP, AMQP and SQL wait for each other, and read the outputs of their upstream jobs")
    func entrances() async throws {
        let joining = Work.definition(Recorder()) { work, context in
            var texts: [String] = []
            try await context.forEachUpstream { texts.append(try $0.output(as: Done.self).text) }
            if context.key == "d" {
                #expect(try await context.upstream("test/b").state == .succeeded)
                await #expect(throws: WorkflowError.self) { try await context.upstream("test/a") }
            }
            return "\(work.text)(\(texts.joined(separator: " ")))"
        }
        try await HTTPFleet.use(definitions: [joining]) { web in
            let fleet = web.fleet
            let last = workJSON("d", "d", #", "after": ["test/b", {"job": "test/c"}]"#)
            #expect(try await web.post(last).status == 202)
            #expect(try await web.post(last).status == 200)
            #expect(try await web.post(workJSON("d", "d", #", "after": ["test/a"]"#)).isProblem(409, "does not wait"))
            #expect(try await web.post(workJSON("b", "b", #", "after": ["test/d"]"#)).isProblem(422, "cycle"))
            #expect(try await web.post(workJSON("b", "b", #", "after": ["a"]"#)).isProblem(422, "SUBSYSTEM/KEY"))
            #expect(
                try await web.post(workJSON("b", "b", #", "after": ["cart/1"]"#)).isProblem(422, "no subsystem 'cart'"))
            try await fleet.store.pool.script(
                #"select gaia.enqueue_after('["test/a"]', 'test.work.v1', '{"text": "c"}', 'c')"#)
            try await request([workJSON("a", "a"), workJSON("b", "b", #", "after": ["test/a"]"#)], fleet)
            #expect(try await fleet.mailbox.result(of: "d").output?["text"]?.string == "d(b(a()) c(a()))")
        }
    }

    @Test("A chain of ten jobs runs without a poll, after a plain message")
    func chain() async throws {
        let recorder = Recorder()
        try await TestFleet.use(definitions: [Work.definition(recorder)]) { fleet in
            try await fleet.addDispatcher { $0.poll = .seconds(3_600) }
            let links = (1...10).map {
                #"select gaia.enqueue_after('["test/\#($0 - 1)"]', 'test.work.v1', '{"text": ""}', '\#($0)');"#
            }
            try await fleet.store.pool.script(links.joined())
            try await fleet.enqueue(Work(""), key: "0")
            #expect(try await fleet.mailbox.result(of: "10").outcome == "succeeded")
            #expect(recorder.runs.map(\.context.key) == (0...10).map { "\($0)" })
        }
    }

    @Test("Handlers fan out on two levels, also in a second attempt, and the report runs once after all of them", .long)
    func fanOut() async throws {
        let recorder = Recorder()
        let splitting = Work.definition(recorder) { work, context in
            switch work.text {
            case "report":
                var leaves = 0
                try await context.forEachUpstream { if try $0.output(as: Done.self).text == "leaf" { leaves += 1 } }
                return "\(leaves)"
            case "root":
                let report = try Job(Work("report"), key: "report")
                try await context.enqueue([report], after: [Upstream("\(context.identity)")])
                let branches = try [5, 501].map { (size: Int) in
                    try Job(Work("branch", number: size), key: "branch-\(size)")
                }
                try await context.enqueue(branches, before: "test/report")
                if context.attempt == 1 { throw JobFailure(.transient, code: "once", message: "again") }
            case "branch":
                let leaves = try (0..<(work.number ?? 0)).map { try Job(Work("leaf"), key: "\(context.key)-\($0)") }
                try await context.enqueue(leaves, before: "test/report")
            default: break
            }
            return work.text
        }
        try await TestFleet.use(workers: 2, dispatchers: 1, definitions: [splitting]) { fleet in
            try await fleet.enqueue(Work("root"), key: "root")
            #expect(try await fleet.mailbox.result(of: "report").output?["text"]?.string == "506")
            #expect(recorder.runs.count == 2 + 2 + 506 + 1 && recorder.runs.last?.context.key == "report")
            #expect(try await fleet.job("branch-5-0")?.producer == "test/branch-5")
        }
    }

    @Test("A blocked job has an event; explain, tree and its page say why; dropping the upstream job cancels it", .long)
    func blocked() async throws {
        let deciding = Work.definition(Recorder()) { work, _ in
            if work.text == "fail" { throw JobFailure(.permanent, code: "broken", message: "it broke") }
            return work.text
        }
        try await HTTPFleet.use(definitions: [deciding], settings: ["GAIA_PAGES_TIMEOUT_MS": "120000"]) { web in
            let fleet = web.fleet
            let names = (0..<2_000).map { #""test/page-\#($0)""# }.joined(separator: ",")
            _ = try await web.post(workJSON("report", "a", #", "after": ["test/<bad>", \#(names)]"#))
            _ = try await web.post(workJSON("tidy", "a", #", "after": [{"job": "test/report", "always": true}]"#))
            let waiting = try await gaia(fleet, "job", "explain", "report")
            #expect(
                waiting.contains("It waits for 2,001 of 2,001 jobs") && !waiting.contains("9000-01-01"), "\(waiting)")

            try await fleet.enqueue(Work("fail"), key: "<bad>")
            let events = try await fleet.mailbox.wait(for: "the event") {
                $0.events.contains { $0.type == "gaia.job.blocked" }
            }
            #expect(events.events.first { $0.type == "gaia.job.blocked" }?.key == "report")
            #expect(try await gaia(fleet, "job", "explain", "report").contains("gaia job retry 'test/<bad>'"))
            let further = try await gaia(fleet, "job", "explain", "tidy")
            #expect(
                further.contains("It runs last, and test/page-"), "\(further)")
            let status = try await gaia(fleet, "status")
            #expect(status.contains("jobs that wait for other jobs: 2, 1 of them blocked"), "\(status)")
            #expect(status.contains("gaia job explain 'test/<bad>'"), "\(status)")
            #expect(try await gaia(fleet, "job", "show", "report", "--json").contains(#""wait": "blocked""#))
            let tree = try await gaia(fleet, "job", "tree", "tidy")
            #expect(
                tree.hasPrefix(
                    """
                    test/tidy
                      Runs after
                        ├ test/report  blocked  test.work.v1, always
                        │ ├ test/<bad>  discarded  test.work.v1
                        │ ├ 2,000 jobs  absent  for example:
                        │ │ ├ test/page-
                    """), "\(tree)")
            #expect(try await gaia(fleet, "job", "tree", "test/page-7").contains("│ ├ test/tidy  waiting"))
            let client = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            let page = String(decoding: try await client.get("/job?id=test/report").response.body, as: UTF8.self)
            for text in ["It is blocked", "2,000 jobs", "test/&lt;bad&gt;</bdi></a>", "Runs before"] {
                #expect(page.contains(text), "\(text)")
            }
            #expect(!page.contains("Run now"))
            for (state, keys) in ["blocked": ["report"], "scheduled": ["report", "tidy"]] {
                let list = String(decoding: try await client.get("/jobs?state=\(state)").response.body, as: UTF8.self)
                #expect(["report", "tidy"].filter { list.contains($0) } == keys, "\(list)")
            }

            #expect(try await gaia(fleet, "dead", "drop", "test/<bad>").contains("and cancel 1 job downstream"))
            _ = try await gaia(fleet, "dead", "drop", "test/<bad>", "--yes")
            #expect(try await fleet.mailbox.result(of: "report").outcome == "cancelled")
            // The pages could still arrive, and the clean-up job runs last.
            try await eventually("the dependencies of the report to be closed") {
                let open = "select from gaia.dependency where key = 'report' and state <> 'closed'"
                return try await fleet.store.pool.execute(PostgresStatement(name: "open", sql: open)).isEmpty
            }
            #expect(try await fleet.job("tidy")?.wait == "waiting")
            try await fleet.store.pool.script("select fixture.set_time('dependency added', now() - interval '8 days')")
            #expect(try await fleet.mailbox.result(of: "tidy").outcome == "succeeded")
        }
    }

    @Test(
        "The last job of a batch runs although a message was dead-lettered, and a job that needs that one is blocked",
        .long)
    func deadLettered() async throws {
        let counting = Work.definition(Recorder()) { _, context in
            var states: [String] = []
            try await context.forEachUpstream { states.append($0.state?.rawValue ?? "") }
            return states.joined(separator: " ")
        }
        try await TestFleet.use(dispatchers: 1, definitions: [counting]) { fleet in
            // As messages. In the request they would be written to the ledger, and discarded there.
            try await fleet.enqueue(
                ["corrected", "dropped"].map { Job(type: Work.type, key: $0, payload: Array(#"{"text": 1}"#.utf8)) })
            let all = ["corrected", "dropped", "good"].map { #"{"job": "test/\#($0)", "always": true}"# }.joined(
                separator: ",")
            try await request(
                [
                    workJSON("good", "a"), workJSON("last", "a", #", "after": [\#(all)]"#),
                    workJSON("x", "a", #", "after": ["test/corrected"]"#),
                    workJSON("y", "a", #", "after": ["test/dropped"]"#),
                ], fleet)
            #expect(
                try await fleet.mailbox.result(of: "last").output?["text"]?.string == "discarded discarded succeeded")
            try await eventually("both messages in gaia.dead") {
                try await fleet.place.ready(in: FleetBroker.deadQueue) == 2
            }
            #expect(try await gaia(fleet, "job", "explain", "x").contains("test/corrected was dead-lettered"))

            try await fleet.enqueue(Work("a"), key: "corrected")
            #expect(try await fleet.mailbox.result(of: "x").outcome == "succeeded")
            #expect(try await gaia(fleet, "dead", "drop", "test/dropped", "--yes").contains("cancels 1 job downstream"))
            #expect(try await fleet.mailbox.result(of: "y").outcome == "cancelled")
        }
    }

    @Test("If 'gaia dead retry' is killed when it notes the retry, the message has been published", .long)
    func killedRetry() async throws {
        try await TestFleet.use(definitions: [Work.definition(Recorder())]) { fleet in
            try await fleet.enqueue([Job(type: Work.type, key: "bad", payload: Array(#"{"text": 1}"#.utf8))])
            try await eventually("a dead letter") { try await fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
            try await fleet.stopFirstWorker()
            try await kill(at: "delete on gaia.dead_letter for each row", commits: true, fleet.store.pool) {
                try Program.start(Program.gaia, ["dead", "retry", "test/bad"], environment: fleet.place.environment)
            }
            try await eventually("the copy") { try await fleet.place.ready(in: FleetBroker.jobsQueue("test")) == 1 }
            try await eventually("the original") { try await fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
        }
    }

    /// Makes the process that `start` returns wait at a trigger, and kills it there.
    ///
    /// - Parameter commits: whether the statement that it has sent still commits.
    private func kill(
        at step: String, commits: Bool, _ pool: PostgresPool, after start: () async throws -> ChildProcess
    ) async throws {
        let waiting = "from pg_stat_activity where datname = current_database() and wait_event = 'advisory'"
        func waiters() async throws -> Int {
            try await pool.execute(PostgresStatement(name: "waiters", sql: "select \(waiting)")).count
        }
        try await pool.script(
            """
            create or replace function stop() returns trigger language plpgsql
            as 'begin perform pg_advisory_xact_lock(28); return null; end';
            create constraint trigger stop after \(step) execute function stop()
            """)
        try await pool.withTransaction { session in
            try await session.script("select pg_advisory_xact_lock(28)")
            let process = try await start()
            try await eventually("the trigger after \(step)") { try await waiters() > 0 }
            try process.signal(SIGKILL)
            #expect(await process.exitStatus(within: testTimeout) == .signalled(SIGKILL))
            if !commits { try await pool.script("select pg_terminate_backend(pid, 30000) \(waiting)") }
        }
        try await pool.script(
            "drop trigger stop on \(step.split(separator: " ").first { $0.hasPrefix("gaia.") } ?? "")")
    }

    @Test(
        "Wherever the leader is killed, each downstream job runs once, after its upstream jobs", .long,
        arguments: [false, true])
    func killedLeader(commits: Bool) async throws {
        // Each write of the leader on the way of a job "…-next", and what its upstream job does to cause that write.
        let steps: [(write: String, upstream: String)] = [
            ("update on gaia.dependency for each row when (new.state = 'met' and new.key like '%next')", "succeed"),
            (
                "update on gaia.job for each row when (old.waits_for = 'jobs' and new.key like '%next')",
                "succeed"
            ),
            ("insert on gaia.scheduled_job for each row when (new.key like '%next')", "succeed"),
            ("insert on gaia.scheduled_job initially deferred for each row when (new.key like '%next')", "succeed"),
            ("delete on gaia.scheduled_job for each row when (old.key like '%next')", "succeed"),
            ("insert on gaia.outbox for each row", "fail"), ("delete on gaia.outbox for each row", "fail"),
            ("update on gaia.job for each row when (new.state = 'cancelled' and new.key like '%next')", "cancel"),
        ]
        let recorder = Recorder()
        let deciding = Work.definition(recorder) { work, context in
            if work.text == "fail", context.token == 1 { throw JobFailure(.permanent, code: "once", message: "once") }
            return work.text
        }
        try await TestFleet.use(definitions: [deciding]) { fleet in
            let pool = fleet.store.pool
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                var leader = try await programs.serve("dispatcher", "leader")
                for (index, step) in steps.enumerated() {
                    let (first, next, last) = ("\(index)-first", "\(index)-next", "\(index)-last")
                    let identity = JobIdentity(subsystem: "test", key: first)
                    // Without `always`, a job is blocked by a failure and cancelled by a cancellation. With it, the last job would
                    // not wait for the retry.
                    let always = step.upstream != "fail"
                    try await pool.script(
                        """
                        select gaia.enqueue_after('["test/\(first)"]', 'test.work.v1', '{"text": ""}', '\(next)');
                        select gaia.enqueue_after(
                            '[{"job": "test/\(next)", "always": \(always)}]', 'test.work.v1', '{"text": ""}', '\(last)');
                        """)
                    try await kill(at: step.write, commits: commits, pool) {
                        if step.upstream == "cancel" { _ = try await fleet.store.cancel(identity, reason: "no") }
                        try await fleet.enqueue(Work(step.upstream), key: first)
                        return leader
                    }
                    leader = try await programs.serve("dispatcher", "leader-\(index)")
                    if step.upstream == "fail" {
                        try await fleet.mailbox.wait(for: "the event of \(next)") {
                            $0.events.contains { $0.type == "gaia.job.blocked" && $0.key == next }
                        }
                        _ = try await fleet.store.retry(identity)
                    }
                    #expect(try await fleet.mailbox.result(of: last).outcome == "succeeded")
                    try await eventually("the leader to finish") {
                        let left = "select from gaia.scheduled_job union all select from gaia.outbox"
                        return try await pool.execute(PostgresStatement(name: "left", sql: left)).isEmpty
                    }
                }
            }
            try await eventually("an empty queue") {
                try await fleet.place.ready(in: FleetBroker.jobsQueue("test")) == 0
            }
            try await fleet.stopFirstWorker()
            let expected = steps.enumerated().flatMap { index, step in
                let runs = ["succeed": ["first", "next"], "fail": ["first", "first", "next"]][step.upstream] ?? []
                return (runs + ["last"]).map { "\(index)-\($0)" }
            }
            #expect(recorder.runs.map(\.context.key) == expected)
            let events = fleet.mailbox.now.events.filter { $0.type == "gaia.job.blocked" }
            #expect(Set(events.map(\.id)).count == 2)
        }
    }
}
