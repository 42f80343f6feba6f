import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import PostgresClient
import TestSupport
import Testing

/// Jobs that are in the ledger before a worker gets them: from SQL, delayed, or from a schedule.
@Suite("Jobs in the ledger that cannot run", .wholeProduct, .timeLimit(.minutes(30)))
struct RefusalTests {
    private func enqueue(_ fleet: TestFleet, _ arguments: String, by function: String = "enqueue") async throws {
        try await fleet.place.withPool { pool in try await pool.script("select gaia.\(function)(\(arguments))") }
    }

    @Test("A worker that cannot claim its jobs is not ready and says why, until it can claim them again", .long)
    func stalled() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let worker = try await programs.serve("worker", "stalled", AdminClient.listening)
                let page = try await AdminClient(of: worker)
                let job = Job(
                    type: NoopParameters.type, key: "k", payload: Array("{}".utf8), replyTo: fleet.mailbox.replyQueue)
                try await fleet.place.withPool { pool in
                    try await pool.withTransaction { session in
                        try await session.script("lock table gaia.job in exclusive mode")
                        try await fleet.enqueue([job])
                        try await eventually("the worker to be unready") { try await page.get("/readyz").status == 503 }
                        try await eventually("the check 'claims' to fail") {
                            try await page.health("claims").document["status"] == .string("fail")
                        }
                        try await eventually("gaia status to report it") {
                            let run = try await Program.run(
                                try Program.gaia, ["status", "--check", "--quick"], environment: fleet.place.environment
                            )
                            return run.status == .exited(1) && run.output.contains("claimed none for")
                        }
                    }
                }
                #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
                try await eventually("the worker to be ready") { try await page.get("/readyz").status == 200 }
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }
}
