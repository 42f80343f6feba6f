import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("HTTP API: waiting for a result", .wholeProduct, .timeLimit(.minutes(30)))
struct HTTPAPIWaitTests {
    /// Jobs that run until the gate opens.
    private func gated(_ recorder: Recorder, _ gate: Gate) -> JobDefinition {
        Work.definition(recorder) { work, _ in
            if work.text != "quick" { try await gate.pass() }
            return work.text
        }
    }

    /// Waits until the ledger has this number of waiting requests.
    private func awaitWaiters(_ count: Int, _ fleet: HTTPFleet) async throws {
        try await eventually("\(count) rows in gaia.waiter") { try await fleet.count("waiter") == count }
    }

    /// Repeats a request while too many others wait. A request frees its place only after it has deleted its row.
    private func getWhenAdmitted(_ path: String, _ fleet: HTTPFleet) async throws -> HTTPAnswer {
        try await eventually("room for a waiting request") { () async throws -> HTTPAnswer? in
            let answer = try await fleet.get(path)
            return [429, 503].contains(answer.status) ? nil : answer
        }
    }

    @Test("When a job ends, all requests that wait for it are answered, at any server")
    func end() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(servers: 2, definitions: [gated(recorder, gate)]) { fleet in
            async let enqueued = fleet.post(workJSON("k"), "?wait=60")
            try await recorder.awaitRun(of: "k")
            async let asked = fleet.get("/v1/jobs/test/k?wait=60")
            async let elsewhere = fleet.get("/v1/jobs/test/k?wait=60", at: 1)
            async let again = fleet.post(workJSON("k"), "?wait=60", at: 1)
            try await awaitWaiters(3, fleet)
            // No request was answered before, since the job could not end.
            #expect(recorder.runs.map(\.end) == [nil])
            gate.open()
            // After the timeout, the response would have the current state instead.
            for answer in try await [enqueued, asked, elsewhere, again] {
                #expect((answer.status, answer.json["state"]) == (200, .string("succeeded")), "\(answer)")
                #expect(answer.json["output"]?["text"] == .string("a"))
            }
            try await awaitWaiters(0, fleet)
            let late = try await fleet.post(workJSON("k"), "?wait=60", at: 1)
            #expect((late.status, late.json["state"]) == (200, .string("succeeded")))
            #expect(try await fleet.get("/v1/jobs/test/k?wait=60").status == 200)

            try await fleet.fleet.store.removeDetails()
            let bare = try await fleet.post(workJSON("k"), "?wait=60")
            #expect(bare.status == 200 && bare.text.contains(#""details_removed":true"#), "\(bare)")
            #expect(!bare.text.contains("output") && !bare.text.contains("payload"))
            for part in ["steps", "logs"] { #expect(try await fleet.get("/v1/jobs/test/k/\(part)").isProblem(410)) }
            #expect(recorder.runs.count == 1)
        }
        gate.open()
    }

