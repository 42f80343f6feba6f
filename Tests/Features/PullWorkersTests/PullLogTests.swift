import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("The logs of pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullLogTests {
    private let identity = JobIdentity(subsystem: "demo", key: "k")

    @Test("Lines come with progress and outcomes, and repeats and other workers add none")
    func lines() async throws {
        try await PullFleet.use { pull in
            try await pull.enqueue("k")
            let (worker, other) = try await (pull.register("a"), pull.register("b"))
            let job = try await worker.claim()
            let first = #", "log_offset": 0, "log": ["a\u0000\ud83d", {"level": "error", "text": "b"}]"#
            for _ in 1...2 { #expect(try await worker.send("progress", job: job, first).status == 200) }
            #expect(try await other.send("progress", job: job, #", "log": ["forged"]"#).status == 409)
            for wrong in [
                #""log": "a""#, #""log": [1]"#, #""log": [{"level": "loud", "text": ""}]"#, #""log_offset": 1"#,
            ] {
                #expect(try await worker.send("complete", job: job, ", " + wrong).status == 422, "\(wrong)")
            }
            let many = (3...1_000).map { "\"\($0)\"" }.joined(separator: ",")
            for _ in 1...2 {
                #expect(try await worker.send("complete", job: job, #", "log": [\#(many)]"#).status == 200)
            }
            let lines = try await pull.store.log(of: identity)
            #expect(lines.prefix(2).map { "\($0.level) \($0.text)" } == ["info a\u{FFFD}\u{FFFD}", "error b"])
            #expect(lines.dropFirst(2).compactMap { Int($0.text) } == Array(3...200) + Array(701...1_000))
        }
    }

    @Test("A line has the time that its worker gives it, within the time of its attempt")
    func times() async throws {
        try await PullFleet.use { pull in
            try await pull.enqueue("k")
            let worker = try await pull.register("a")
            let job = try await worker.claim()
            try await pull.store.pool.script("select fixture.set_time('job claimed', '2020-01-01 00:00Z')")
            let lines: [String] = [0, 1_600_000_000_000, 1 << 53].map { (time: Int) in
                #"{"text": "a", "at_ms": \#(time)}"#
            }
            let members = #", "log_offset": 7, "log": [\#(lines.joined(separator: ","))]"#
            #expect(try await worker.send("complete", job: job, members).status == 200)
            let days = try await pull.store.log(of: identity).map { String($0.at.prefix(10)) }
            #expect(days.prefix(2) == ["2020-01-01", "2020-09-13"])
            #expect(try await pull.web.count("job_log where at between now() - interval '1 day' and now()") == 1)
        }
    }

    @Test("An outcome counts although its lines cannot be stored, and the response says so", .long)
    func refused() async throws {
        try await PullFleet.use { pull in
            try await pull.store.pool.script("alter table gaia.job_log add check (false)")
            try await pull.enqueue("k")
            let worker = try await pull.register("a")
            let receipt = try await worker.send("complete", job: worker.claim(), #", "log": ["a"]"#).json["jobs"]?[0]
            #expect(receipt?["state"]?.string == "succeeded" && receipt?["log_failed"]?.text() == "true")
        }
    }
}
