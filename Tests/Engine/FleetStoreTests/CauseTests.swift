import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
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
        [
            #"400: {"error":"our API key has expired","id":"abc"}"#,
            #"400: {"error":"our API key has expired","id":"x"}"#,
        ],
        [#"400: {"error":"\"ada\" is blocked","id":"abc"}"#, #"400: {"error":"'bo' is blocked","id":"abc"}"#],
        [#"400: {"code":1001}"#], [#"400: {"code":2002}"#],
        [#"400: {"why":"the cart is empty"}"#], [#"400: {"why":"the shop is closed"}"#],
        ["400: <html><h1>Invalid Token</h1></html>"], ["400: <html><h1>Account Suspended</h1></html>"],
        [#"Refusal(message: "wrong password")"#], [#"Refusal(message: "wrong region")"#],
        ["RuntimeError('disk full')"], ["RuntimeError('quota used up')"],
        ["psycopg2.OperationalError"], ["psycopg2.IntegrityError"],
        ["HTTP/1.1 502"], ["HTTP/1.1 504"], ["ERROR 1062 (23000)"], ["ERROR 1213 (40001)"],
        ["exited with code 1"], ["exited with code 139"], ["\u{1B}[31mrefused"], ["\u{1B}[31mtimeout"],
        ["订单12345已取消", "订单9已取消"], ["库存12345不足"],
        ["Key (login)=(ada) exists for user=ada", "Key (login)=(bo) exists for user=bo"],
        ["org-AbCdEfGhIj is over its limit", "org-ZyXwVuTsRq is over its limit"],
        [traceback(1, "KeyError: 7"), traceback(20, "KeyError: 8")], [traceback(20, "TimeoutError")],
    ]

    private static func traceback(_ frames: Int, _ error: String) -> String {
        let frame = "  File \"/app/main.py\", line 3, in handle\n    result = call(first, second)\n"
        return "Traceback (most recent call last):\n" + String(repeating: frame, count: frames) + error
    }

    /// Discards the jobs `NAME-1` to `NAME-COUNT`.
    private func discard(
        _ ledger: Ledger, _ name: String, _ count: Int, host: String = "", code: String = "api.400", _ message: String
    ) async throws {
        try await ledger.pool.script(
            """
            select gaia.enqueue('test.do.v1', '{"url": "https://me:secret@\(host)/a"}', '\(name)-' || n)
            from generate_series(1, \(count)) n;
            select fixture.lose_scheduled_rows();
            select fixture.set_time('job claimed', now(), keys),
                fixture.set_errors('[{"kind": "permanent", "code": "\(code)", "message": "\(message)"}]', keys),
                fixture.end_unstaged_jobs('discarded', keys)
            from (select array(select key from gaia.job where key like '\(name)-%')) selected (keys)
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
            try await ledger.pool.script(
                "select fixture.age('discard listed', '150 minutes', '{key-1}')")
            #expect(try await store.discardedGroups(subgroupsMax: 3).map(\.subgroups.count) == [0, 0, 0])
            while try await ledger.lines("select gaia.assign_subgroups()::text") == ["true"] {}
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
            #expect(try await store.discardedJobs(expired, atMost: 9, bytesMax: 1).map(\.identity.key) == ["key-1"])
            #expect(try await store.dropDiscarded(store.discardedJobs(expired, atMost: 9).map(\.identity)) == 5)
            #expect(try await store.discardedGroups(atMost: 1).map(\.count) == [4])
            #expect(try await store.discardedGroups(of: "test.do.v1").map(\.count) == [4, 2, 1])

            try await ledger.pool.script("select fixture.lose_discard_list()")
            while try await store.foldCauses() {}
            #expect(try await ledger.lines("select name from gaia.cause_count").isEmpty)
        }
    }

    @Test("A job that has never run has no host, and a type that was written by hand stops no count")
    func neverRun() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                """
                select fixture.add_job('k', 'scheduled', type => string_agg(md5(n::text), ''), payload => '{"url": "http://a.example"}',
                    not_before => now())
                from generate_series(1, 80) n;
                select fixture.set_errors(jsonb_build_array(gaia.error_of('deadline') || gaia.attempt_note(0))),
                    fixture.end_jobs('discarded')
                """)
            while try await ledger.store.foldCauses() {}
            #expect(try await ledger.store.discardedGroups().map { "\($0.host) \($0.count)" } == [" 1"])
            #expect(try await ledger.lines("select length(type)::text from gaia.history_entry") == ["120"])
        }
    }

    @Test("An erasure takes a person's jobs out of their causes, and leaves neither their hosts nor their messages")
    func erasure() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await discard(ledger, "k", 4, host: "a.example", "no room")
            while try await store.foldCauses() {}
            try await ledger.pool.script(
                """
                select gaia.declare_people('test.do.v1', 'id', list => 'to');
                select fixture.set_subject('ada', '{k-1}');
                select fixture.set_payload('{"to": [{"id": "ada"}, {"id": "bo"}]}', '{k-2}')
                """)
            _ = try await store.beginErasure(of: "ada", patience: testTimeout)
            #expect(try await store.eraseJobs(of: "ada", patience: testTimeout).erased == 2)
            for _ in 1...2 {
                let groups = try await store.discardedGroups().map { "\($0.count) \($0.host) \($0.message)" }
                #expect(groups == ["2 a.example no room", "1  (erased)"])
                #expect(try await store.recentFailures().jobsByType == ["test.do.v1": 3])
                while try await store.foldCauses() {}
            }
        }
    }

    @Test("An indeterminate job is no longer counted when its person is erased")
    func erased() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owned = try await ledger.own("a", by: ledger.worker())
            let failure = JobFailure(.unsafe, code: "unsure", message: "")
            _ = try await ledger.complete("a", owned, .markIndeterminate(failure))
            try await ledger.pool.script("select fixture.set_subject('ada')")
            _ = try await ledger.store.beginErasure(of: "ada", patience: testTimeout)
            #expect(try await ledger.store.eraseJobs(of: "ada", patience: testTimeout).erased == 1)
            #expect(try await ledger.store.overview().indeterminateJobs == 0)
        }
    }

    @Test("An indeterminate job is counted until it is resolved")
    func indeterminate() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owned = try await ledger.own("a", by: ledger.worker())
            _ = try await ledger.complete(
                "a", owned, .markIndeterminate(JobFailure(.unsafe, code: "unsure", message: "")))
            #expect(try await ledger.store.overview().undecided.map(\.identity.description) == ["test/a"])
            try await ledger.pool.script("select gaia.retry('test', 'a')")
            #expect(try await ledger.store.overview().indeterminateJobs == 0)
        }
    }
}