    @Test("A request can wait for a job that is not enqueued yet, or that is delayed", .long)
    func early() async throws {
        let recorder = Recorder()
        try await HTTPFleet.use(servers: 2, definitions: [gated(recorder, Gate())]) { fleet in
            async let unknown = fleet.get("/v1/jobs/test/k?wait=60")
            try await awaitWaiters(1, fleet)
            try await fleet.fleet.enqueue(Work("quick"), key: "k")
            #expect(try await unknown.json["state"] == .string("succeeded"))

            let later = try await fleet.post(workJSON("later", "quick", #", "delay_ms": 300"#), "?wait=60", at: 1)
            #expect((later.status, later.json["state"]) == (200, .string("succeeded")), "\(later)")
            try await awaitWaiters(0, fleet)
        }
    }

    @Test("After the timeout the response has the current state, and no row is left")
    func timeOver() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(
            definitions: [gated(recorder, gate)], settings: ["GAIA_HTTP_WAIT_MS": "50"]
        ) { fleet in
            let enqueued = try await fleet.post(workJSON("k"), "?wait=60")
            #expect((enqueued.status, enqueued.json["status"]) == (202, .string("queued")), "\(enqueued)")
            #expect(enqueued.header("Location") == "/v1/jobs/test/k")
            try await recorder.awaitRun(of: "k")
            let shown = try await fleet.get("/v1/jobs/test/k?wait=60")
            #expect((shown.status, shown.json["state"]) == (200, .string("running")), "\(shown)")
            let again = try await fleet.post(workJSON("k"), "?wait=60")
            #expect((again.status, again.json["status"]) == (200, .string("duplicate")), "\(again)")
            let later = try await fleet.post(workJSON("later", "a", #", "delay_ms": 3600000"#), "?wait=60")
            #expect((later.status, later.json["status"]) == (202, .string("scheduled")), "\(later)")
            #expect(try await fleet.get("/v1/jobs/test/unknown?wait=60").isProblem(404))
            #expect(try await fleet.count("waiter") == 0)
            gate.open()
        }
        gate.open()
    }

    @Test("If the message about a job's end was lost, the request gets the result when its wait is over", .long)
    func lostMessage() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(definitions: [gated(recorder, gate)]) { fleet in
            async let enqueued = fleet.post(workJSON("k", "a", #", "delay_ms": 1"#), "?wait=60")
            try await awaitWaiters(1, fleet)
            // Without this row, the worker does not send the message.
            try await fleet.fleet.place.withPool { try await $0.script("select fixture.lose_waiters()") }
            gate.open()
            try await eventually("the job to end") { try await fleet.fleet.job("k")?.state == "succeeded" }
            // This ends the wait early, in the same way as the timeout.
            #expect(try await fleet.servers[0].process.stop(grace: .seconds(50)) == .exited(0))
            let answer = try await enqueued
            #expect((answer.status, answer.json["state"]) == (200, .string("succeeded")), "\(answer)")
        }
        gate.open()
    }

    @Test("A waiting request gets the reason if a worker rejects the job")
    func refused() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(Recorder())]) { fleet in
            // The schema allows it, so only the worker's code can tell.
            let invalid = try await fleet.post(
                #"{"type": "test.work.v1", "key": "k", "payload": {"text": "a", "number": -1}}"#, "?wait=60")
            #expect(invalid.isProblem(422, "'number' must not be negative"), "\(invalid)")
            #expect(
                invalid.json["code"] == .string("invalid_job") && invalid.json["job"]?["status"] == .string("invalid"))
            let unknown = try await fleet.post(#"{"type": "test.other.v1", "key": "k", "payload": {}}"#, "?wait=60")
            #expect(unknown.isProblem(422) && unknown.json["code"] == .string("invalid_job"), "\(unknown)")
            // The key can be used again.
            #expect(try await fleet.post(workJSON("k"), "?wait=60").json["state"] == .string("succeeded"))
        }
    }

    @Test("The rejection of another job with the same key ends only the wait for that job", .long)
    func refusedOther() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(definitions: [gated(recorder, gate)]) { fleet in
            async let waiting = fleet.post(workJSON("k"), "?wait=60")
            try await recorder.awaitRun(of: "k")
            // After the check of the ledger, as if both were enqueued at the same time.
            let record = try #require(try await fleet.fleet.job("k"))
            let other = Job(
                type: Work.type, key: "k", payload: Array(#"{"text":"other"}"#.utf8), replyTo: record.replyTo)
            try await fleet.fleet.enqueue([other])
            try await fleet.fleet.mailbox.wait(for: "the refusal") { contents in
                contents.events.contains { $0.type == "gaia.job.rejected" }
            }
            async let asked = fleet.get("/v1/jobs/test/k?wait=60")
            try await awaitWaiters(1, fleet)
            gate.open()
            #expect(try await waiting.json["state"] == .string("succeeded"))
            #expect(try await asked.json["state"] == .string("succeeded"))
        }
        gate.open()
    }

    @Test("No other job can take the key of a job that waits in its queue")
    func takenKey() async throws {
        try await HTTPFleet.use(workers: 0) { fleet in
            async let waiting = fleet.post(#"{"type": "gaia.noop.v1", "key": "k", "payload": {}}"#, "?wait=60")
            try await eventually("the job in its queue") {
                try await fleet.fleet.place.ready(in: "gaia.jobs.gaia") == 1
            }
            await #expect(throws: PostgresError.self) {
                try await fleet.fleet.store.pool.script(#"select gaia.enqueue('gaia.noop.v1', '{"other": 1}', 'k')"#)
            }
            _ = try await fleet.fleet.store.cancel(JobIdentity(subsystem: "gaia", key: "k"), reason: "it has ended")
            let answer = try await waiting
            #expect((answer.status, answer.json["state"]) == (200, .string("cancelled")), "\(answer)")
        }
    }

    @Test("If too many requests wait, the next one is rejected and its job is not enqueued")
    func bound() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(definitions: [gated(recorder, gate)], settings: ["GAIA_HTTP_WAITS": "1"]) { fleet in
            async let first = fleet.post(workJSON("k"), "?wait=60")
            try await recorder.awaitRun(of: "k")
            let second = try await fleet.post(workJSON("second", "quick"), "?wait=60")
            #expect(second.isProblem(503, "too many waiting requests"), "\(second)")
            #expect(second.header("Retry-After") != nil)
            #expect(try await fleet.get("/v1/jobs/test/k?wait=60").isProblem(503))
            gate.open()
            #expect(try await first.json["state"] == .string("succeeded"))
            let third = try await fleet.post(workJSON("second", "quick"), "?wait=60")
            #expect(third.json["state"] == .string("succeeded"), "\(third)")
            #expect(recorder.runs(of: "second").count == 1)
        }
        gate.open()
    }

    @Test("A server that stops answers all waiting requests first", .long)
    func shutdown() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(definitions: [gated(recorder, gate)]) { fleet in
            async let enqueued = fleet.post(workJSON("k"), "?wait=60")
            try await recorder.awaitRun(of: "k")
            async let asked = fleet.get("/v1/jobs/test/k?wait=60")
            try await awaitWaiters(1, fleet)
            // The job still runs. If the server waited for it or for the longest wait, 60 s, it would have to be killed.
            #expect(try await fleet.servers[0].process.stop(grace: .seconds(50)) == .exited(0))
            let (first, second) = (try await enqueued, try await asked)
            #expect((first.status, first.json["status"]) == (202, .string("queued")), "\(first)")
            #expect((second.status, second.json["state"]) == (200, .string("running")), "\(second)")
            #expect(try await fleet.count("waiter") == 0)
            gate.open()
            #expect(try await fleet.fleet.mailbox.result(of: "k").outcome == "succeeded")
        }
        gate.open()
    }

    @Test("When a client disconnects, its wait ends", .long)
    func hangUp() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        try await HTTPFleet.use(definitions: [gated(recorder, gate)], settings: ["GAIA_HTTP_WAITS": "1"]) { fleet in
            try await fleet.fleet.enqueue(Work("a"), key: "k")
            try await recorder.awaitRun(of: "k")
            let waiting = Task { try await fleet.get("/v1/jobs/test/k?wait=60") }
            try await awaitWaiters(1, fleet)
            waiting.cancel()
            await #expect(throws: (any Error).self) { try await waiting.value }
            try await awaitWaiters(0, fleet)
            // Another request can wait now.
            async let next = getWhenAdmitted("/v1/jobs/test/k?wait=60", fleet)
            try await awaitWaiters(1, fleet)
            gate.open()
            #expect(try await next.json["state"] == .string("succeeded"))
        }
        gate.open()
    }
}
