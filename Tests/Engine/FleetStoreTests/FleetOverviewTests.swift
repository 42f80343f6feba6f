import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("The overview for gaia top", .timeLimit(.minutes(30)))
struct FleetOverviewTests {
    @Test("The overview counts scheduled, due, held and discarded jobs, and names the leader")
    func tells() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            #expect(try await ledger.store.overview().leader == nil)
            _ = try await ledger.worker()
            try await ledger.pool.script(
                """
                select gaia.enqueue('test.work.v1', '{}', 'k-' || n, delay => interval '1 day') from generate_series(1, 5) n;
                select gaia.enqueue('test.work.v1', '{}', 'due-' || n) from generate_series(1, 3) n;
                """)
            let overview = try await ledger.store.overview()
            #expect((overview.scheduledJobs, overview.overdue, overview.held, overview.discardedJobs) == (8, 3, 0, 0))
            #expect(overview.workers == 1 && overview.leader == nil && overview.overdueSeconds >= 0)
            #expect(overview.sessions > 0 && overview.sessions < overview.sessionsMax)
        }
    }

    @Test("Counts stop at the limit")
    func bounded() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                """
                select fixture.add_scheduled_row('k-' || n, 'retry') from generate_series(1, \(FleetStore.countMax + 2_000)) n
                """)
            let overview = try await ledger.store.overview()
            #expect((overview.scheduledJobs, overview.overdue) == (10_000, 10_000))
        }
    }
}

@Suite("Histograms of durations")
struct LatencyCountsTests {
    @Test("A quantile is accurate to within its bucket, and nil without values")
    func quantiles() throws {
        var counts = LatencyCounts()
        #expect(counts.quantile(0.5) == nil)
        for milliseconds in 1...1_000 { counts.add(.milliseconds(milliseconds)) }
        #expect(counts.total == 1_000)
        for share in [0.05, 0.5, 0.95, 0.99] {
            let quantile = try #require(counts.quantile(share))
            // The values end in the middle of the last bucket, so the estimate is only as good as its width.
            #expect(abs(quantile - share) / share < (share < 0.9 ? 0.05 : 0.19), "\(share): \(quantile)")
        }
        var long = LatencyCounts()
        long.add(.seconds(400 * 86_400))
        #expect(long.quantile(0.5) == LatencyCounts.bounds.last)
    }

    @Test("Jobs that are 30 % slower have a higher median, however long they take", arguments: 2...9)
    func slower(exponent: Int) throws {
        let time = Duration.microseconds((0..<exponent).reduce(1) { product, _ in product * 10 })
        var (before, after) = (LatencyCounts(), LatencyCounts())
        before.add(time, times: 10)
        after.add(time * 1.3, times: 10)
        let (old, new) = (try #require(before.quantile(0.5)), try #require(after.quantile(0.5)))
        #expect(new > old * 1.15)
        let (oldMean, newMean) = (try #require(before.mean), try #require(after.mean))
        #expect(abs(newMean / oldMean - 1.3) < 0.001)
    }

    @Test(
        "The difference of two readings contains what happened in between, and is nil if a count is lower than before")
    func differences() {
        var (earlier, later) = (LatencyCounts(), LatencyCounts())
        earlier.add(.milliseconds(1))
        later.add(earlier)
        later.add(.seconds(3))
        #expect(later.since(earlier)?.total == 1)
        #expect((later.since(earlier)?.quantile(0.5)).map { (2.5...4).contains($0) } == true)
        #expect(earlier.since(later) == nil)
    }
}
