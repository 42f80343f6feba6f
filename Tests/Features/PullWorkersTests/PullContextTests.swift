import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import TestSupport
import Testing
import WebTestKit

extension PullTestWorker {
    /// Sends a request of one running job.
    @discardableResult
    func ask(_ verb: String, _ job: JSONValue, _ more: String = "") async throws -> HTTPAnswer {
        try await send(verb, #", "id": \#(job["id"]?.text() ?? ""), "token": \#(job["token"]?.int ?? 0)\#(more)"#)
    }

    /// Repeats a request that gets 503, as a real worker does. `gaia web` waits only a second for a lock.
    func insist(_ request: () async throws -> HTTPAnswer) async throws -> HTTPAnswer {
        try await eventually("an answer other than 503") { () async throws -> HTTPAnswer? in
            let answer = try await request()
            return answer.status == 503 ? nil : answer
        }
    }
}

extension HTTPAnswer {
    /// The code of an error, or the status.
    var word: String { json["code"]?.string ?? "\(status)" }
}

@Suite("Workflows, locks and limits of pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullContextTests {
    private let name = #", "name": "n""#

    /// Two workers with a job each.
    ///
    /// - Parameter suffix: for their names and the keys of the jobs.
    private func two(_ pull: PullFleet, _ suffix: String = "") async throws -> (
        (PullTestWorker, JSONValue), (PullTestWorker, JSONValue)
    ) {
        let (one, other) = (try await pull.register("one" + suffix), try await pull.register("other" + suffix))
        for key in ["a", "b"] { try await pull.enqueue(key + suffix) }
        return ((one, try await one.claim()), (other, try await other.claim()))
    }

    @Test("A job fans out, and the job that waits for it reads the results of the children")
    func workflow() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            try await pull.enqueue("split")
            _ = try await pull.web.post(
                #"{"type": "demo.sum.v1", "key": "sum", "payload": {}, "after": ["demo/split"]}"#)
            let split = try await worker.claim()
            let jobs = (10..<22).map { #"{"type": "demo.part.v1", "key": "p\#($0)", "payload": {"n": \#($0)}}"# }
                .joined(
                    separator: ",")
            let children = #", "before": "demo/sum", "jobs": [\#(jobs)]"#
            for _ in 1...2 { #expect(try await worker.ask("enqueue", split, children).word == "200") }
            try await worker.send("complete", job: split)
            #expect(try await worker.ask("enqueue", split, children).word == "stale_token")
            for _ in 10..<22 {
                let part = try await worker.claim()
                try await worker.send("complete", job: part, #", "output": \#(part["payload"]?["n"]?.text() ?? "")"#)
            }
            let sum = try await worker.claim()
            let all = try await worker.ask("upstream", sum).json
            #expect(all["jobs"]?.array?.compactMap { $0["output"]?.int } == Array(10..<22) && all["next"] == nil)
            #expect(
                try await worker.ask("upstream", sum, #", "job": "demo/p11""#).json["jobs"]?[0]?["output"]?.int == 11)
            #expect(try await worker.ask("upstream", sum, #", "job": "demo/other""#).word == "invalid")
        }
    }

    @Test("A job with on_failure runs behind a blocked job, and reads the error from further up", .long)
    func onFailure() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            for job in [
                #""key": "a", "max_attempts": 1"#, #""key": "b", "after": ["demo/a"]"#,
                #""key": "alarm", "after": [{"job": "demo/b", "on_failure": true}]"#,
            ] {
                #expect(try await pull.web.post(#"{"type": "demo.sum.v1", "payload": {}, \#(job)}"#).status == 202)
            }
            try await worker.send("fail", job: worker.claim(), #", "message": "it broke""#)
            let alarm = try await worker.claim()
            let failed = try await worker.ask("upstream", alarm, #", "failed": true"#).json["jobs"]?[0]
            #expect(failed?["id"]?.string == "demo/a" && failed?["error"]?["message"]?.string == "it broke")
            #expect(try await worker.ask("upstream", alarm, #", "failed": true, "job": "demo/b""#).word == "invalid")
        }
    }

    @Test("A child with an invalid payload or an unknown type is refused, with all others of its request", .long)
    func invalidChild() async throws {
        try await PullFleet.use { pull in
            let schema = #"{"type": "object", "required": ["name"]}"#
            let worker = try await pull.register("w", #", "types": [{"name": "demo.greet.v1", "schema": \#(schema)}]"#)
            try await pull.enqueue("split", payload: #"{"name": "a"}"#)
            let split = try await worker.claim()
            let valid = #"{"type": "demo.greet.v1", "key": "valid", "payload": {"name": "b"}}"#
            for (type, reason) in [("demo.greet.v1", "'name' is missing"), ("demo.other.v1", "no worker has")] {
                let jobs = #", "jobs": [\#(valid), {"type": "\#(type)", "key": "bad", "payload": {}}]"#
                let answer = try await worker.ask("enqueue", split, jobs)
                #expect(answer.word == "invalid" && answer.json["detail"]?.string?.contains(reason) == true)
            }
            #expect(try await pull.store.job("valid", subsystem: "demo").isEmpty)
            #expect(try await worker.ask("enqueue", split, #", "jobs": [\#(valid)]"#).word == "200")
        }
    }

    @Test("A worker's token reaches no other subsystem, no other result and no built-in limit")
    func grants() async throws {
        try await PullFleet.use { admin in
            let pull = PullFleet(web: admin.web, secret: try await admin.web.addToken("narrow", "work:demo"))
            let ((worker, job), (_, foreign)) = try await two(pull)
            func child(_ type: String, _ more: String = "") -> String {
                #", "jobs": [{"type": "\#(type)", "key": "c", "payload": {}\#(more)}]"#
            }
            for (verb, members, word) in [
                ("enqueue", child("gaia.noop.v1"), "missing_grant"),
                ("enqueue", child("demo.c.v1") + #", "after": ["demo/secret"]"#, "missing_grant"),
                ("enqueue", child("demo.c.v1", #", "reply_to": "q""#), "missing_grant"),
                ("enqueue", child("demo.c.v1", #", "delay_ms": 5"#), "invalid"),
                ("spend", #", "name": "api.all""#, "missing_grant"), ("lock", #", "name": "file/a""#, "missing_grant"),
                ("permit", #", "name": "subsystem.demo""#, "invalid"), ("lock", #", "name": """#, "invalid"),
                ("spend", #", "name": "type.demo.c.v1""#, "invalid"),
            ] {
                #expect(try await worker.ask(verb, job, members).word == word, "\(verb)\(members)")
            }
            for (verb, more) in [("snooze", ""), ("fail", #", "message": "m""#)] {
                #expect(try await worker.send(verb, job: job, #", "limit": "api.all""# + more).word == "missing_grant")
            }
            #expect(try await worker.ask("lock", foreign, name).word == "stale_token")
        }
    }

    @Test(
        "A lock or a permit ends with its claim, however that ends")
    func holds() async throws {
        let cases = ["lock", "permit"].flatMap { verb in ["return", "complete", "snooze", "leave"].map { (verb, $0) } }
        try await PullFleet.use { pull in
            try await pull.store.setLimit("n", rate: nil, concurrency: 1)
            for (verb, end) in cases {
                let ((one, first), (other, second)) = try await two(pull, "-\(verb)-\(end)")
                let held = try await one.ask("\(verb)?wait=60", first, name)
                #expect(held.status == 200, "\(verb), \(end): \(held)")
                #expect(try await one.ask("\(verb)?wait=60", first, name).text == held.text)
                #expect(try await other.ask(verb, second, name).word == (verb == "lock" ? "lock_busy" : "limit_busy"))
                async let next = other.ask("\(verb)?wait=60", second, name)
                switch end {
                case "return": try await one.ask(verb == "lock" ? "unlock" : "return-permit", first, name)
                case "leave": try await one.send("leave")
                default: try await one.send(end, job: first, end == "snooze" ? #", "for_ms": 600000"# : "")
                }
                let answer = try await next
                #expect(answer.status == 200, "\(verb), \(end): \(answer)")
                if verb == "lock" {
                    #expect(answer.json["lock_token"]?.int ?? 0 > held.json["lock_token"]?.int ?? .max)
                }
                try await other.send("complete", job: second)
                for table in ["lock", "lock_waiter", "limit_permit", "pull_hold"] {
                    try await eventually("\(table) to be empty") { try await pull.web.count(table) == 0 }
                }
            }
        }
    }

    @Test(
        "A late copy of a release leaves a lock or a permit that the claim has taken again", .long,
        arguments: [("lock", "unlock"), ("permit", "return-permit")])
    func lateRelease(take: String, release: String) async throws {
        try await PullFleet.use { pull in
            try await pull.store.setLimit("n", rate: nil, concurrency: 1)
            let ((one, first), (other, second)) = try await two(pull)
            let waiting = "\(take)?wait=60"
            for (verb, use) in [(waiting, 1), (release, 1), (waiting, 1), (waiting, 2), (release, 1)] {
                #expect(try await one.ask(verb, first, name + #", "use": \#(use)"#).status == 200)
            }
            #expect(try await other.ask(take, second, name).status == 409)
            try await one.ask(release, first, name + #", "use": 2"#)
            #expect(try await other.ask(waiting, second, name).status == 200)
        }
    }

    @Test(
        "A job whose rate is used up waits for it without an attempt or an error", .long, arguments: ["snooze", "fail"])
    func rate(verb: String) async throws {
        try await PullFleet.use { pull in
            try await pull.store.setLimit("n", rate: 0.0001, burst: 2)
            let ((one, first), (other, second)) = try await two(pull)
            #expect(try await one.ask("spend", first, name + #", "units": 3"#).word == "invalid")
            #expect(try await one.ask("spend", first, name + #", "units": 2"#).word == "200")
            #expect(try await other.ask("spend", second, name).word == "limit_busy")
            try await pull.store.closeLimits([("n", .seconds(3_600))], reason: "")
            #expect(try await other.ask("spend", second, name).word == "limit_closed")
            let members = #", "limit": "n""# + (verb == "fail" ? #", "message": "m""# : "")
            for _ in 1...2 {
                #expect(try await other.send(verb, job: second, members).json["jobs"]?[0]?["state"]?.string == "queued")
            }
            #expect(try await pull.store.limits().first?.waiting == 1)
            _ = try await (pull.store.removeLimit("n"), pull.store.openLimit("n"))
            let again = try await other.claim()
            #expect(again["id"] == second["id"] && again["attempt"]?.int == 1)
            #expect(try await pull.store.job(again["key"]?.string ?? "", subsystem: "demo").first?.errors == "[]")
        }
    }
}
