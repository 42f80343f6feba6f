import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("History", .timeLimit(.minutes(10)))
struct HistoryTests {
    private static let failure = JobFailure(.permanent, code: "no", message: "no")

    private static func counts(succeeded: Int) -> HistoryCounts {
        var counts = HistoryCounts(OutcomeCounts(succeeded: succeeded))
        counts.run.add(.seconds(2), times: succeeded)
        return counts
    }

    private static func outcomes(_ ledger: Ledger) async throws -> OutcomeCounts {
        try await ledger.store.history(over: .day).total.outcomes
    }

    private static func request(_ key: String, age: Duration?) -> ClaimRequest {
        let plain = Ledger.request(key)
        return ClaimRequest(
            job: plain.job, payload: plain.payload, attemptsMax: 5,
            publishedAt: age.map { WallClock.milliseconds - $0.milliseconds })
    }

    @Test("The ledger counts each end other than a success once, and a retry changes no count")
    func ends() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let settlements: [(String, Settlement)] = [
                ("good", .succeed(output: "null")), ("bad", .discard(Self.failure)),
                ("unsure", .markIndeterminate(Self.failure)), ("back", .handBack),
            ]
            for (key, settlement) in settlements {
                let ownership = try await ledger.own(key, by: worker)
                // As after a lost answer.
                for _ in 0..<2 { _ = try await ledger.complete(key, ownership, settlement) }
            }
            for key in ["back", "early"] { _ = try await ledger.store.cancel(Ledger.identity(key), reason: "off") }
            #expect(try await ledger.claim(Ledger.request("early"), by: worker).word == "ended as cancelled")
            try await ledger.pool.script("select gaia.retry('test', 'bad')")
            #expect(try await Self.outcomes(ledger) == OutcomeCounts(discarded: 1, cancelled: 2, indeterminate: 1))

