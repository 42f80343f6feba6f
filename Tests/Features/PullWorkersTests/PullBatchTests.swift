import FeatureTestKit
import FleetModel
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Pull workers that complete and claim in one request", .wholeProduct, .timeLimit(.minutes(30)))
struct PullBatchTests {
    /// The members that complete these jobs and claim the next.
    private static func completing(_ jobs: [JSONValue], request: String, atMost count: Int) -> String {
        let claims = JSONValue.array(jobs.map { .object(["id": $0["id"] ?? .null, "token": $0["token"] ?? .null]) })
        return #", "jobs": \#(claims.text()), "claim": {"request": "\#(request)", "max": \#(count)}"#
    }

    @Test("The next job of a group comes with the completion of the last, and a repeat gets the same answer")
    func group() async throws {
        try await PullFleet.use { pull in
            try await pull.fleet.place.withPool {
                try await $0.script(
                    "select gaia.enqueue('demo.greet.v1', '{}', k, group_name => 'g') from unnest(array['b', 'a']) k")
            }
            try await eventually("both jobs to wait") { try await pull.web.count("backlog where state <> 'new'") == 2 }
            let worker = try await pull.register("w", #", "subsystems": ["demo"], "slots": 5"#)
            let first = try await worker.claim()
            let members = Self.completing([first], request: "next", atMost: 5)
            let answer = try await worker.send("complete", members)
            let next = try #require(answer.json["claim"]?["jobs"]?[0], "\(answer)")
            #expect([first, next].map { $0["key"]?.string } == ["b", "a"] && next["group"]?.string == "g")
            #expect(next["token"]?.int ?? 0 > first["token"]?.int ?? 0)
            #expect(try await worker.send("complete", members).text == answer.text)
        }
    }

    @Test("Many workers run each job once, and a job that is locked holds up only its own request", .long)
    func many() async throws {
        try await PullFleet.use { pull in
            let stuck = try await pull.register("stuck", #", "subsystems": ["demo"]"#)
            try await pull.enqueue("locked")
            let locked = try await stuck.claim()
            for number in 1...200 { try await pull.enqueue("k\(number)") }
            try await eventually("the jobs to wait") { try await pull.web.count("backlog") == 201 }
            try await pull.fleet.place.withPool { pool in
                try await pool.withTransaction { session in
                    try await session.script("select from gaia.job where key = 'locked' for update")
                    // Its answer depends on how long the lock lasts. The repeat below gives the outcome.
                    async let _ = stuck.send("complete", job: locked)
                    let keys = try await Self.drain(pull, workers: 8)
                    #expect(keys.count == 200 && Set(keys).count == 200)
                }
            }
            let repeated = try await stuck.insist { try await stuck.send("complete", job: locked) }
            #expect(repeated.status == 200)
            _ = try await pull.fleet.mailbox.wait(for: "all results") { Set($0.results.map(\.id)).count == 201 }
            try await eventually("an empty backlog") { try await pull.web.count("backlog") == 0 }
        }
    }

    /// - Returns: the keys of the jobs that the workers got.
    private static func drain(_ pull: PullFleet, workers: Int) async throws -> [String] {
        try await withThrowingTaskGroup(of: [String].self) { group in
            for number in 1...workers {
                group.addTask {
                    let worker = try await pull.register("w\(number)", #", "subsystems": ["demo"], "slots": 8"#)
                    var (keys, jobs): ([String], [JSONValue]) = ([], [])
                    repeat {
                        let members = completing(jobs, request: "r\(keys.count)", atMost: number)
                        let answer = try await worker.insist { try await worker.send("complete", members) }
                        #expect(answer.status == 200, "\(answer)")
                        jobs = answer.json["claim"]?["jobs"]?.array ?? []
                        keys += jobs.compactMap { $0["key"]?.string }
                    } while !jobs.isEmpty
                    return keys
                }
            }
            return try await group.reduce([], +)
        }
    }

    @Test("Metrics count an attempt under the type of its job", .long)
    func metrics() async throws {
        try await PullFleet.use(settings: AdminClient.listening) { pull in
            let worker = try await pull.register("w")
            try await pull.enqueue("k")
            try await worker.send("complete", job: worker.claim())
            let metrics = try await AdminClient(of: pull.web.servers[0].process).get("/metrics").text
            #expect(metrics.contains(#"gaia_jobs_total{outcome="succeeded",subsystem="demo",type="demo.greet.v1"} 1"#))
            for stage in ["run", "settle"] {
                #expect(metrics.contains(#"gaia_job_stage_seconds_count{stage="\#(stage)",subsystem="demo""#))
            }
            #expect(metrics.contains(#"gaia_worker_jobs_total{part="web",what="succeeded"} 1"#))
        }
    }

    @Test("The schema of a registered type checks payloads at the entrance", .long)
    func schemas() async throws {
        try await PullFleet.use { pull in
            let schema = #"{"type": "object", "required": ["name"]}"#
            _ = try await pull.register("w", #", "types": [{"name": "demo.greet.v1", "schema": \#(schema)}]"#)
            #expect(try await pull.gaia("types").contains("demo.greet.v1"))
            try await eventually("gaia web to know the schema") {
                try await pull.web.post(
                    #"{"type": "demo.greet.v1", "key": "k\#(UInt64.random(in: 0 ... .max))", "payload": {}}"#
                )
                .isProblem(422, "'name' is missing")
            }
        }
    }
}
