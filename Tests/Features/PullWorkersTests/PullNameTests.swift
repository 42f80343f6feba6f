import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

extension HTTPAnswer {
    /// The grant that is missing, or the code of another error, or the status.
    fileprivate var lacks: String { json["grant"]?.string ?? word }
}

@Suite("The names that the jobs of a pull worker touch", .wholeProduct, .timeLimit(.minutes(30)))
struct PullNameTests {
    /// A worker with these grants, and its running job in the run `may`.
    private func working(_ admin: PullFleet, on key: String, _ grants: String...) async throws -> (
        PullTestWorker, JSONValue
    ) {
        let name = "w\(UInt32.random(in: 0...UInt32.max))"
        let pull = PullFleet(web: admin.web, secret: try await admin.web.addToken(name, ["work:demo"] + grants))
        let worker = try await pull.register(name)
        try await pull.enqueue(key) { $0.run = "may" }
        return (worker, try await worker.claim())
    }

    @Test("A worker takes the locks and limits of its subsystem, and others only with a grant")
    func locksAndLimits() async throws {
        try await PullFleet.use { admin in
            let (worker, job) = try await working(admin, on: "a", "lock:shared/*", "limit:smtp", "enqueue:*")
            for (verb, name, lacks) in [
                ("lock", "other/invoice/17", "lock:other/invoice/17"), ("lock", "demo-2/a", "lock:demo-2/a"),
                ("lock", "file/data:a", "lock:file/data:a"), ("lock", "smtp", "lock:smtp"),
                ("lock", "demo/invoice/17", "200"), ("lock", "shared/17", "200"),
                ("permit", "other.smtp", "limit:other.smtp"), ("spend", "api.all", "limit:api.all"),
                ("permit", "demo.smtp", "200"), ("spend", "demo.smtp", "200"), ("spend", "smtp", "200"),
            ] {
                #expect(try await worker.ask(verb, job, #", "name": "\#(name)""#).lacks == lacks, "\(verb) \(name)")
            }
            #expect(try await admin.web.count("lock") == 2)
            #expect(try await worker.send("snooze", job: job, #", "limit": "other.smtp""#).lacks == "limit:other.smtp")
            let refusal = try await worker.ask("lock", job, #", "name": "invoice/17""#)
            #expect(refusal.isProblem(403, "use the lock 'demo/invoice/17', which needs no grant"), "\(refusal)")
        }
    }

    @Test("A child continues its parent's key and inherits its run; its other names need grants, also in a call")
    func children() async throws {
        try await PullFleet.use { admin in
            try await admin.store.remember(subsystems: ["api"])
            let (worker, job) = try await working(admin, on: "order-7", "enqueue:api.request.v1", "read:*")
            let own = #""type": "demo.c.v1", "payload": {}"#
            let other = #""type": "api.request.v1", "payload": {"url": "http://a/"}"#
            let writing = #""type": "api.request.v1", "payload": {"url": "http://a/", "file": "data:payroll.csv"}"#
            let refused = [
                (#"\#(own), "key": "order-8/0""#, "key:order-8/0"),
                (#"\#(own), "key": "order-7-1/0""#, "key:order-7-1/0"),
                (#"\#(own), "key": "c", "run": "june""#, "run:june"),
                (#"\#(other), "key": "c", "group": "customer-7""#, "group:customer-7"),
                (#"\#(writing), "key": "c""#, "write-file:data:payroll.csv"),
            ]
            for (child, lacks) in refused {
                #expect(try await worker.ask("enqueue", job, #", "jobs": [{\#(child)}]"#).lacks == lacks)
                let call = #", "action": "call", "name": "c", "job": {\#(child)}"#
                #expect(try await worker.ask("step", job, call).lacks == lacks)
            }
            #expect(try await admin.web.count("job") == 1)
            for child in [
                #"\#(own), "key": "order-7/0""#, #"\#(other), "key": "order-7/1", "run": "may""#,
                #"\#(own), "key": "c", "group": "customer-7""#, #"\#(other), "key": "demo/a", "run": "demo/june""#,
            ] {
                #expect(try await worker.ask("enqueue", job, #", "jobs": [{\#(child)}]"#).lacks == "200", "\(child)")
            }
            #expect(try await admin.web.get("/v1/jobs/demo/order-7%2F0").json["run"]?.string == "may")

            // A worker can give its own job any key without a slash.
            for owner in ["test", "test.work.v1"] {
                let (worker, job) = try await working(admin, on: owner, "enqueue:api")
                let child = #", "jobs": [{\#(other), "key": "\#(owner)/a"}]"#
                #expect(try await worker.ask("enqueue", job, child).lacks == "key:\(owner)/a")
            }
        }
    }

    @Test("A worker cannot take away the marks of another subsystem, or those of a release that still runs")
    func marksStay() async throws {
        try await PullFleet.use { admin in
            try await admin.store.remember(subsystems: ["api"])
            let all = PullFleet(web: admin.web, secret: try await admin.web.addToken("all", "work:*", "enqueue:*"))
            func types(_ name: String, _ schema: String) -> String {
                #", "types": [{"name": "\#(name)", "schema": \#(schema)}]"#
            }
            for type in ["api.request.v1", "session.task.v1"] {
                #expect(try await all.post("", #"{"name": "w", "host": "h"\#(types(type, "{}"))}"#).status >= 400)
            }
            _ = try await all.register(
                "new", types("demo.a.v1", #"{"properties": {"to": {"format": "gaia-write-path"}}}"#))
            _ = try await all.register("old", types("demo.a.v1", "{}"))
            let answer = try await admin.web.http.send(
                "POST", admin.web.url + "/v1/jobs",
                body: #"{"type": "demo.a.v1", "key": "k", "payload": {"to": "data:a"}}"#,
                authorization: "Bearer \(all.secret)")
            #expect(answer.lacks == "write-file:data:a")
        }
    }

    @Test("A session needs enqueue:session to add a task, whatever its lesson, and has only its own locks")
    func sessions() async throws {
        try await PullFleet.use { admin in
            let task = #"{"type": "session.task.v1", "key": "t", "payload": {"title": "a", "lesson": "docs"}}"#
            #expect(try await admin.web.post(task).status == 202)
            let pull = PullFleet(web: admin.web, secret: try await admin.web.addToken("tool", "work:session"))
            let session = try await pull.register("s")
            let job = try await session.claim()
            #expect(try await session.ask("enqueue", job, #", "jobs": [\#(task)]"#).lacks == "enqueue:session.task.v1")
            #expect(try await session.ask("lock", job, #", "name": "demo/a""#).lacks == "lock:demo/a")
        }
    }
}
