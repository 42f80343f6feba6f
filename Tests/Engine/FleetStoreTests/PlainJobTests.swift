import FleetModel
import FleetStore
import FleetTestKit
import Testing

/// A plain job is new, has no run and no deadline, and succeeds. It has short statements of its own.
@Suite("Plain jobs")
struct PlainJobTests {
    @Test("The short statements and the general ones write the same row, and give the same answers")
    func sameRow() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            func request(_ key: String, isStored: Bool) -> ClaimRequest {
                let job = Job(
                    type: "test.do.v1", key: key, payload: [], replyTo: "r", correlationID: "c", subject: "s",
                    traceparent: "t", backoff: .fixed(.seconds(1)), producer: "p")
                return ClaimRequest(job: job, payload: "{}", attemptsMax: 7, isRepeatable: false, isStored: isStored)
            }
            func differentRows() async throws -> [String] {
                try await ledger.lines(
                    """
                    select distinct regexp_replace((to_jsonb(job) - 'key')::text, '"2[-0-9]+T[^"]*"', 'TIME', 'g')
                    from gaia.job where key <> 'other'
                    """)
            }
            let short = try #require(try await ledger.claim(request("short", isStored: false), by: worker).ownership)
            let general = try #require(try await ledger.claim(request("general", isStored: true), by: worker).ownership)
            #expect(short == general)
            #expect(try await differentRows().count == 1)

            // A batch with any other outcome gets the general statement.
            let other = try await ledger.own("other", by: worker)
            let batch = [("general", general, Settlement.succeed(output: "1")), ("other", other, .handBack)].map {
                Completion(identity: Ledger.identity($0), owner: worker, token: $1.token, attempt: 1, settlement: $2)
            }
            #expect(try await !ledger.store.complete(batch, worker: "w").contains(.fenced))
            #expect(try await ledger.complete("short", short, .succeed(output: "1")) != .fenced)
            #expect(try await differentRows().count == 1)
        }
    }
}
