import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Moving a waiting job")
struct RescheduleTests {
    private func refusal(_ ledger: Ledger, _ key: String, after delay: Duration = .seconds(7_200)) async throws
        -> String
    {
        do { _ = try await ledger.store.reschedule(Ledger.identity(key), after: delay) } catch let error
            as PostgresError
        {
            return error.message
        }
        return "no error"
    }

    private func add(
        _ ledger: Ledger, _ key: String, delay: Duration?, expiry: JobExpiry? = nil, after: [Upstream] = []
    )
        async throws
    {
        var job = Job(type: "test.do.v1", key: key, payload: Array("{}".utf8))
        job.expiry = expiry
        #expect(
            try await ledger.store.schedule([JobDocument(job: job, payload: "{}", delay: delay, after: after)]) == [
                .scheduled
            ])
    }

    @Test("A delayed job moves both ways, and one that waits for other jobs still waits")
    func moves() async throws {
        try await Ledger.with { ledger in
            try await add(ledger, "k", delay: .seconds(600))
            try await add(ledger, "next", delay: nil, after: ["test/k"])
            let due = try await ledger.store.reschedule(Ledger.identity("k"), after: .seconds(86_400))
            #expect(try await ledger.record("k").notBefore == due)
            #expect(try await ledger.scheduledJob("k").map { $0.due > 3_600_000 } == true)
            #expect(try await ledger.store.reschedule(Ledger.identity("next"), after: .zero) != nil)
            #expect(try await ledger.store.due(atMost: 10).isEmpty)
            _ = try await ledger.store.reschedule(Ledger.identity("k"), to: 0)
            #expect(try await ledger.store.due(atMost: 10).map(\.job.key) == ["k"])
            #expect(try await ledger.store.reschedule(Ledger.identity("absent")) == nil)
        }
    }

    @Test("A job that cannot move says why")
    func refusals() async throws {
        try await Ledger.with { ledger in
            try await add(ledger, "due", delay: nil)
            try await add(ledger, "expiring", delay: .seconds(600), expiry: .after(.seconds(3_600)))
            try await add(ledger, "cancelled", delay: .seconds(600))
            _ = try await ledger.store.cancel(Ledger.identity("cancelled"), reason: "no")
            _ = try await ledger.own("running", by: try await ledger.worker())
            try await ledger.pool.script("select fixture.add_job('queued', 'queued', finished_at => null)")
            let reasons = [
                ("due", "it is due"), ("queued", "it is due"), ("expiring", "it expires"),
                ("cancelled", "gaia job retry"),
                ("running", "it is running"),
            ]
            for (key, words) in reasons { #expect(try await refusal(ledger, key).contains(words), "\(key)") }
        }
    }
}
