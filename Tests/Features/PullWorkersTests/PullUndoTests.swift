import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

extension PullTestWorker {
    /// - Returns: the state of the step, or the code of the error.
    fileprivate func write(_ action: String, _ name: String, _ job: JSONValue, _ more: String = "") async throws
        -> String
    {
        let answer = try await step(action, name, job, more)
        return answer.json["state"]?.string ?? answer.word
    }

    /// Records the step `charge`, with an undo.
    fileprivate func charge(_ job: JSONValue, undo: String = "on-cancel") async throws {
        try await step("start", "charge", job, #", "undo": "\#(undo)""#)
        try await step("record", "charge", job, #", "output": 700"#)
    }
}

extension PullFleet {
    fileprivate func cancel() async throws {
        _ = try await store.cancel(JobIdentity(subsystem: "demo", key: "k"), reason: "the customer left")
    }
}

@Suite("Retries, undo and branches of pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullUndoTests {
    private static let busy = #", "code": "http.503", "message": "busy", "attempts": 2, "backoff": "fixed 10ms""#
    private static let refused = #", "kind": "permanent", "code": "refused", "message": "no""#

    @Test(
        "After a step has failed, every end of the attempt is its retry, until its attempts are used up",
        arguments: ["suspend", "complete", "release", "fail", "snooze"])
    func stepRetry(verb: String) async throws {
        let members: [String: String] = ["fail": Self.refused, "snooze": #", "for_ms": 86400000"#]
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            for _ in 1...2 { #expect(try await worker.write("fail", "upload", job, Self.busy) == "retrying") }
            for _ in 1...2 { #expect(try await worker.end(verb, job, members[verb] ?? "") == "retrying") }
            let again = try await worker.claim()
            #expect(again["steps"]?["upload"]?["failures"]?.int == 1)
            let errors = try #require(try await pull.fleet.job("k")).errors
            #expect(errors.contains("http.503") && errors.contains("upload") && !errors.contains("refused"))
            let last = try await worker.step("fail", "upload", again, Self.busy).json
            #expect(last["state"]?.string == "failed" && last["error"]?["code"]?.string == "http.503")
            #expect(try await worker.end("complete", again) == "succeeded")
        }
    }

    @Test("No report hides that the effect of a step is unknown", arguments: ["suspend", "complete"])
    func unknownEffect(verb: String) async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            try await worker.step("start", "charge", job)
            #expect(try await worker.write("fail", "charge", job, Self.busy) == "started")
            #expect(try await worker.end(verb, job) == "indeterminate")
            let errors = try #require(try await pull.fleet.job("k")).errors
            #expect(errors.contains("step.indeterminate") && errors.contains("charge"), "\(errors)")
        }
    }

    @Test(
        "A job that ends badly is claimed again for its undos, and then gets its result",
        arguments: [("cancel", "cancelled"), ("deadline", "deadline"), ("failure", "refused")])
    func windsDown(cause: String, code: String) async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            try await pull.enqueue("k") { $0.deadline = .seconds(3_600) }
            let job = try await worker.claim()
            #expect(job["undo_reason"] == nil)
            try await worker.charge(job, undo: cause == "failure" ? "on-failure" : "on-cancel")
            #expect(try await worker.write("record", "undo:charge", job) == "step.invalid")
            if cause == "cancel" { try await pull.cancel() }
            if cause == "deadline" { try await pull.store.pool.script("select fixture.expire('job deadline', '{k}')") }
            for _ in 1...2 { #expect(try await worker.end("fail", job, Self.refused) == "scheduled") }

            let replay = try await worker.claim()
            #expect(replay["undo_reason"]?.string != nil && replay["deadline_ms"]?.int == nil)
            #expect(replay["steps"]?["charge"]?["output"]?.int == 700)
            #expect(try await worker.send("renew").json["jobs"]?[0]?["cancel"]?.string == nil)
            #expect(try await worker.write("record", "ship", replay) == "step.invalid")
            #expect(try await worker.write("fail", "undo:charge", replay, Self.busy) == "retrying")
            #expect(try await worker.end("complete", replay) == "retrying")

            let last = try await worker.claim()
            #expect(try await worker.write("record", "undo:charge", last) == "succeeded")
            #expect(try await worker.send("complete", job: last).status == 200)
            let reply = try await pull.fleet.mailbox.reply("k")
            #expect(reply.outcome == (cause == "cancel" ? "cancelled" : "discarded") && reply.errorCode == code)
        }
    }

    @Test("A replay that misses an undo leaves the job to an operator")
    func missedUndo() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            try await worker.charge(job)
            try await pull.cancel()
            #expect(try await worker.end("release", job) == "scheduled")
            let replay = try await worker.claim()
            try await worker.send("complete", job: replay)
            let reply = try await pull.fleet.mailbox.reply("k")
            #expect(reply.outcome == "indeterminate" && reply.errorCode == "undo.missed")
        }
    }

    @Test("A claim that the leader ends at its deadline winds down")
    func expiry() async throws {
        try await PullLedger.with { pull in
            try await pull.store.serveByPull(Ledger.subsystem)
            try await pull.offer(["k"])
            let claim = try await pull.claim(pull.worker("w")).head()
            let steps = StepStore(pull.store)
            _ = try await steps.write(.start(), step: "charge", options: StepOptions(undo: .onCancel), of: claim)
            _ = try await steps.write(.result("1"), step: "charge", of: claim)
            let timed = try await pull.store.timedClaims(term: pull.term).head()
            let deadline = JobFailure(.permanent, code: "deadline", message: "too late")
            #expect(try await pull.store.expire(timed, with: deadline, term: pull.term).state == .scheduled)
            let end: String = try await pull.value("select ends_as || ' ' || is_undoing from fixture.job")
            #expect(end == "discarded true")
        }
    }

    @Test("The first of two waits wins, and the attempt that learns this can complete the job")
    func first() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(try await worker.write("sleep", "late", job, #", "for_ms": 86400000"#) == "waiting")
            #expect(try await worker.write("signal", "approved", job) == "waiting")
            try await pull.signal("approved", to: "k")
            let group = try await worker.step("first", "answer", job, #", "steps": ["late", "approved"]"#).json
            #expect(group["state"]?.string == "succeeded" && group["output"]?["branch"]?.int == 1)
            #expect(try await worker.write("signal", "approved", job) == "succeeded")
            #expect(try await worker.end("complete", job) == "succeeded")
        }
    }

    @Test("A stopped group waits until the child of its other branch has ended")
    func stop() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            let hotel = #", "job": {"type": "demo.hotel.v1", "payload": {}}"#
            #expect(try await worker.write("call", "hotel", job, hotel) == "waiting")
            let child = try await worker.claim()
            #expect(try await worker.write("fail", "flight", job, Self.refused) == "failed")
            let stop = #", "branch": 0, "steps": ["hotel"]"#
            #expect(try await worker.write("stop", "book", job, stop) == "waiting")
            #expect(try await worker.end("suspend", job) == "scheduled")
            try await eventually("the child to be stopped") {
                try await worker.send("renew").json["jobs"]?[0]?["cancel"]?.string != nil
            }
            #expect(try await worker.end("release", child) == "cancelled")
            let again = try await worker.claim()
            #expect(again["steps"]?["hotel"]?["state"]?.string == "withdrawn")
            #expect(try await worker.write("stop", "book", again, stop) == "succeeded")
            #expect(try await worker.end("complete", again) == "succeeded")
        }
    }

    @Test("A job cannot wait while it has a lock", arguments: ["suspend", "complete"])
    func waitInLock(verb: String) async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            #expect(try await worker.ask("lock", job, #", "name": "n""#).status == 200)
            #expect(try await worker.write("signal", "go", job) == "waiting")
            #expect(try await worker.send(verb, job: job).isProblem(422, "inside a step"))
            #expect(try await worker.ask("unlock", job, #", "name": "n""#).status == 200)
            #expect(try await worker.end(verb, job) == "scheduled")
        }
    }

    @Test("A claim says which steps are guarded, and a deploy can skip a wait but not an undo")
    func deploy() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            try await worker.step("record", "reserve", job)
            try await worker.step("signal", "approved", job)
            #expect(try await worker.end("release", job) == "queued")
            let again = try await worker.claim()
            #expect(again["steps"]?["reserve"]?["guarded"] == nil)
            #expect(again["steps"]?["approved"]?["guarded"] == JSONValue.bool(true))
            #expect(try await worker.write("declare", "reserve", again, #", "undo": "on-cancel""#) == "succeeded")
            #expect(try await worker.write("skip", "reserve", again) == "step.invalid")
            for name in ["approved", "unknown"] { #expect(try await worker.step("skip", name, again).status == 200) }
            #expect(try await worker.end("complete", again) == "succeeded")
        }
    }

    @Test("An option that is wrong, or does not belong to its action, is refused")
    func badOptions() async throws {
        try await PullFleet.use { pull in
            let (worker, job) = try await pull.working()
            let cases: [(action: String, more: String)] = [
                ("start", #", "undo": "always""#), ("start", #", "attempts": 2"#), ("start", #", "within": "a/b""#),
                ("fail", #", "message": "", "attempts": 0"#), ("fail", #", "message": "", "backoff": "soon""#),
                ("fail", #", "message": "", "kind": "unsafe", "had_no_effect": true"#),
                ("signal", #", "undo": "on-cancel""#), ("declare", ""), ("first", #", "steps": []"#),
                ("first", #", "steps": [1]"#), ("stop", #", "steps": []"#), ("stop", #", "branch": -1, "steps": []"#),
            ]
            for (action, more) in cases {
                #expect(try await worker.write(action, "s", job, more) == "invalid", "\(action) \(more)")
            }
            #expect(try await pull.web.count("step") == 0)
        }
    }

    @Test("The example refunds an order that is cancelled", .long)
    func example() async throws {
        try await PullFleet.use { pull in
            async let run = Program.run(
                "\(Program.root)/docs/examples/pull_steps.py", [],
                environment: ["GAIA_URL": pull.web.url, "GAIA_TOKEN": pull.secret])
            try await pull.fleet.enqueue([Job(type: "demo.order.v1", key: "k", payload: Array(#"{"cents": 7}"#.utf8))])
            try await eventually("the wait for the signal") { try await pull.web.count("step") == 2 }
            try await pull.cancel()
            #expect(try await pull.fleet.mailbox.result(of: "k").outcome == "cancelled")
            for session in try await pull.store.sessions() { try await pull.gaia("session", "drain", session.name) }
            let output = try await run.output
            #expect(output.ranges(of: "refunding demo/k/undo:charge").count == 1, "\(output)")
        }
    }
}
