import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import Testing

/// Each SQL function that applications can call, left uncommitted, against each duty of the engine. There are two jobs in each state
/// that a duty works on. The application calls the function for the first, and the duty must go on with the second.
@Suite("Open transactions of applications", .features("pull-workers", "sessions"), .timeLimit(.minutes(30)))
struct OpenTransactionTests {
    private static let states = ["due", "lost", "failed", "old", "free", "released", "orphaned", "unsafe"]

    private static let setup = """
        select gaia.enqueue('test.do.v1', '{}', s || n)
        from unnest(array['\(states.joined(separator: "', '"))']) s, generate_series(1, 2) n where s not in ('released', 'orphaned');
        select gaia.enqueue_after('["test/good"]', 'test.do.v1', '{}', 'released' || n) from generate_series(1, 2) n;
        select gaia.enqueue('test.do.v1', '{}', k) from unnest(array['good', 'bad']) k;
        select fixture.lose_scheduled_rows(array(select key from gaia.scheduled_job where key !~ '^due'));
        select fixture.age('scheduled row', '1 hour', '{due1}');
        update gaia.job set is_normalised = true, not_before = null, message_seen_at = now() - interval '1 hour',
            claimed_at = case when key !~ '^free' then now() end,
            state = case when key ~ '^lost' then 'queued' when key ~ '^(failed|free)' then 'discarded'
                when key ~ '^unsafe' then 'indeterminate' when key = 'bad' then 'cancelled' else 'succeeded' end,
            finished_at = case when key ~ '^old' then now() - interval '1 year' when key !~ '^lost' then now() end
        where key !~ '^(due|released)';
        select fixture.mark_queue_checked('test');
        insert into gaia.bulk_action (id, verb, actor) values ('all', 'retry', 'ada');
        select gaia.bulk_count('all', '', null, array_agg(subsystem), array_agg(key)) from gaia.discarded_job;
        update gaia.bulk_action set state = 'running';
        select gaia.limit_set('old1', 1), gaia.limit_close('old1', '1 hour');
        select fixture.set_time('limit closure', now() - interval '1 hour');
        """

    @Test(
        "No duty waits for it",
        arguments: [
            "gaia.cancel('test', key)", "gaia.retry('test', key)", "gaia.resolve('test', key, 'discarded')",
            "gaia.enqueue('test.do.v1', '{}', key)",
            "gaia.enqueue_after('[\"test/good\"]', 'test.do.v1', '{}', 'new-' || key)",
            "gaia.lock_check(key, gaia.lock_try(key, 'shop', '1 hour'))",
            "gaia.limit_close(key, '1 hour')", "gaia.limit_open(key)", "gaia.limit_remove(key)",
            "gaia.limit_set(key, 5)",
            "case when key !~ '^(failed|old|free)' then gaia.signal('test/' || key, 'go') end",
        ])
    func duties(call: String) async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script(Self.setup)
            let worker = try await ledger.worker()
            let firsts = Self.states.map { "'\($0)1'" }.joined(separator: ", ")
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select \(call)::text from unnest(array[\(firsts)]) key")
                // These did not exist when the application called the function.
                let orphans = call.contains("enqueue(") ? ["orphaned2"] : ["orphaned1", "orphaned2"]
                for key in orphans {
                    try await ledger.pool.script(
                        "select gaia.enqueue_after('[\"test/bad\"]', 'test.do.v1', '{}', '\(key)')")
                }
                // A statement that waits ends with an error, when its time for locks is over.
                try await Self.lead(ledger.store, ending: worker)
                try await application.script("rollback")
            }
            let states = try await ledger.lines(
                "select key || ' ' || state from gaia.job where key ~ '2$' order by key")
            #expect(
                states == [
                    "due2 queued", "failed2 queued", "free2 queued", "lost2 queued",
                    "orphaned2 cancelled",
                    "released2 queued", "unsafe2 indeterminate",
                ])
            #expect(try await ledger.store.overview().lostMessages > 0)
            // Nothing was dropped.
            try await Self.lead(ledger.store, ending: worker)
            #expect(try await ledger.lines("select key from gaia.job where state in ('scheduled', 'discarded')") == [])
        }
    }

    @Test("No duty waits for a transaction that has recorded a step, and a wake-up of its job is not lost")
    func recordedStep() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let claim = try await ledger.own("k", by: worker)
            let wait = StepWrite.signal("go", within: nil)
            let id = ClaimID(Ledger.identity("k"), token: claim.token)
            #expect(try await StepStore(ledger.store).write(wait, step: "wait", of: id) == .waiting)
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.record_step('test/k', \(claim.token), 'book')")
                #expect(try await ledger.store.signal(SignalMessage("go", to: id.identity)) == .sent)
                try await Self.lead(ledger.store, ending: worker)
                try await application.script("commit")
            }
            try await Self.lead(ledger.store, ending: worker)
            #expect(try await ledger.lines("select state from gaia.step") == ["succeeded", "succeeded"])
        }
    }

    @Test("A worker that has met a locked job does not wait for it again")
    func impatientWorker() async throws {
        try await Ledger.with { ledger in
            var store = ledger.store
            store.isImpatient = true
            let worker = try await ledger.worker()
            try await ledger.pool.withConnection { [store] application in
                try await application.script("begin; select gaia.enqueue('test.do.v1', '{}', 'k')")
                let error = await #expect(throws: PostgresError.self) {
                    try await store.claim([Ledger.request("k")], by: worker)
                }
                #expect(error?.sqlState == "55P03")
                try await application.script("rollback")
            }
        }
    }

    @Test("Its short limit does not apply to the commit, which waits for others that send a notification")
    func impatientCommit() async throws {
        try await Ledger.with { ledger in
            var store = ledger.store
            store.isImpatient = true
            try await ledger.pool.script(
                """
                create table public.seen (lock_timeout text);
                create function note() returns trigger language plpgsql as $$
                begin insert into public.seen values (current_setting('lock_timeout')); return null; end $$;
                create constraint trigger note after insert on gaia.job initially deferred for each row execute function note();
                """)
            _ = try await store.claim([Ledger.request("k")], by: try await ledger.worker())
            #expect(try await ledger.lines("select lock_timeout from public.seen") == ["1s"])
        }
    }

    /// Some rounds of all duties, with one job in each batch.
    private static func lead(_ store: FleetStore, ending worker: WorkerEpoch) async throws {
        let term = try await store.beginTerm(name: "d")
        var findings: [String: QueueFindings] = [:]
        for _ in 0..<20 {
            try await store.checkTimeline()
            _ = try await store.endEpoch(of: worker, term: term)
            _ = try await store.releaseOrphans(term: term)
            _ = try await store.compare(pages: 0..<100, wait: .zero, into: &findings)
            _ = try await store.resendResults(term: term)
            _ = try await store.reviewDependencies(after: nil, atMost: 100, term: term)
            try await store.advanceBulkActions(term: term)
            // As if the wave had ended well.
            try await store.pool.script("update gaia.bulk_action set wave = '{}'")
            _ = try await store.retainAll(term: term)
            try await store.retainRest(Retention(), term: term)
            _ = try await store.retainSignals(Retention(), term: term)
            _ = try await store.followWakes(atMost: 10, term: term)
            _ = try await store.timedClaims(term: term)
            _ = try await store.cancelWaiting(term: term, atMost: 1)
            _ = try await store.published(store.dueResults(atMost: 1, term: term).map { ($0, nil) }, term: term)
            try await store.staged(store.normalise(store.due(atMost: 1), term: term), term: term)
        }
    }
}
