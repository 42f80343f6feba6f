import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

extension PullTestWorker {
    @discardableResult
    func step(_ action: String, _ name: String, _ job: JSONValue, _ more: String = "") async throws
        -> HTTPAnswer
    {
        try await ask("step", job, #", "action": "\#(action)", "name": "\#(name)""# + more)
    }

    /// - Returns: the job's new state, or the code of the error.
    func end(_ verb: String, _ job: JSONValue, _ more: String = "") async throws -> String {
        let answer = try await insist { try await send(verb, job: job, more) }
        return answer.json["jobs"]?[0]?["state"]?.string ?? answer.word
    }
}

extension HTTPAnswer {
    /// The state of a step, or the code of the error.
    var state: String { json["state"]?.string ?? word }
}

extension PullFleet {
    func signal(_ name: String, to key: String, _ payload: String = "null") async throws {
        let job = JobIdentity(subsystem: "demo", key: key)
        _ = try await store.signal(SignalMessage(name, to: job, payload: RawJSON(payload)))
    }

    /// A worker with the job `demo/k`.
    func working() async throws -> (PullTestWorker, JSONValue) {
        let worker = try await register("w", #", "slots": 5"#)
        try await enqueue("k")
        return (worker, try await worker.claim())
    }
}

@Suite("Steps of pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullStepTests {
    @Test("A result that is committed while its attempt ends keeps the job from becoming indeterminate")
    func lateRecord() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            try await worker.step("start", "charge", job)
            let isRecorded = Gate()
            async let state: String = {
                try await isRecorded.pass()
                return try await worker.end("release", job)
            }()
            try await pull.store.pool.withTransaction { late in
                try await late.script("select gaia.record_step('demo/k', token, 'charge') from gaia.job")
                isRecorded.open()
                let waits = PostgresStatement(
                    name: "test-completion-waits",
                    sql: """
                        select 1 from pg_stat_activity
                        where datname = current_database() and wait_event_type = 'Lock' and query like '%for no key update%'
                        """)
                try await eventually("the completion to wait") { try await !pull.store.pool.execute(waits).isEmpty }
            }
            #expect(try await state == "queued")
        }
    }

