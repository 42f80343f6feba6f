import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("The causes of discarded jobs")
struct CauseTests {
    /// The messages of one row have the same reason, and those of two rows do not.
    private static let reasons: [[String]] = [
        ["550 mailbox ada@example.org unavailable", "550 mailbox <bo.x@mail.example> unavailable"],
        ["user 17 ('Ada') has no page 4711", #"user 4 ("Bo Li") has no page 1"#],
        ["request 0be7c5a2-93f1-4d3e-9d3c-1f2e3d4c5b6a is gone", "request req_NffrFeUf is gone"],
        ["cannot open /var/in/a.txt", "cannot open report.pdf", "cannot open `my notes`"],
        ["expired on Tue, 3 March 2026 at 4:00 PM", "expired on Fri, 1 May 2026 at 16:00"],
        ["customer Ada Lovelace is blocked", "Customer Zoë O'Brien is blocked", "customer bob is blocked"],
        ["customer card has expired"], ["customer token has expired"],
        ["connect to 10.0.0.1:5432: Connection refused", "connect to [fe80::1]:80: Connection refused"],
        ["connect to 10.0.0.1:5432: Connection reset"],
        ["the server answered 400: our API key has expired"], ["the server answered 400: this customer is blocked"],
        [#"400: {"error":"our API key has expired","id":"abc"}"#, #"400: {"error":"our API key has expired","id":"x"}"#],
        [#"400: {"error":"\"ada\" is blocked","id":"abc"}"#, #"400: {"error":"'bo' is blocked","id":"abc"}"#],
        [#"400: {"code":1001}"#], [#"400: {"code":2002}"#],
        [#"400: {"why":"the cart is empty"}"#], [#"400: {"why":"the shop is closed"}"#],
        ["400: <html><h1>Invalid Token</h1></html>"], ["400: <html><h1>Account Suspended</h1></html>"],
        [#"Refusal(message: "wrong password")"#], [#"Refusal(message: "wrong region")"#],
    ]

    /// Discards the jobs `NAME-1` to `NAME-COUNT`.
    private func discard(
        _ ledger: Ledger, _ name: String, _ count: Int, host: String = "", code: String = "api.400", _ message: String
    ) async throws {
        try await ledger.pool.script(
            """
            select gaia.enqueue('test.do.v1', '{"url": "https://me:secret@\(host)/a"}', '\(name)-' || n)
            from generate_series(1, \(count)) n;
            delete from gaia.scheduled_job;
            update gaia.job
            set state = 'discarded', payload_hash = sha256('{}'), not_before = null, claimed_at = now(), finished_at = now(),
                errors = '[{"kind": "permanent", "code": "\(code)", "message": "\(message)"}]'
            where key like '\(name)-%'
            """)
    }

    @Test("Messages share a subgroup if they differ only in values, and not if their reasons differ")
    func messages() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            var seen: Set<String> = []
            for messages in Self.reasons {
                let names = try await ledger.store.fingerprints(messages.map { ("test.do.v1", "error", $0) })
                #expect(Set(names).count == 1, "\(messages)")
                let isNew = seen.insert(names[0]).inserted
                #expect(isNew, "\(messages)")
            }
        }
    }

    @Test("Causes differ in code and host, come by size in pages, and have exact counts before and after a fold")
    func counts() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await discard(ledger, "key", 5, host: "A.example:443", "our API key has expired")
            try await discard(ledger, "blocked", 2, host: "a.example", "this customer is blocked")
            try await discard(ledger, "other", 4, host: "b.example:8080", "our API key has expired")
            try await discard(ledger, "code", 1, code: "mail", "no")
            try await ledger.pool.script("update gaia.discarded_job set at = at - interval '150 minutes' where key = 'key-1'")
            let groups = try await store.discardedGroups(subgroupsMax: 3)
            #expect(groups.map { "\($0.host) \($0.count)" } == ["a.example 7", "b.example:8080 4", " 1"])
            #expect(groups[0].subgroups.map(\.count) == [5, 2] && groups[0].trend.suffix(3) == [1, 0, 6])
            #expect(try await store.recentFailures().jobsByType == ["test.do.v1": 11])

            #expect(try await !store.foldCauses())
            #expect(try await store.discardedGroups(subgroupsMax: 3) == groups)
            #expect(try await store.recentFailures().causes.map(\.lastHour) == [6, 4, 1])
            #expect(try await store.discardedGroups(offset: 1, atMost: 1).map(\.count) == [4])
            #expect(try await store.discardedGroups(of: "test.other.v1").isEmpty)

            let expired = DiscardedSelection.group(groups[0].subgroups[0].name)
            #expect(try await store.discardedJobs(expired, atMost: 1).map(\.identity.key) == ["key-1"])
            #expect(try await store.dropDiscarded(expired) == 5)
            #expect(try await store.discardedGroups(atMost: 1).map(\.count) == [4])
            #expect(try await store.discardedGroups(of: "test.do.v1").map(\.count) == [4, 2, 1])

            try await ledger.pool.script("delete from gaia.discarded_job")
            _ = try await store.foldCauses()
            #expect(try await ledger.lines("select name from gaia.cause_count").isEmpty)
        }
    }

    @Test("An indeterminate job is counted until it is resolved")
    func indeterminate() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owned = try await ledger.own("a", by: ledger.worker())
            _ = try await ledger.complete("a", owned, .markIndeterminate(JobFailure(.unsafe, code: "unsure", message: "")))
            #expect(try await ledger.store.overview().indeterminateJob == "test/a")
            try await ledger.pool.script("select gaia.resolve('test', 'a', 'retry')")
            #expect(try await ledger.store.overview().indeterminateJobs == 0)
        }
    }
}
