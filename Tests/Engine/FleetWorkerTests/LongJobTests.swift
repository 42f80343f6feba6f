import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import PostgresClient
import TestSupport
import Testing

@Suite("Long jobs, whose messages the ledger takes over", .timeLimit(.minutes(30)))
struct LongJobTests {
    private func count(_ fleet: TestFleet, _ rows: String) async throws -> Int {
        try await fleet.store.pool.execute(PostgresStatement(name: rows, sql: "select from \(rows)")).count
    }

    @Test(
        "The job gets one reply, and leaves nothing behind",
        arguments: ["ends", "is handed back", "is lost by the database"])
    func handOver(_ fate: String) async throws {
        let (recorder, gate) = (Recorder(), Gate())
        let blocking = Work.definition(recorder) { work, _ in
            try await gate.pass()
            return work.text
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let worker = try await fleet.addWorker([blocking]) {
                $0.handOver = .milliseconds(100)
                $0.drain = .zero
            }
            try await fleet.enqueue(Work("a"), key: "k", correlationID: "c")
            try await eventually("the ledger to take over") {
                try await count(fleet, "gaia.scheduled_job where reason = 'recheck'") == 1
            }
            if fate == "is handed back" {
                try await worker.stop()
                try await fleet.addWorker([blocking])
            } else if fate == "is lost by the database" {
                try await fleet.store.pool.script(
                    "select fixture.lose_jobs(); select fixture.lose_scheduled_rows(); select fixture.lose_waiters()")
            }
            gate.open()
            #expect(try await fleet.mailbox.reply("c").outcome == "succeeded")
            try await eventually("nothing to stand in for the message") {
                try await count(fleet, "gaia.scheduled_job") + count(fleet, "gaia.waiter") == 0
            }
            if fate == "ends" { #expect(recorder.runs.count == 1) }
        }
    }
}