            try await ledger.pool.script("select gaia.resolve('test', 'unsure', 'succeeded')")
            #expect(try await Self.outcomes(ledger).succeeded == 1)
        }
    }

    @Test("An erasure counts the jobs that it cancels, and not those that had ended")
    func erasure() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            _ = try await ledger.complete("bad", try await ledger.own("bad", by: worker), .discard(Self.failure))
            let unsure = try await ledger.own("unsure", by: worker)
            _ = try await ledger.complete("unsure", unsure, .markIndeterminate(Self.failure))
            try await ledger.own("running", by: worker)
            try await ledger.pool.script(
                """
                select fixture.list_as_erased('zoe'), fixture.set_subject('zoe');
                select fixture.set_payload(payload, array[key]) from gaia.job
                """)
            #expect(try await Self.outcomes(ledger) == OutcomeCounts(discarded: 1, cancelled: 1, indeterminate: 1))
        }
    }

    @Test("Each period has the same sums before and after the leader has added them up")
    func folding() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            let term = try await store.beginTerm(name: "d")
            // In the middle of the current and the previous period.
            let minutes = [30, 90, 36 * 60, 10 * 1_440, 130 * 1_440]
            try await store.addHistory(minutes.map { ("test.do.v1", .seconds($0 * 60), Self.counts(succeeded: 1)) })
            for type in ["test.do.v1", "test.other.v1", "mail.send.v1"] {
                try await store.addHistory([(type, .seconds(1_800), Self.counts(succeeded: 10))])
            }
            let expected: [(HistoryPeriod, Int, Int)] = [
                (.hour, 11, 1), (.day, 12, 1), (.week, 13, 1), (.quarter, 14, 1),
            ]
            for _ in 0..<2 {
                for (period, current, previous) in expected {
                    let history = try await store.history(of: "test.do.v1", over: period)
                    #expect(history.points.count == period.steps && history.previous.count == period.steps)
                    #expect(history.total == Self.counts(succeeded: current), "\(period)")
                    #expect(history.previousTotal == Self.counts(succeeded: previous), "\(period)")
                    #expect(try await store.history(of: "test", over: period).total.run.total == current + 10)
                    #expect(try await store.history(over: period).total.run.total == current + 20)
                    let totals = try await store.historyTotals(over: period).types
                    #expect(totals.map(\.outcomes.succeeded) == [10, current, 10] && totals.first?.meanRun == 2)
                    let earlier = try await store.historyTotals(over: period, previous: true).types
                    #expect(earlier.map(\.outcomes.succeeded) == [previous])
                }
                #expect(try await !store.foldHistory(term: term + 1, atMost: 1))
                while try await store.foldHistory(term: term, atMost: 3) {}
                try await store.retainHistory(term: term)
            }
        }
    }

    @Test("Retention deletes minutes first and days last")
    func retention() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.store.addHistory(
                [1, 3, 20, 200].map { ("test.do.v1", .seconds($0 * 86_400), Self.counts(succeeded: 1)) })
            try await ledger.store.foldHistory(term: term)
            while try await ledger.store.retainHistory(term: term, atMost: 2) {}
            let statement = PostgresStatement(
                name: "test-history",
                sql: "select count(*) from gaia.history where scope = '*' group by step_s order by step_s")
            #expect(try await ledger.pool.execute(statement).map { try $0.get(0, as: Int.self) } == [1, 2, 3])
        }
    }

    @Test("A report that arrives again, or after a later one, is added once")
    func repeats() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for report: Int64 in [1, 1, 2, 1, 2] {
                try await ledger.store.addHistory(
                    [("test.do.v1", .zero, Self.counts(succeeded: 1))], sender: 7, report: report)
            }
            #expect(try await Self.outcomes(ledger).succeeded == 2)
        }
    }

    @Test("While the ledger takes no reports, a process keeps a bounded number of them and loses no count")
    func outage() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let recorder = HistoryRecorder(store: ledger.store, logger: Ledger.logger)
            let ownership = Ownership(token: 1, attempt: 1, attemptsMax: 1, remaining: nil, wait: .seconds(1))
            try await ledger.pool.script("alter table gaia.history_entry add constraint down check (false)")
            for _ in 0..<150 {
                recorder.count(.succeed(output: "null"), of: "test.do.v1", ownership, ran: .seconds(2))
                await #expect(throws: PostgresError.self) { try await recorder.send() }
            }
            #expect(recorder.unsentCount == HistoryRecorder.unsentMax)
            try await ledger.pool.script("alter table gaia.history_entry drop constraint down")
            async let other: Void = recorder.send()
            await recorder.finish()
            try await other
            let total = try await ledger.store.history(over: .day).total
            #expect(total.outcomes.succeeded == 150 && total.wait.mean == 1 && total.run.mean == 2)
        }
    }

    @Test("Without a leader, a read says when it misses counts")
    func behind() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                "insert into gaia.history_entry (type, cancelled) select 'test.do.v1', 1 from generate_series(1, 10001)"
            )
            #expect(try await !ledger.store.history(over: .day).isComplete)
            try await ledger.store.foldHistory(term: try await ledger.store.beginTerm(name: "d"))
            let history = try await ledger.store.history(over: .day)
            #expect(history.isComplete && history.total.outcomes.cancelled == 10_001)
        }
    }

    @Test("A release is marked once, in its subsystem and for the fleet")
    func releases() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for (subsystem, release) in [("test", "1"), ("test", "2"), ("test", "1"), ("mail", "2"), ("mail", "3")] {
                _ = try await ledger.store.register(
                    WorkerRegistration(
                        name: "w", host: "here", processID: 1, subsystems: [subsystem], slots: 1, release: release),
                    lease: .seconds(60))
            }
            #expect(try await ledger.store.history(of: "test.do.v1", over: .day).releases.map(\.name) == ["1", "2"])
            #expect(try await ledger.store.history(of: "mail", over: .day).releases.map(\.name) == ["2", "3"])
            #expect(try await ledger.store.history(over: .day).releases.map(\.name) == ["1", "2", "3"])
        }
    }

    @Test(
        "The first attempt has waited since the time in the message, a later one has no wait, and a retry starts it again"
    )
    func wait() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, request) = (try await ledger.worker(), Self.request("k", age: .seconds(7_200)))
            let first = try #require(try await ledger.claim(request, by: worker).ownership)
            #expect(try #require(first.wait) >= .seconds(7_200))
            _ = try await ledger.complete("k", first, .handBack)
            let second = try await ledger.own("k", by: worker)
            #expect(second.wait == nil)
            #expect(try await ledger.record("k").waited == first.wait)
            _ = try await ledger.complete("k", second, .discard(Self.failure))
            try await ledger.pool.script("select gaia.retry('test', 'k')")
            let third = try #require(try await ledger.claim(request, by: worker).ownership)
            #expect(try #require(third.wait) < .seconds(7_200))
        }
    }

    @Test("The wait is unknown if a message has no time, or one that cannot be right")
    func unknownWait() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let ages: [Duration?] = [nil, .seconds(-7_200), .seconds(1_000 * 86_400)]
            for (number, age) in ages.enumerated() {
                let answer = try await ledger.claim(Self.request("k\(number)", age: age), by: worker)
                let record = try await ledger.record("k\(number)")
                #expect(answer.word == "claimed" && answer.ownership?.wait == nil)
                #expect(record.lacksPublishTime && record.queuedAt == nil && record.waited == nil)
            }
        }
    }

    @Test("A job keeps its publish time while its type is paused")
    func pausedWait() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            _ = try await ledger.store.store([Self.request("k", age: .seconds(7_200))], by: worker)
            _ = try await ledger.store.pick(Pick(subsystem: "test", types: nil, owner: worker, id: "p", wanted: 1))
            let ownership = try await ledger.own("k", by: worker)
            #expect(try #require(ownership.wait) >= .seconds(7_200))
        }
    }
}
