import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Searching for jobs")
struct JobSearchTests {
    /// The first half was created in one moment. The order of the rows is not that of their times.
    private static let jobs = """
        select fixture.add_job('k-' || n, 'succeeded', s, s || '.do.v1', created_at => to_timestamp(1000000 + greatest(n, 9000)),
            subject => case n % 3 when 0 then 'big' when 1 then 'c_' || n % 500 end,
            run => case when n % 3 = 2 then 'large' when n < 9 then 'small' end)
        from generate_series(1, 18000) n, lateral (select case when n % 2 = 0 then 'a' else 'b' end as s) x
        order by md5(n::text);
        select fixture.end_jobs('discarded',
            array(select key from gaia.job where subsystem = 'a' and length(key) = 7 or key like 'k-1___'));
        select fixture.end_jobs('indeterminate', '{k-5}');
        """

    @Test("Steps without time lead to every match once, in the order of creation", .long, arguments: [false, true])
    func walk(oldestFirst: Bool) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(Self.jobs)
            let (from, until): (Int64, Int64) = (1_010_000_000_000, 1_012_000_000_000)
            let range = "created_at >= to_timestamp(1010000) and created_at < to_timestamp(1012000)"
            let cases: [(JobFilter, String)] = [
                (JobFilter(), "true"), (JobFilter(subject: "b"), "subject = 'big'"),
                (JobFilter(subject: "c"), "subject <> 'big'"), (JobFilter(subject: "c%"), "false"),
                (JobFilter(subject: "c_4", type: "a"), "starts_with(subject, 'c_4') and subsystem = 'a'"),
                (JobFilter(subject: "c_4", isExact: true), "subject = 'c_4'"),
                (JobFilter(run: "large"), "run = 'large'"), (JobFilter(run: "small"), "run = 'small'"),
                (JobFilter(key: "k-17"), "key like 'k-17%'"), (JobFilter(state: "running"), "false"),
                (JobFilter(state: "discarded"), "state = 'discarded'"),
                (JobFilter(state: "indeterminate"), "key = 'k-5'"),
                (JobFilter(type: "b.do.v1", from: from, until: until), "subsystem = 'b' and \(range)"),
                (JobFilter(subject: "big", from: from, until: until), "subject = 'big' and \(range)"),
            ]
            for (filter, condition) in cases {
                var (found, cursor): ([JobMatches.Job], String?) = ([], nil)
                repeat {
                    let page = try await ledger.store.jobs(
                        matching: filter, oldestFirst: oldestFirst, after: cursor, atMost: 700, within: .zero)
                    (found, cursor) = (found + page.jobs, page.next)
                } while cursor != nil
                let sql = "select key from fixture.job where \(condition)"
                let rows = try await ledger.pool.execute(PostgresStatement(name: "test-\(sql.hashValue)", sql: sql))
                let expected = try rows.map { try $0.get(0, as: String.self) }
                #expect(found.map(\.identity.key).sorted() == expected.sorted(), "\(filter)")
                let times = found.map(\.createdAt)
                #expect(times == times.sorted { oldestFirst ? $0 < $1 : $0 > $1 }, "\(filter)")
                #expect(try await ledger.store.count(filter, within: .seconds(600)) == JobCount(jobs: expected.count))
            }
        }
    }

    @Test("A search says when its time ran out, and counts only what its caller can see", .long)
    func coverage() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(Self.jobs)
            let store = ledger.store
            let cut = try await store.search(JobFilter(state: "running"), within: .zero)
            #expect(cut.total == JobCount(isExact: false) && cut.page.next != nil && cut.page.searchedTo != nil)
            let rare = try await store.search(JobFilter(state: "indeterminate"), within: .zero)
            #expect(rare.total == JobCount(jobs: 1) && rare.page.next == nil)

            var filter = JobFilter(subject: "big")
            (filter.access.readable, filter.access.hidden) = ([], ["a"])
            #expect(try await store.count(filter, within: .seconds(600)) == JobCount(jobs: 3_000))
            #expect(filter.description.hasSuffix("except those of hidden types"))
            (filter.subject, filter.key) = ("", "k-18000")
            #expect(try await store.jobs(matching: filter).jobs.map(\.subject) == [nil])
            filter.access.seesAll = false
            #expect(try await store.count(filter) == JobCount())
            (filter.key, filter.access.readable, filter.access.user) = ("", ["a"], "c_4")
            #expect(try await store.count(filter) == JobCount(jobs: 12))
            // With this subject, the search reads the index of keys.
            (filter.access.readable, filter.access.user, filter.access.keyPrefix) = (["*"], "big", "k-")
            for key in ["1799", "k-1799"] {
                filter.key = key
                #expect(try await store.count(filter, within: .seconds(600)) == JobCount(jobs: 3))
            }
            await #expect(throws: InvalidCursor.self) { try await store.jobs(matching: JobFilter(), after: "1/x") }
        }
    }

    @Test("A filter reads its own fields, and refuses wrong ones")
    func fields() throws {
        let filter = try JobFilter(fields: ["subject": "acme*", "state": "discarded", "from": "2026-01-31 08:00"])
        #expect(
            filter.description == "discarded jobs whose subject starts with 'acme', created from 2026-01-31T08:00:00Z")
        #expect(try JobFilter(fields: filter.fields) == filter)
        let wrong = [
            ["state": "failed"], ["from": "soon"], ["from": "1h", "until": "2h"], ["exact": "true"], ["cause": "x"],
        ]
        for fields in wrong { #expect(throws: InvalidJobFilter.self) { try JobFilter(fields: fields) } }
    }
}
