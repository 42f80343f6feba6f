import FeatureTestKit
import FleetDispatcher
import FleetModel
import FleetStore
import FleetTestKit
import Glibc
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

@Suite("Pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullTests {
    @Test("Jobs from AMQP, HTTP, SQL and cron reach a pull worker, and each producer gets its result")
    func entrances() async throws {
        try await PullFleet.use { pull in
            let exact = #"{"n":12345678901234567890.10,"s":"\u0000é"}"#
            try await pull.enqueue("amqp", payload: exact)
            try await pull.enqueue("amqp", payload: exact) { $0.correlationID = "while-waiting" }
            async let http = pull.web.post(#"{"type": "demo.other.v2", "key": "http", "payload": {}}"#, "?wait=60")
            _ = try await pull.web.post(
                #"{"type": "demo.greet.v1", "key": "cron", "payload": {}, "cron": {"every": "@yearly", "catch_up": "last"}}"#
            )
            try await pull.fleet.place.withPool {
                try await $0.script(
                    "select gaia.enqueue('demo.greet.v1', '{}', 'sql'); select fixture.expire('next tick')")
            }
            let worker = try await pull.register("w")
            for number in 1...4 {
                let answer = try await worker.send("claim?wait=60", #", "request": "r\#(number)""#)
                let job = try #require(answer.json["jobs"]?[0], "\(answer)")
                #expect(answer.text.contains(exact) == (job["key"]?.string == "amqp"))
                #expect(try await worker.send("complete", job: job, #", "output": \#(exact)"#).status == 200)
            }
            #expect(try await http.text.contains(exact))
            try await pull.enqueue("amqp", payload: exact) { $0.correlationID = "afterwards" }
            for id in ["amqp", "while-waiting", "afterwards"] {
                #expect(try await pull.fleet.mailbox.reply(id).outcome == "succeeded")
            }
            _ = try await pull.fleet.mailbox.wait(for: "four results") { Set($0.results.map(\.id)).count == 4 }
            try await pull.enqueue("amqp") { $0.correlationID = "conflict" }
            #expect(try await pull.fleet.mailbox.reply("conflict").outcome == "rejected")
            #expect(try await pull.web.count("backlog") + pull.web.count("pull_receipt") == 0)
        }
    }

    @Test("A message with a type that no worker has registered is rejected, and does not use up its key")
    func misspeltType() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w", #", "types": [{"name": "demo.greet.v1"}]"#)
            let replies = pull.fleet.mailbox.replyQueue
            try await pull.fleet.enqueue([
                Job(
                    type: "demo.gret.v1", key: "k", payload: Array("{}".utf8), replyTo: replies,
                    correlationID: "misspelt")
            ])
            let reply = try await pull.fleet.mailbox.reply("misspelt")
            #expect(reply.outcome == "rejected" && reply.document["data"]?["error"]?["code"]?.string == "unknown-type")
            try await pull.enqueue("k")
            #expect(try await worker.claim()["type"]?.string == "demo.greet.v1")
        }
    }

    @Test("Failures, snoozes and cancellations have the same effects and events as in a Swift handler")
    func outcomes() async throws {
        try await PullFleet.use { pull in
            let (worker, mailbox) = (try await pull.register("w"), pull.fleet.mailbox)
            func end(_ verb: String, _ members: String) async throws -> String {
                let job = try await worker.claim()
                let state = try await worker.send(verb, job: job, members).json["jobs"]?[0]?["state"]?.string
                return "\(job["attempt"]?.int ?? 0) \(state ?? "")"
            }
            try await pull.enqueue("k") { ($0.attemptsMax, $0.subject) = (2, "Ada") }
            #expect(try await end("snooze", #", "for_ms": 1"#) == "1 scheduled")
            #expect(try await end("fail", #", "message": "m", "kind": "throttled""#) == "1 retrying")
            #expect(try await end("fail", #", "message": "m""#) == "1 retrying")
            #expect(try await end("fail", #", "message": "m\u0000", "code": "last""#) == "2 discarded")
            #expect(try await mailbox.reply("k").errorCode == "last")
            try await pull.fleet.place.withPool { try await $0.script("select gaia.retry('demo', 'k')") }
            #expect(try await end("fail", #", "message": "m", "kind": "unsafe""#) == "1 indeterminate")
            try await pull.enqueue("p")
            #expect(try await end("fail", #", "message": "m", "kind": "permanent""#) == "1 discarded")
            // For some seconds after a slow confirm, gaia web drops the events of jobs that go on.
            try await eventually("the events of a snooze and a retry") { () async throws -> Bool in
                let types = Set(mailbox.now.events.compactMap(\.type))
                if types.isSuperset(of: ["gaia.job.snoozed", "gaia.job.retrying"]) { return true }
                try await pull.enqueue("again-\(UInt64.random(in: 0 ... .max))")
                _ = try await end("snooze", #", "for_ms": 1"#)
                _ = try await end("fail", #", "message": "m", "kind": "throttled""#)
                _ = try await end("complete", "")
                return false
            }

            try await pull.enqueue("c")
            let job = try await worker.claim()
            _ = try await pull.web.delete("/v1/jobs/demo/c?reason=stop")
            for answer in [try await worker.send("renew"), try await worker.send("progress", job: job)] {
                #expect(answer.json["jobs"]?[0]?["cancel"]?.string == "stop", "\(answer)")
            }
            // A pause must not hold back the results of running jobs.
            _ = try await pull.store.pause("demo", reason: "")
            try await worker.send("release", job: job)
            #expect(try await mailbox.reply("c").outcome == "cancelled")
            let events = ["snoozed", "retrying", "discarded", "indeterminate", "progress", "cancelled"].map {
                "gaia.job.\($0)"
            }
            _ = try await mailbox.wait(for: "events") {
                Set($0.events.compactMap(\.type)).isSuperset(of: events + ["gaia.subject.failed"])
            }
        }
    }

    @Test("If gaia web is killed, another one gives the same answers and publishes the result")
    func webKilled() async throws {
        try await PullFleet.use(servers: 3) { pull in
            var worker = try await pull.register("w")
            try await pull.enqueue("k")
            let job = try await worker.claim(request: "r")
            try pull.web.servers[0].process.signal(SIGKILL)
            worker.server = 1
            #expect(try await worker.claim(request: "r") == job)
            let first = try await worker.send("complete", job: job)
            try pull.web.servers[1].process.signal(SIGKILL)
            worker.server = 2
            #expect(try await worker.send("complete", job: job).text == first.text)
            #expect(try await pull.fleet.mailbox.reply("k").attempt == 1)
        }
    }

    @Test("If a client disconnects while its claim is written, the job waits again at once", .long)
    func disconnected() async throws {
        try await withRisingLimit(from: .seconds(1), until: "the server to notice the disconnect") { delay in
            try await disconnect(duringClaimOf: delay)
        }
    }

    /// - Returns: false if the server was too slow: it answered before it saw the disconnect, or gave up on the database.
    private func disconnect(duringClaimOf delay: Duration) async throws -> Bool {
        var wasInTime = false
        try await PullFleet.use { pull in
            let (gone, other) = (try await pull.register("gone"), try await pull.register("other"))
            try await pull.enqueue("k")
            try await eventually("the job to wait") { try await pull.web.count("backlog where state = 'ready'") == 1 }
            let body = #"{"epoch": 1, "request": "r"}"#
            let head =
                "POST /v1/workers/\(gone.id)/claim?wait=60 HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer \(pull.secret)\r\n"
            let request = head + "Content-Type: application/json\r\nContent-Length: \(body.count)\r\n\r\n\(body)"
            // Each claim takes a while, so the server sees the end of the connection first.
            try await pull.fleet.place.withPool {
                try await $0.script(
                    """
                    create function slow() returns trigger language plpgsql
                    as 'begin perform pg_sleep(\(delay.components.seconds)); return new; end';
                    create trigger slow before update on gaia.backlog for each row when (new.state = 'taken') execute function slow();
                    """)
            }
            let answer = try await RawHTTP.exchange(Array(request.utf8), port: pull.web.port, keepsOpen: false)
            if answer.hasPrefix("HTTP/1.1 200") || answer.hasPrefix("HTTP/1.1 503") { return }
            wasInTime = true
            let job = try await other.claim()
            #expect(job["token"]?.int == 2 && job["attempt"]?.int == 1, "\(job)")
        }
        return wasInTime
    }

    @Test("Without progress a task goes to another session with the notes of the first; without heartbeats too")
    func silent() async throws {
        try await PullFleet.use(settings: ["GAIA_PULL_AFFINITY_WAIT_MS": "0"]) { pull in
            func change(_ sql: String) async throws { try await pull.fleet.place.withPool { try await $0.script(sql) } }
            let (first, second) = (try await pull.register("first"), try await pull.register("second"))
            try await pull.enqueue(SessionTask(title: "t"), key: "k")
            let task = try await first.claim()
            #expect(task["max_attempts"]?.int == 3)
            for _ in 1...2 { try await first.send("progress", job: task, #", "note": "the lexer is done""#) }
            try await change("select fixture.set_claim_limit(1)")
            try await eventually("the claim to expire") { try await pull.web.count("pull_claim") == 0 }
            try await change("select fixture.set_claim_limit(600000)")
            let again = try await second.claim()
            #expect(again["notes"]?.text() == #"[{"note":"the lexer is done","session":"first"}]"#)
            #expect(try await first.send("complete", job: task).json["code"]?.string == "stale_token")

            try await change(
                "select fixture.shorten_lease('2 seconds', '{second}')")
            let last = try await first.claim()
            #expect(last["attempt"]?.int == 2 && last["token"]?.int == 3)
            #expect(try await second.send("complete", job: again).json["code"]?.string == "stale_epoch")
        }
    }

    @Test("The leader counts the time without progress by its own clock, and leaves out outages")
    func claimWatch() {
        var watch = ClaimWatch()
        let start = ContinuousClock.now
        func check(at second: Int, reports: Int64) -> [String] {
            let claim = TimedClaim(
                id: ClaimID(JobIdentity(subsystem: "s", key: "k"), token: 1), owner: WorkerEpoch(worker: 1, epoch: 1),
                reportedAt: "\(reports)", limit: .seconds(4), deadline: .seconds(100))
            return watch.expired([claim], at: start + .seconds(second)).map(\.1.code)
        }
        let steps: [(Int, Int64)] = [(0, 0), (2, 0), (4, 1), (90, 1), (91, 1), (92, 1), (100, 2)]
        #expect(steps.map(check) == [[], [], [], [], [], ["timeout"], []])
    }

    @Test("After its deadline, a claim ends only when its worker has been silent about it for 10 s")
    func lateClaim() {
        func end(lastReport: Int) -> Int? {
            var watch = ClaimWatch()
            let start = ContinuousClock.now
            return (0...100).first { second in
                let claim = TimedClaim(
                    id: ClaimID(JobIdentity(subsystem: "s", key: "k"), token: 1),
                    owner: WorkerEpoch(worker: 1, epoch: 1), reportedAt: "\(min(second, lastReport))",
                    limit: .seconds(600), deadline: .seconds(20))
                return watch.expired([claim], at: start + .seconds(second)).map(\.1.code) == ["deadline"]
            }
        }
        #expect([end(lastReport: 0), end(lastReport: 50), end(lastReport: 100)] == [30, 60, nil])
    }

    @Test("A subsystem has one kind of worker at a time, and a switch in either direction loses no job", .long)
    func switching() async throws {
        try await PullFleet.use { pull in
            let (fleet, recorder) = (pull.fleet, Recorder())
            let definition = Work.definition(recorder).renamed("demo.greet.v1")
            let worker = try await pull.register("w")
            for key in ["pulled", "offered"] { try await pull.enqueue(key, payload: #"{"text": "a"}"#) }
            let job = try await worker.claim()
            try await eventually("the job to wait") { try await pull.web.count("backlog where state = 'ready'") == 1 }
            let swift = WorkerRegistration(name: "s", host: "h", processID: 1, subsystems: ["demo"], slots: 1)
            await #expect(throws: RegistrationRefused.self) { try await pull.store.register(swift, lease: .seconds(9)) }

            #expect(try await pull.gaia("subsystem", "add", "demo", status: 65).contains("subsystem set demo --swift"))
            #expect(try await pull.store.pullSubsystems().contains("demo"))
            try await pull.gaia("subsystem", "set", "demo", "--swift")
            let member = try await fleet.addWorker([definition])
            #expect(try await worker.send("complete", job: job).status == 200)
            for key in ["pulled", "offered"] { #expect(try await fleet.mailbox.reply(key).outcome == "succeeded") }
            #expect(recorder.runs.count == 1)
            #expect(try await pull.post("", #"{"name": "n", "host": "h"}"#).json["code"]?.string == "wrong_mode")
            #expect(try await pull.post("", #"{"name": "n", "host": "h"}"#).text.contains("subsystem set demo --pull"))
            #expect(try await pull.gaia("subsystem", "set", "demo", "--pull", status: 65).contains(member.name))

            try await member.stop()
            try await pull.enqueue("between")
            // The type is still known, and has its own number of attempts.
            try await pull.gaia("subsystem", "set", "demo", "--pull", "--attempts", "7")
            #expect(try await worker.claim()["max_attempts"]?.int == definition.retry.attemptsMax)
        }
    }

    @Test("Bad requests get an error that says what to do, and the worker keeps its job")
    func badRequests() async throws {
        try await PullFleet.use(settings: ["GAIA_LIMITS_OUTPUT_BYTES": "2000"]) { pull in
            let worker = try await pull.register("w")
            try await pull.enqueue("k")
            _ = try await worker.claim()
            let (me, job) = ("/\(worker.id)", #"{"epoch": 1, "jobs": [{"id": "demo/k", "token": 1"#)
            let cases: [(path: String, body: String, status: Int, words: String)] = [
                ("", #"{"name": "w", "host": "there"}"#, 409, "on the host 'here'"),
                ("", #"{"name": "x", "host": "h", "subsystems": ["api"]}"#, 403, "work:api"),
                ("", #"{"name": "x", "host": "h", "zone": "Mars"}"#, 422, "no time zone"),
                ("", #"{"name": "x\u0000", "host": "h"}"#, 422, "control characters"),
                ("", #"{"name": "x", "host": "h", "lessons": "l"}"#, 422, "'lessons' is not a member"),
                ("", #"{"name": "x", "host": "h", "types": [{"name": "demo"}]}"#, 422, "'types'"),
                ("", #"{"name": "x", "host": "h", "types": [{"name": "api.a.v1"}]}"#, 403, "work:api"),
                ("", #"{"name": "x", "host": "h", "types": [{"name": "session.a.v1"}]}"#, 422, "without 'types'"),
                ("", #"{"name": "x", "host": "h", "types": [{"name": "demo.a.v1", "schema": 1}]}"#, 422, "JSON Schema"),
                ("", #"{"name": "x", "host": "h", "subsystems": ["demo"], "types": []}"#, 422, "at least one"),
                ("", #"{"name": "x", "host": "h", "continues": 1}"#, 422, "true or false"),
                ("\(me)/complete?wait=1", job + "}]}", 400, "'claim'"),
                ("\(me)/complete", job + #"}], "claim": {}}"#, 422, "'request' is missing"),
                ("/999/renew", #"{"epoch": 1}"#, 404, "register"),
                ("\(me)/renew", #"{"epoch": 2}"#, 409, "register again"),
                ("\(me)/renew", "{", 400, ""), ("\(me)/finish", "{}", 404, "complete"),
                ("\(me)/renew", #"{"epoch": 1, "busy_for_ms": 1798156800000}"#, 422, "busy_for_ms"),
                ("\(me)/claim", #"{"epoch": 1}"#, 422, "'request' is missing"),
                ("\(me)/claim", #"{"epoch": 1, "request": "r", "max": 0}"#, 422, "from 1 to 100"),
                ("\(me)/claim", #"{"epoch": 1, "request": "r", "max": 1000000}"#, 422, "from 1 to 100"),
                ("\(me)/claim", #"{"epoch": 1, "request": "r", "max": 2}"#, 422, "more 'slots'"),
                ("\(me)/complete", job + "0}]}", 409, "nothing was written"),
                ("\(me)/complete", job + #"}, {"id": "demo/k", "token": 2}]}"#, 422, "twice"),
                ("\(me)/complete", job + #", "output": 1, "output_error": "e"}]}"#, 422, "either"),
                ("\(me)/fail", job + #", "message": "m", "kind": "fatal"}]}"#, 422, "permanent"),
            ]
            for (path, body, status, words) in cases {
                let answer = try await pull.post(path, body)
                #expect(answer.isProblem(status, words), "\(body.prefix(99)): \(answer)")
            }
            let mixed = try await pull.post("\(me)/complete", job + #"}, {"id": "demo/other", "token": 1}]}"#)
            #expect(
                mixed.status == 207 && mixed.json["jobs"]?.array?.map { $0["state"]?.string } == ["succeeded", "stale"])
            #expect(try await pull.fleet.mailbox.reply("k").attempt == 1)
        }
    }

    @Test("An invalid task is rejected with the reason", .long)
    func badTasks() async throws {
        try await PullFleet.use { pull in
            let cases = [
                (#""path": ["a"]"#, "'path' is not a member"), (#""paths": ["a/../b"]"#, "name a file or directory"),
                (#""paths": ["src/*.swift"]"#, "name a file or directory"),
                (#""paths": ["\#(String(repeating: "a/", count: 21))"]"#, "more than 20 parts"),
                (#""lesson": "\u0000""#, "control characters"),
            ]
            for (member, words) in cases {
                let answer = try await pull.web.post(
                    #"{"type": "session.task.v1", "key": "k", "payload": {"title": "t", \#(member)}}"#, "?wait=60")
                #expect(answer.isProblem(422, words), "\(answer)")
            }
        }
    }

    @Test("A grant allows only its subsystem and name, and a worker belongs to its principal")
    func grants() async throws {
        try await PullFleet.use { all in
            let web = all.web
            func status(_ path: String, _ secret: String) async throws -> Int {
                try await web.http.send("GET", web.url + path, authorization: "Bearer \(secret)").status
            }
            let earlier = try await all.register("w", #", "subsystems": ["demo"]"#)
            let pull = PullFleet(web: web, secret: try await web.addToken("one", "work:demo@w"))
            #expect(try await pull.post("", #"{"name": "x", "host": "h"}"#).json["grant"]?.string == "work:demo@x")
            #expect(try await [status("/v1/sessions", all.secret), status("/v1/sessions", pull.secret)] == [200, 403])
            let followUp = try await web.http.send(
                "POST", web.url + "/v1/jobs", body: #"{"type": "demo.greet.v1", "key": "k", "payload": {}}"#,
                authorization: "Bearer \(pull.secret)")
            #expect(followUp.isProblem(403), "\(followUp)")
            let squatter = try await all.post("", #"{"name": "w", "host": "h", "subsystems": ["demo"]}"#)
            #expect(squatter.isProblem(409, "reserved"), "\(squatter)")
            let worker = try await pull.register("w")
            let (renew, body) = ("/\(worker.id)/renew", #"{"epoch": 1}"#)
            #expect(try await all.post(renew, body).isProblem(404))
            #expect(try await earlier.send("renew").status == 200)

            let printed = try await all.gaia("token", "rotate", "one", "--keep", "1h")
            let secret = try #require(printed.split(separator: "\n").first { $0.hasPrefix("gaia_") })
            #expect(try await PullFleet(web: web, secret: String(secret)).post(renew, body).status == 200)

            async let waiting = worker.send("claim?wait=60", #", "request": "r""#)
            try await eventually("the claim to wait") { try await web.count("pull_worker where poll > 0") == 1 }
            try await all.gaia("token", "remove", "one")
            #expect(try await waiting.isProblem(401))
            let refused = try await worker.send("renew")
            #expect(refused.isProblem(401) && refused.header("Access-Control-Allow-Origin") == "*")
            let heir = PullFleet(web: web, secret: try await web.addToken("one", "work:demo@w"))
            #expect(try await heir.post(renew, body).isProblem(404))
            #expect(try await heir.register("w").id != worker.id)

            let user = PullFleet(web: web, secret: HTTPFleet.jwt("ada", "work:demo"))
            #expect(try await user.post("", #"{"name": "ada", "host": "here"}"#).isProblem(403, "JWT"))
            let preflight = try await web.http.send(
                "OPTIONS", web.url + "/v1/workers", authorization: nil,
                headers: [("Access-Control-Request-Method", "POST")])
            #expect(preflight.status == 204)
        }
    }

    @Test("An operator follows a lesson, answers and drains a session, and closes the lesson", .long)
    func commands() async throws {
        try await PullFleet.use { pull in
            let session = try await pull.register("ada", #", "lesson": "l", "slots": 2"#)
            try await pull.gaia("lesson", "set", "l", "--title", "Parsers")
            for key in ["a", "b", "c"] { try await pull.enqueue(SessionTask(title: "Task", lesson: "l"), key: key) }
            try await eventually("the tasks to wait") { try await pull.web.count("backlog where state = 'ready'") == 3 }
            try await session.send("complete", job: session.claim())
            let task = try await session.claim()
            try await session.send("renew", #", "busy_for_ms": 600000"#)
            #expect(try await session.send("claim", #", "request": "r""#).text == #"{"status":"busy","jobs":[]}"#)
            try await session.send("progress", job: task, #", "question": "Tabs?""#)
            let lesson = try JSONValue(Array(await pull.gaia("lesson", "show", "l", "--json").utf8))["lesson"]
            #expect(["done", "running", "waiting", "stuck"].map { lesson?[$0]?.int } == [1, 0, 1, 1])
            let list = try await pull.gaia("session", "list")
            #expect(list.contains("waits for a person") && list.contains("question 1 (open)") && list.contains("Tabs?"))
            #expect(try await pull.gaia("session", "answer", "ada", "Spaces", status: 64).contains("by its number"))
            try await pull.gaia("session", "answer", "1", "Spaces")
            try await pull.gaia("session", "drain", "ada")
            try await pull.gaia("session", "show", "bob", status: 66)
            let renewal = try await session.send("renew").json
            #expect(renewal["jobs"]?[0]?["questions"]?[0]?["answer"]?.string == "Spaces")
            #expect(renewal["status"]?.string == "draining")

            #expect(try await pull.gaia("lesson", "close", "l", "--cancel").contains("2 tasks were cancelled"))
            #expect(try await pull.gaia("lesson", "set", "l", "--title", "Parsers").contains("stays closed"))
            try await session.send("release", job: task)
            try await pull.enqueue(SessionTask(title: "Late", lesson: "l"), key: "d")
            #expect(try await pull.fleet.mailbox.reply("d").errorCode == "lesson.closed")
            #expect(try await pull.store.lessons().map { [$0.done, $0.cancelled, $0.discarded] } == [[1, 2, 1]])
            try await pull.gaia("lesson", "open", "l")
            #expect(try await pull.store.lessons().map(\.closed) == [false])
        }
    }
}
