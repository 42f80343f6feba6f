import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@Suite("The history of a worker's jobs", .timeLimit(.minutes(10)))
struct WorkerHistoryTests {
    @Test(
        "A worker that stops has counted each job once, and the waits that it knows", .long,
        arguments: ["fifo", "fair"])
    func counts(mode: String) async throws {
        // A worker that stops has only two seconds to send its counts.
        var total = try await history(mode)
        for _ in 0..<2 where total.run.total < 2 { total = try await history(mode) }
        #expect(total.outcomes == OutcomeCounts(succeeded: 1, discarded: 1))
        #expect(total.run.total == 2 && total.wait.total == 2 && total.wait.seconds >= 14_400)
    }

    private func history(_ mode: String) async throws -> HistoryCounts {
        let work = Work.definition(Recorder()) { work, _ in
            if work.text == "bad" { throw JobFailure(.permanent, code: "no", message: "no") }
            return work.text
        }
        return try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.remember(subsystems: ["test"])
            try await fleet.store.pool.script("select fixture.force_mode('\(mode)', '{test}')")
            let worker = try await fleet.addWorker([work])
            let published = WallClock.milliseconds - 7_200_000
            for (key, id) in [("good", "first"), ("bad", "second"), ("good", "repeat")] {
                let job = try Job(Work(key), key: key, replyTo: fleet.mailbox.replyQueue, correlationID: id)
                try await fleet.publish([job.message(publishedAt: published)])
                _ = try await fleet.mailbox.reply(id)
            }
            try await worker.stop()
            return try await fleet.store.history(of: Work.type.name, over: .day).total
        }
    }
}