    @Test("The example charges once, waits for its signal, sleeps, and returns the output of its child", .long)
    func example() async throws {
        try await PullFleet.use { pull in
            async let run = Program.run(
                "\(Program.root)/docs/examples/pull_steps.py", [],
                environment: ["GAIA_URL": pull.web.url, "GAIA_TOKEN": pull.secret])
            let payload = Array(#"{"cents": 7, "cool_off_ms": 200}"#.utf8)
            try await pull.fleet.enqueue([
                Job(type: "demo.order.v1", key: "o", payload: payload, replyTo: pull.fleet.mailbox.replyQueue)
            ])
            try await eventually("the wait for the signal") { try await pull.web.count("step") == 2 }
            try await pull.signal("approved", to: "o", #""ada""#)
            #expect(try await pull.fleet.mailbox.result(of: "o").outcome == "succeeded")
            let job = try await pull.web.get("/v1/jobs/demo/o").json
            let parcel = job["output"]?["shipped"]
            #expect(parcel?["payment"]?["cents"]?.int == 7 && parcel?["approval"]?.string == "ada", "\(job)")
            let record = try #require(try await pull.fleet.job("o"))
            #expect(record.attempt == 1 && record.errors == "[]")
            for session in try await pull.store.sessions() { try await pull.gaia("session", "drain", session.name) }
            let ended = try await run
            #expect(ended.status.isSuccess, "\(ended.output)")
            #expect(ended.output.ranges(of: "charging demo/o/charge").count == 1)
        }
    }

    @Test("A repeat of a request is harmless, and later claims have the finished steps")
    func recorded() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(job["steps"] == .object([:]))
            for _ in 1...2 {
                let answer = try await worker.step("record", "a", job, #", "output": {"n": 1}, "took_ms": 3"#)
                #expect(answer.state == "succeeded")
            }
            for action in ["start", "start", "forget", "forget"] {
                #expect(try await worker.step(action, "b", job).state == (action == "start" ? "started" : "forgotten"))
            }
            #expect(try await worker.step("signal", "late", job, #", "within_ms": 0"#).state == "timed-out")
            #expect(try await worker.end("release", job) == "queued")
            #expect(try await worker.step("record", "c", job).state == "stale_token")
            let again = try await worker.claim()
            #expect(again["steps"]?.members?.keys.sorted() == ["a", "late"])
            #expect(again["steps"]?["a"]?["output"]?["n"]?.int == 1)
            #expect(again["steps"]?["late"]?["error"]?["code"]?.string == "signal.timed-out")
            #expect(try await worker.step("record", "a", again, #", "output": 2"#).json["output"]?["n"]?.int == 1)
        }
    }

    @Test("A worker that continues its jobs gets their steps, but no job whose at-most-once step has begun")
    func continuing() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            func jobs() async throws -> [JSONValue]? {
                try await pull.post("", #"{"name": "w", "host": "here", "continues": true}"#).json["jobs"]?.array
            }
            try await worker.step("record", "a", job, #", "output": 1"#)
            #expect(try await jobs()?.first?["steps"]?["a"]?["output"]?.int == 1)
            try await worker.step("start", "b", job)
            #expect(try await jobs() == [])
            #expect(try await worker.end("release", job) == "indeterminate")
        }
    }

    @Test("A step can return what a job can", .long)
    func largeResults() async throws {
        try await PullFleet.use(settings: ["GAIA_LIMITS_OUTPUT_BYTES": "3000000"]) { pull in
            let (worker, job) = try await pull.working()
            let text = String(repeating: "x", count: 2_999_998)
            for name in ["a", "b"] {
                let state = try await worker.step("record", name, job, #", "output": "\#(text)""#).state
                #expect(state == "succeeded")
            }
            let large = try await worker.step("record", "c", job, #", "output": "x\#(text)""#)
            #expect(large.state == "unstorable" && large.text.contains("limits.output_bytes"))
            let again = try await pull.post("", #"{"name": "w", "host": "here", "continues": true}"#)
            #expect(again.json["jobs"]?.array?.count == 0, "a registration leaves out jobs with large steps")
        }
    }

    @Test("Bad input gets an error that names the step, and writes nothing", .long)
    func badInput() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            try await worker.step("record", "first", job, #", "output": 1"#)
            func child(_ more: String) -> String { #", "job": {"type": "demo.greet.v1", \#(more)}"# }
            let cases: [(action: String, name: String, more: String, code: String)] = [
                ("record", "first", #", "output": 2"#, "step.repeated"),
                ("sleep", "first", #", "for_ms": 1"#, "step.invalid"), ("record", "a/b", "", "step.invalid"),
                ("sleep", "far", #", "until": "2999-01-01T00:00:00Z""#, "step.invalid"),
                ("call", "twin", child(#""payload": {}"#), "step.invalid"),
                ("call", "itself", child(#""key": "k", "payload": {}"#), "step.invalid"),
                ("call", "later", child(#""payload": 1, "delay_ms": 5"#), "step.invalid"),
            ]
            for (action, name, more, code) in cases {
                let answer = try await worker.step(action, name, job, more)
                #expect(answer.word == code && answer.isProblem(422, "'\(name)'"), "\(answer)")
            }
            for (action, more) in [("jump", ""), ("sleep", ""), ("start", #", "output": 1"#)] {
                #expect(try await worker.step(action, "s", job, more).word == "invalid")
            }
            #expect(try await worker.end("suspend", job) == "invalid")
            #expect(try await pull.web.count("step") == 1)
            #expect(try await worker.end("complete", job) == "succeeded")
        }
    }

    @Test("Only the worker of a claim writes its steps, and a call reaches no other result")
    func grants() async throws {
        try await PullFleet.use { admin in
            let secret = try await admin.web.addToken("narrow", "work:demo", "enqueue:gaia")
            let pull = PullFleet(web: admin.web, secret: secret)
            let (worker, job) = try await pull.working()
            #expect(try await pull.register("other").step("record", "a", job).word == "stale_token")
            let thief = try await admin.post(
                "/\(worker.id)/step", #"{"epoch": 1, "id": "demo/k", "token": 1, "action": "record", "name": "a"}"#)
            #expect(thief.word == "unknown_worker")
            for (child, word) in [
                (#""type": "test.work.v1""#, "missing_grant"), (#""type": "gaia.noop.v1""#, "missing_grant"),
                (#""type": "demo.c.v1", "key": "secret""#, "missing_grant"), (#""type": "demo.c.v1""#, "waiting"),
            ] {
                #expect(try await worker.step("call", "c", job, #", "job": {\#(child), "payload": {}}"#).state == word)
            }
            try await worker.send("leave")
            #expect(try await worker.step("record", "a", job).word == "stale_epoch")
        }
    }

    @Test("The names of a child can continue the reserved names of its parent, and no others")
    func reservedNames() async throws {
        try await PullFleet.use { pull in
            let (key, run) = ("u-\(String(repeating: "0", count: 32))-k", "cron/nightly/run-1")
            let worker = try await pull.register("w")
            try await pull.enqueue(key) { $0.run = run }
            let job = try await worker.claim()
            let cases: [(name: String, word: String)] = [
                ("\(key)/1", "200"), ("\(key)-1", "200"), ("\(run)/report", "200"), ("call/demo/\(key)/1", "200"),
                ("\(key)2", "reserved_key"), ("\(run)0", "reserved_key"), ("call/demo/other/1", "reserved_key"),
            ]
            for (name, word) in cases {
                let child = #"{"type": "demo.c.v1", "key": "\#(name)", "run": "\#(run)", "payload": {}}"#
                #expect(try await worker.ask("enqueue", job, #", "jobs": [\#(child)]"#).word == word, "\(name)")
            }
            let child = #", "job": {"type": "demo.c.v1", "run": "\#(run)", "payload": {}}"#
            #expect(try await worker.step("call", "c", job, child).json["job"]?.string == "demo/call/demo/\(key)/c")
        }
    }

    @Test("Steps and logs count against their worker until the job ends", arguments: [true, false])
    func bounded(isStep: Bool) async throws {
        try await PullFleet.use(settings: ["GAIA_HTTP_UNFINISHED_JOBS": "2"]) { pull in
            let (worker, job) = try await pull.working()
            let line = #""\#(String(repeating: "x", count: 2_000))""#
            let lines = "[\(Array(repeating: line, count: 30).joined(separator: ","))]"
            if isStep {
                #expect(try await worker.step("record", "a", job, #", "output": \#(lines)"#).state == "succeeded")
            } else {
                #expect(try await worker.send("progress", job: job, #", "log": \#(lines)"#).status == 200)
            }
            try await eventually("the count") { try await pull.web.count("unfinished_job") == 1 }
            #expect(try await worker.step("record", "b", job).word == "too_many_unfinished")
            let ended = try await worker.send("complete", job: job, #", "log": ["last"]"#)
            #expect(ended.text.contains("succeeded") && ended.text.contains("log_failed"), "\(ended)")
            try await pull.enqueue("next")
            let next = try await worker.claim()
            try await eventually("room for a step") { try await worker.step("record", "a", next).status == 200 }
        }
    }

    @Test("A call gives the failure of its child", .long)
    func failedCall() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            let call = try await worker.step("call", "c", job, #", "job": {"type": "demo.c.v1", "payload": {}}"#)
            #expect(call.state == "waiting" && call.json["next"]?.string?.contains("suspend") == true)
            #expect(try await worker.end("suspend", job) == "scheduled")
            let child = try await worker.claim()
            #expect(child["id"] == call.json["job"])
            try await worker.send("fail", job: child, #", "kind": "permanent", "code": "broken", "message": "m""#)
            let error = try await worker.claim()["steps"]?["c"]?["error"]
            #expect(error?["code"]?.string == "call.failed" && error?["cause"]?["code"]?.string == "broken")
        }
    }

    @Test(
        "An attempt that was told to wait cannot complete its job, and a repeat gets the same answer", .long,
        arguments: [("suspend", ""), ("complete", "")])
    func openWait(verb: String, more: String) async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(try await worker.step("signal", "s", job, #", "signal": "go""#).state == "waiting")
            #expect(try await worker.end(verb, job, more) == "scheduled")
            try await pull.signal("go", to: "k", "5")
            let again = try await worker.claim()
            #expect(again["attempt"]?.int == 1 && again["steps"]?["s"]?["output"]?.int == 5)
            #expect(try await worker.end(verb, job, more) == "scheduled")
            #expect(try await worker.end("complete", again) == "succeeded")
        }
    }

    @Test("A failure or a release beside a wait does not suspend the job", .long)
    func failureBesideWait() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(try await worker.step("signal", "go", job).state == "waiting")
            #expect(try await worker.end("release", job) == "queued")
            let again = try await worker.claim()
            #expect(try await worker.step("signal", "go", again).state == "waiting")
            #expect(try await worker.end("fail", again, #", "message": "no mail was sent""#) == "retrying")
        }
    }

    @Test("A worker that asks again after its wait is over can complete the job", .long)
    func askingAgain() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(try await worker.step("signal", "go", job).state == "waiting")
            try await pull.signal("go", to: "k")
            try await eventually("the leader to follow the signal") { try await pull.web.count("wake") == 0 }
            #expect(try await worker.step("signal", "go", job).state == "succeeded")
            #expect(try await worker.end("complete", job) == "succeeded")
        }
    }

    @Test(
        "A late copy of a wait keeps its job neither from being suspended nor from being woken", .long,
        arguments: ["signal", "sleep"], [false, true])
    func lateWait(action: String, hasOtherWait: Bool) async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            let members = action == "sleep" ? #", "for_ms": 86400000"# : ""
            #expect(try await worker.step(action, "go", job, members).state == "waiting")
            if hasOtherWait { try await worker.step("signal", "never", job) }
            // The leader ends the signal's wait, and the copy itself ends the sleep.
            try await pull.store.pool.script(
                "select fixture.expire('step wait', array(select name from gaia.step where kind = 'sleep'))")
            if action == "signal" { try await pull.signal("go", to: "k") }
            try await eventually("the leader to follow the signal") { try await pull.web.count("wake") == 0 }
            #expect(try await worker.step(action, "go", job, members).state == "succeeded")
            try #require(try await worker.end("suspend", job) == "scheduled")
            #expect(try await worker.claim()["steps"]?["go"]?["state"]?.string == "succeeded")
        }
    }

    @Test("A wait that the worker knows to be over does not end a snooze", .long)
    func snoozeAfterWait() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(try await worker.step("signal", "go", job).state == "waiting")
            try await pull.signal("go", to: "k")
            #expect(try await worker.step("signal", "go", job).state == "succeeded")
            #expect(try await worker.end("snooze", job, #", "for_ms": 86400000"#) == "scheduled")
            try await pull.signal("other", to: "k")
            try await eventually("the leader to follow the signal") { try await pull.web.count("wake") == 0 }
            #expect(try await pull.web.count("job where not_before > now()") == 1)
        }
    }

    @Test("A late copy of 'forget' leaves the intent of a step that has started again")
    func lateForget() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            for (action, use) in [("start", 1), ("forget", 1), ("start", 1), ("start", 2), ("start", 1), ("forget", 1)]
            {
                #expect(try await worker.step(action, "charge", job, #", "use": \#(use)"#).status == 200)
            }
            #expect(try await worker.end("release", job) == "indeterminate")
        }
    }

    @Test("A late registration or leave does not take the jobs of a live worker", .long)
    func lateRegistration() async throws {
        try await PullFleet.use { pull in
            let old = try await pull.register("w", #", "instance": "old""#)
            let new = try await pull.register("w", #", "instance": "new""#)
            try await pull.enqueue("k")
            let job = try await new.claim()
            let copy = try await pull.register("w", #", "instance": "new""#)
            #expect((copy.id, copy.epoch) == (new.id, new.epoch))
            try await old.send("leave")
            let again = #"{"name": "w", "host": "here", "instance": "old", "previous": \#(old.id)}"#
            #expect(try await pull.post("", again).word == "name_in_use")
            #expect(try await new.end("complete", job) == "succeeded")
        }
    }

    @Test("A job that waits keeps its group waiting", .long)
    func group() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            for key in ["first", "second"] {
                _ = try await pull.web.post(#"{"type": "demo.a.v1", "key": "\#(key)", "payload": {}, "group": "g"}"#)
            }
            let first = try await worker.claim()
            try await worker.step("signal", "go", first)
            #expect(try await worker.end("suspend", first) == "scheduled")
            #expect(try await worker.send("claim", #", "request": "none""#).json["jobs"] == .array([]))
            try await pull.signal("go", to: "first")
            for key in ["first", "second"] {
                let job = try await worker.claim()
                #expect(job["key"]?.string == key)
                try await worker.send("complete", job: job)
            }
        }
    }

    @Test("A step extends its claim, and a claim that expires in an at-most-once step is indeterminate")
    func expiry() async throws {
        try await PullLedger.with { pull in
            try await pull.store.serveByPull(Ledger.subsystem)
            try await pull.offer(["k"])
            let claim = try await pull.claim(pull.worker("w")).head()
            let timeout = JobFailure(.transient, code: "timeout", message: "")
            let writes: [(StepWrite, String)] = [
                (.start(), "a"), (.record(output: "1", took: .zero), "a"), (.start(), "b"),
            ]
            for (write, name) in writes {
                let before = try await pull.store.timedClaims(term: pull.term).head()
                _ = try await StepStore(pull.store).write(write, step: name, of: claim)
                #expect(try await pull.store.expire(before, with: timeout, term: pull.term).state == nil)
            }
            let last = try await pull.store.timedClaims(term: pull.term).head()
            #expect(try await pull.store.expire(last, with: timeout, term: pull.term).state == .indeterminate)
            #expect(try await pull.record("k").errors.contains("step.indeterminate"))
        }
    }

    // MARK: A step in the user's own transaction

    /// Claims a job, and books it in a transaction. It waits for SIGCONT before or after its call of `gaia.record_step`.
    private static let booking = """
        import json, os, signal, subprocess, sys, urllib.request
        def post(path, **body):
            headers = {"Authorization": "Bearer " + os.environ["GAIA_TOKEN"], "Content-Type": "application/json"}
            url = os.environ["GAIA_URL"] + "/v1/workers" + path
            try:
                return json.load(urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers)))
            except urllib.error.HTTPError as error:
                return json.load(error)
        psql = subprocess.Popen(
            ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", os.environ["DATABASE"]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        def sql(text):
            print(text + "; select 'done';", file=psql.stdin, flush=True)
            if "done\\n" not in iter(psql.stdout.readline, ""):
                sys.exit("rolled back")
        def stop(place):
            if place == sys.argv[1]:
                signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT])
                print("can be stopped", flush=True)
                signal.sigwait([signal.SIGCONT])
        me = post("", name="stopped", host="here", subsystems=["demo"])
        job = post(f"/{me['worker']}/claim?wait=60", epoch=me["epoch"], request="r")["jobs"][0]
        sql("set idle_in_transaction_session_timeout = 0; begin; insert into booking values ('stopped')")
        stop("before")
        sql(f"select gaia.record_step('{job['id']}', {job['token']}, 'book', '17')")
        stop("after")
        sql("commit")
        print(post(f"/{me['worker']}/complete", epoch=me["epoch"], jobs=[{"id": job["id"], "token": job["token"]}]))
        """

    @Test(
        "A write with gaia.record_step happens once, although its worker is stopped past its lease", .long,
        arguments: ["before", "after"])
    func ownTransaction(place: String) async throws {
        try await PullFleet.use { pull in
            let pool = pull.store.pool
            try await pool.script("create table booking (worker text)")
            try await pull.enqueue("k")
            let environment = [
                "GAIA_URL": pull.web.url, "GAIA_TOKEN": pull.secret, "DATABASE": pull.fleet.place.databaseURL,
            ]
            let stopped = try Program.start("python3", ["-c", Self.booking, place], environment: environment)
            // `try?`: it has usually ended by then.
            defer { try? stopped.signal(SIGKILL) }
            try #require(try await stopped.awaitOutput(containing: "can be stopped", within: testTimeout))
            try await stopped.pause()
            try await pool.script("select fixture.shorten_lease('1s', '{stopped}')")
            try await eventually("its lease to end") {
                try await pull.store.workerLiveness().allSatisfy { $0.name != "stopped" }
            }
            let other = try await pull.register("other")
            // After the call, the open transaction keeps the job from other workers.
            var claimed = place == "before" ? try await other.claim() : nil
            #expect(try await other.send("claim", #", "request": "none""#).json["jobs"] == .array([]))
            try stopped.signal(SIGCONT)
            _ = await stopped.exitStatus(within: testTimeout)
            let output = stopped.capturedOutput
            #expect(output.contains(place == "before" ? "no longer owns demo/k" : "stale_"), "\(output)")
            if claimed == nil { claimed = try await other.claim() }
            let job = try #require(claimed)
            #expect(job["steps"]?["book"]?["output"]?.int == (place == "before" ? nil : 17))

            // Even a worker that ignores the recorded steps books only once.
            var states: [String?] = []
            for _ in 1...2 {
                do {
                    try await pool.script(
                        "insert into booking values ('other'); select gaia.record_step('demo/k', \(job["token"]?.int ?? 0), 'book')"
                    )
                    states.append(nil)
                } catch let error as PostgresError {
                    states.append(error.sqlState)
                }
            }
            #expect(states == [place == "before" ? nil : "23505", "23505"])
            #expect(try await other.end("complete", job) == "succeeded")
            let rows = try await pool.execute(PostgresStatement(name: "bookings", sql: "select worker from booking"))
            #expect(try rows.map { try $0.get(0, as: String.self) } == [place == "before" ? "other" : "stopped"])
        }
    }
}
