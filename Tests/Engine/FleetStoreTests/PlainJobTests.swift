import FleetModel
import FleetStore
import FleetTestKit
import Testing

/// A plain job has only its row in gaia.job. It has short statements for its first claim and its success.
@Suite("Plain jobs")
struct PlainJobTests {
    @Test("The short statements and the general ones write the same row, and give the same answers")
    func sameRow() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            func request(_ key: String, isStored: Bool) -> ClaimRequest {
                var job = Job(
                    type: "test.do.v1", key: key, payload: [], replyTo: "r", correlationID: "c", subject: "s",
                    traceparent: "t", backoff: .fixed(.seconds(1)), producer: "p")
                job.headers = ["tenant": "acme"]
                return ClaimRequest(job: job, payload: "{}", attemptsMax: 7, isRepeatable: false, isStored: isStored)
            }
            func differentRows() async throws -> [String] {
                try await ledger.lines(
                    """
                    select distinct regexp_replace((to_jsonb(job) - 'key')::text, '"2[-0-9]+T[^"]*"', 'TIME', 'g')
                    from fixture.job
                    """)
            }
            let short = try #require(try await ledger.claim(request("short", isStored: false), by: worker).ownership)
            let general = try #require(try await ledger.claim(request("general", isStored: true), by: worker).ownership)
            #expect(short.place != nil && general.place != nil)
            var moved = general
            moved.place = short.place
            #expect(short == moved)
            #expect(try await differentRows().count == 1)

            // Without a place, a success gets the general statement.
            let success = Completion(
                identity: Ledger.identity("general"), owner: worker, token: general.token, attempt: 1,
                settlement: .succeed(output: "1"))
            #expect(try await !ledger.store.complete([success], worker: "w").contains(.fenced))
            #expect(try await ledger.complete("short", short, .succeed(output: "1")) != .fenced)
            #expect(try await differentRows().count == 1)
        }
    }

    @Test("gaia.job has no trigger that runs before a write, and only two indexes")
    func narrowRow() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            // The second bit of tgtype means `before`.
            let triggers = try await ledger.lines(
                "select tgname::text from pg_trigger where tgrelid = 'gaia.job'::regclass and tgtype & 2 <> 0")
            #expect(triggers.isEmpty)
            let indexes = try await ledger.lines(
                "select indexname::text from pg_indexes where schemaname = 'gaia' and tablename = 'job' order by 1")
            #expect(indexes == ["job_pkey", "job_subject"])
        }
    }
}
