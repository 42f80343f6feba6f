import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("What the fleet shows about pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullStatusTests {
    private static let types =
        #", "types": [{"name": "demo.greet.v1", "timeout_ms": 3600000}, {"name": "demo.other.v1"}]"#

    private func row(_ name: String, in table: String) -> String {
        let line = table.split(separator: "\n").first { $0.hasPrefix("\(name) ") } ?? ""
        return line.split(separator: " ").joined(separator: " ")
    }

    @Test("The lists have a worker's release, slots and rate, and the time limits of its types")
    func lists() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("cutter", #", "slots": 4, "release": "1.4""# + Self.types)
            _ = try await pull.register("ada", #", "subsystems": ["session"]"#)
            var count = 0
            try await eventually("its rate") { () async throws -> Bool in
                // A job counts for only ten seconds, so more must follow.
                count += 1
                try await pull.enqueue("k\(count)")
                try await worker.send("complete", job: worker.claim())
                try await pull.store.askForReports()
                let workers = try await pull.store.workers().filter { ($0.rate ?? 0) > 0 }
                return workers.map(\.name) == ["cutter"]
            }
            try await pull.enqueue("running")
            _ = try await worker.claim()

            let token = try await pull.web.addToken("viewer", "view")
            let remote = try await Program.run(
                try Program.gaia, ["worker", "list"], environment: ["GAIA_URL": pull.web.url, "GAIA_TOKEN": token])
            for table in [remote.output, try await pull.gaia("worker", "list")] {
                let cutter = row("cutter", in: table)
                #expect(cutter.hasPrefix("cutter live pull 1.4 here 1 4 ") && cutter.hasSuffix("demo 1/4"), "\(table)")
            }
            #expect(try await pull.gaia("status").contains("cutter"))
            let sessions = try await pull.gaia("session", "list")
            #expect(sessions.contains("ada") && !sessions.contains("cutter"), "\(sessions)")
            let demand = try #require(try await pull.store.demand(of: "demo", queued: nil))
            #expect([demand.workers, demand.slots, demand.running] == [1, 4, 1])

            let types = try await pull.gaia("types", "list")
            for (type, limit) in [("demo.greet.v1", " 1 h"), ("demo.other.v1", " none"), ("session.task.v1", " none")] {
                #expect(row(type, in: types).contains(limit), "\(types)")
            }

            try await pull.store.pool.script(
                "select fixture.set_time('worker renewed', now() - interval '1 day', '{cutter}')")
            #expect(try await pull.gaia("job", "explain", "running").contains("has lost its connection"))
        }
    }

    @Test("The list of types fails if the database does not answer")
    func typesWithoutLedger() async throws {
        let run = try await Program.run(
            try Program.gaia, ["types", "list"], environment: ["GAIA_DATABASE_URL": "postgres://gaia@127.0.0.1:1/gaia"])
        #expect(run.status == .exited(69), "\(run.output)")
    }
}
