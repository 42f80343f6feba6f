import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// Takes the parts of the worker and the leader, for tests of parents and their children. Each payload is `{"n": NUMBER}`.
struct Family: Sendable {
    let ledger: Ledger
    let owner: WorkerEpoch
    let term: Int64

    static func with(_ body: @Sendable (Family) async throws -> Void) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let owner = try await ledger.worker()
            let term = try await ledger.store.beginTerm(name: "d")
            try await body(Family(ledger: ledger, owner: owner, term: term))
        }
    }

    /// Runs a statement, and lets the leader do all that follows from it.
    func sql(_ text: String) async throws {
        try await ledger.pool.script(text)
        for _ in 1...4 {
            try await ledger.pool.script("select gaia.follow_wakes(1000) from generate_series(1, 4)")
            _ = try await ledger.store.reviewDependencies(after: nil, atMost: 1_000, term: term)
        }
    }

    /// `after` has keys. With a `?` before it, the job also runs after a failure.
    func send(_ key: String, run: String = "", after: [String] = []) async throws {
        try await sql(
            """
            select gaia.enqueue_after('\(Self.upstreams(after))', 'test.do.v1', '{"n":1}', '\(key)', run => nullif('\(run)', ''))
            """)
    }

    /// Claims a job, which must be able to start.
    func start(_ key: String) async throws {
        let payload = try #require(try await ledger.lines("select payload from gaia.job where key = '\(key)'").first)
        try await ledger.pool.script("select fixture.mark_normalised(array['\(key)'])")
        var job = Ledger.request(key, payload: payload).job
        job.subject = try await ledger.lines("select subject from gaia.job where key = '\(key)' and subject <> ''")
            .first
        let answer = try await ledger.claim(ClaimRequest(job: job, payload: payload, attemptsMax: 5), by: owner)
        try #require(answer.word == "claimed", "\(key) is \(answer)")
    }

    /// `outcome` is "succeeded", "discarded", "cancelled" or "waiting".
    func end(_ key: String, _ outcome: String) async throws {
        let settlement: Settlement =
            switch outcome {
            case "succeeded": .succeed(output: "7")
            case "discarded": .broken
            case "cancelled": .cancel(JobFailure(.permanent, code: "cancelled", message: "cancelled"))
            default: .suspend
            }
        let tokens = try await ledger.lines("select token::text from gaia.job where key = '\(key)'")
        let token = try #require(tokens.first.flatMap { Int64($0) })
        let completion = Completion(
            identity: Ledger.identity(key), owner: owner, token: token, attempt: 1, settlement: settlement,
            place: try await ledger.store.place(of: Ledger.identity(key)))
        let answers = try await ledger.store.complete([completion], worker: "w")
        try #require(answers.first != .fenced)
        try await sql("select")
    }

    func run(_ key: String, _ outcome: String) async throws {
        try await start(key)
        try await end(key, outcome)
    }

    /// The running job `parent` enqueues a job, perhaps in the body of a step.
    func enqueue(
        _ parent: String, _ key: String, n: Int = 1, after: [String] = [], before: String = "", within step: String = ""
    ) async throws {
        try await sql(
            """
            select gaia.fan_out(
                'test', key, token, null, '[{"type":"test.do.v1","key":"\(key)","payload":{"n":\(n)}}]',
                '\(Self.upstreams(after))', 'test', nullif('\(before)', ''), false, the_step => nullif('\(step)', ''))
            from gaia.job where key = '\(parent)'
            """)
    }

    /// The running job `key` records that a step has succeeded. `options` is JSON.
    func record(_ key: String, _ step: String, options: String = "{}") async throws {
        try await expect(
            """
            select written.answer from gaia.job, gaia.write_step('test', key, token, 'record', '\(step)', '1', 0, false, '\(options)') written
            where key = '\(key)'
            """, is: ["succeeded"])
    }

    /// The running job `parent` calls a job in its step 'c', and expects this answer.
    func call(_ parent: String, _ answer: String, key: String = "", n: Int = 2, run: String = "") async throws {
        let answers = try await ledger.lines(
            """
            select written.answer from gaia.job, gaia.write_step('test', key, token, 'call', 'c', json_strip_nulls(json_build_object(
                'type', 'test.do.v1', 'key', nullif('\(key)', ''), 'run', nullif('\(run)', ''),
                'payload', json_build_object('n', \(n))))::text, null, false) written
            where key = '\(parent)'
            """)
        #expect(answers == [answer], "the call of \(parent)")
    }

    /// Starts `parent`, which calls the job `key` and waits.
    func wait(_ parent: String, for key: String) async throws {
        try await start(parent)
        try await call(parent, "waiting", key: key)
        try await end(parent, "waiting")
    }

    func correct(_ key: String, n: Int) async throws {
        try await sql("select gaia.retry('test', '\(key)', '{\"n\":\(n)}')")
    }

    /// Cancels the jobs of a run by a bulk action.
    func bulkCancel(run: String) async throws {
        let id = try await ledger.store.addBulkAction(.cancel, on: JobFilter(run: run), by: "ada", within: .zero)
        try await ledger.pool.script(
            "select gaia.bulk_count('\(id)', '', null, array_agg(subsystem), array_agg(key)) from fixture.job where run = '\(run)'"
        )
        #expect(try await ledger.store.startBulkAction(id, by: "ada"))
        while try await ledger.store.advanceBulkActions(term: term).hasMore {}
        try await sql("select")
    }

    /// Deletes a job as retention does, when the results of all jobs are published.
    func outlive(_ key: String) async throws {
        try await sql(
            """
            select fixture.lose_scheduled_rows(array(select key from gaia.job where finished_at is not null));
            select gaia.delete_jobs('test', array['\(key)'])
            """)
    }

    /// Compares all jobs, as "KEY STATE N". STATE is 'ready', 'held', 'waiting', 'running', or how the job has ended.
    func expect(_ jobs: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        let found = try await ledger.lines(
            """
            select concat_ws(' ', regexp_replace(key, '~[0-9]+', '~'), case
                when state = 'cancelled' then errors -> -1 ->> 'code' when finished_at is not null or state = 'running' then state
                when waits_for = 'jobs' then 'held' when not_before > now() then 'waiting' else 'ready' end, payload::json ->> 'n')
            from gaia.job order by key collate "C"
            """)
        #expect(found.joined(separator: ", ") == jobs, sourceLocation: sourceLocation)
    }

    func expect(_ query: String, is rows: [String], sourceLocation: SourceLocation = #_sourceLocation) async throws {
        #expect(try await ledger.lines(query) == rows, sourceLocation: sourceLocation)
    }

    private static func upstreams(_ keys: [String]) -> String {
        let entries: [String] = keys.map { key in
            key.hasPrefix("?") ? #"{"job":"test/\#(key.dropFirst())","always":true}"# : #""test/\#(key)""#
        }
        return "[\(entries.joined(separator: ","))]"
    }
}
