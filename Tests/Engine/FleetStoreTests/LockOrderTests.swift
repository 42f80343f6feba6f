import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// Workers and dispatchers change the same rows at the same time, in overlapping batches. They cannot deadlock if all of them
/// lock rows in the same order.
@Suite("The order in which rows are locked", .timeLimit(.minutes(30)))
struct LockOrderTests {
    private static let keys = (0..<40).map { "k\($0)" }
    private static let rounds = 60

    private static func some(_ random: inout SplitMix64) -> [String] {
        Array(keys.shuffled(using: &random).prefix(Int.random(in: 5...25, using: &random)))
    }

    /// A wrong order causes deadlocks in each run. A right one can cause one in rare runs, because PostgreSQL can wait despite
    /// `skip locked`: see "The order of locks" in docs/architecture.md. So one of two runs must have none.
    @Test("Overlapping batches in any order, through all statements at once, lock rows in the same order", .long)
    func noDeadlock() async throws {
        if try await Self.deadlocks() > 0 { #expect(try await Self.deadlocks() == 0) }
    }

    private static func deadlocks() async throws -> Int64 {
        let deadlocks = ObservedValue<Int64>(0)
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            var configuration = ledger.configuration
            configuration.poolSize = 12
            // The server counts every deadlock. This only keeps the test short if there are some.
            configuration.sessionSettings["deadlock_timeout"] = "20ms"
            try await withPool(configuration) { pool in
                let store = FleetStore(pool: pool)
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for seed in UInt64(0)..<6 {
                        let owner = try await ledger.worker()
                        group.addTask { try await Self.work(store, owner, seed) }
                        group.addTask { try await Self.lead(store, pool, term, seed) }
                    }
                    try await group.waitForAll()
                }
            }
            // The sessions have ended, which flushes their statistics.
            let count = PostgresStatement(
                name: "deadlocks", sql: "select deadlocks from pg_stat_database where datname = current_database()")
            let counted: Int64 = try await ledger.pool.execute(count).single().get(0)
            deadlocks.update { $0 = counted }
        }
        return deadlocks.value
    }

    @Test("The leader does not deadlock with a transaction that reuses the key of a discarded job")
    func reusedKey() async throws {
        try await Ledger.with { ledger in
            @Sendable func enqueue(_ key: String) -> String { "select gaia.enqueue('test.do.v1', '{}', '\(key)');" }
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.pool.script(enqueue("a") + enqueue("b"))
            let found = try await ledger.store.readDueJobs(atMost: 10, payloadBytesMax: 100)
            let due = try await ledger.store.normalise(found.deliveries, term: term)
            try await ledger.pool.script(
                "select fixture.end_jobs('discarded', '{a}'), fixture.set_time('job delay', null, '{a}')")
            try await ledger.pool.withConnection { service in
                try await service.script("begin;" + enqueue("a"))
                #expect(try await ledger.store.staged(due, term: term) == 1)
                try await service.script("select from gaia.job where key = 'b' for update nowait; commit")
            }
        }
    }

    @Test("A batch that waits for a stored job has not inserted a new job that comes later", arguments: [true, false])
    func mixedBatch(isClaim: Bool) async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{}', 'a')")
            let batch = [Ledger.request("z", payload: "{}"), Ledger.request("a", payload: "{}")]
            try await ledger.pool.overlap("select from gaia.job where key = 'a' for update") {
                if isClaim {
                    _ = try await ledger.store.claim(batch, by: owner, replacing: [])
                } else {
                    _ = try await ledger.store.store(batch, by: owner)
                }
            } meanwhile: {
                try await ledger.pool.script(
                    "set local lock_timeout = '1ms'; select gaia.enqueue('test.do.v1', '{}', 'z')")
            }
        }
    }

    /// `m` has failed, and `a`, `b` and `z` were cancelled because of it. `b` belongs to no run.
    private static let failedRun = """
        select gaia.enqueue('test.do.v1', '{}', 'm', run => 'r');
        select gaia.enqueue_after('["test/m"]', 'test.do.v1', '{}', k, run => case when k <> 'b' then 'r' end)
        from unnest(array['a', 'b', 'z']) k;
        select gaia.end_job('test', 'm', 'discarded', gaia.new_error('permanent', 'test.failed', 'no'));
        select gaia.cancel('test', k, 'm has failed', false) from unnest(array['a', 'b', 'z']) k
        """

    @Test(
        "A retry that waits for a job holds no job that comes later, so two retries cannot wait for each other",
        arguments: ["job", "job with a token", "run"], ["a", "b", "m"])
    func retries(of target: String, held: String) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.remember(subsystems: ["test"])
            try await ledger.pool.script(Self.failedRun)
            let token = target == "job" ? nil : try await ledger.record("m").token
            try await ledger.pool.overlap("select from gaia.job where key = '\(held)' for update") {
                if target == "run" {
                    try await ledger.pool.script("select gaia.retry_run('r')")
                } else {
                    #expect(try await ledger.store.retry(Ledger.identity("m"), token: token) == "retried")
                }
            } meanwhile: {
                try await ledger.pool.script("select from gaia.job where key > '\(held)' for update nowait")
            }
            #expect(try await ledger.lines("select key from gaia.job where finished_at is not null").isEmpty)
        }
    }

    @Test("Deleting answered waiters locks no job, and waits for no row")
    func answeredWaiters() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            for key in ["a", "b"] {
                let owned = try await ledger.own(key, by: worker)
                _ = try await ledger.claim(Ledger.request(key, replyTo: "r"), by: other)
                _ = try await ledger.complete(key, owned, .succeed(output: "1"))
            }
            let waiters = try await ledger.store.waiters(of: ["a", "b"].map { Ledger.identity($0) })
            try #require(waiters.count == 2)
            try await ledger.pool.withConnection { service in
                try await service.script(
                    """
                    begin; select from gaia.job for update;
                    select from gaia.scheduled_job where key = 'a' for update;
                    select from gaia.waiter where key = 'a' for update
                    """)
                try await ledger.store.answered(waiters)
                try await service.script("commit")
            }
            #expect(try await ledger.waiters("a").count == 1)
            #expect(try await ledger.waiters("b").isEmpty)
            #expect(try await ledger.scheduledJob("b") == nil)
        }
    }

    /// The statements of a worker: claim, park, report, complete, answer.
    private static func work(_ store: FleetStore, _ owner: WorkerEpoch, _ seed: UInt64) async throws {
        var random = SplitMix64(seed: seed).split("worker")
        let steps = StepStore(store)
        for _ in 0..<rounds {
            let requests = some(&random).map { Ledger.request($0, replyTo: random.pick([nil, "r1", "r2"])) }
            let answers = try await store.claim(requests, by: owner)
            let owned = zip(requests, answers).compactMap { request, answer in
                answer.ownership.map { (identity: request.job.identity, token: $0.token, place: $0.place) }
            }.shuffled(using: &random)
            if let first = owned.first { _ = try await store.runAlone(first.identity, token: first.token) }
            try await store.note(owned.map { ($0.identity, $0.token, JobProgress(0.5, nil)) })
            let writes: [StepWrite] = [
                .record(output: "1", took: .zero), .sleep(.zero), .signal("go", within: .milliseconds(1)),
            ]
            try await withThrowingDiscardingTaskGroup { group in
                for (identity, token, _) in owned {
                    let write = random.pick(writes)
                    group.addTask {
                        _ = try await steps.write(write, step: "s\(token)", of: ClaimID(identity, token: token))
                    }
                }
            }
            let completions = owned.map { identity, token, place in
                let settlement: Settlement = random.pick([
                    .succeed(output: "1"), .handBack, .snooze(delay: .zero), .suspend,
                    .retry(JobFailure(.transient, code: "t", message: ""), delay: .zero, spendsAttempt: false),
                    .discard(JobFailure(.permanent, code: "t", message: "")),
                    .markIndeterminate(JobFailure(.unsafe, code: "t", message: "")),
                ])
                return Completion(
                    identity: identity, owner: owner, token: token, attempt: 1, settlement: settlement, place: place)
            }
            let waiters = try await store.complete(completions, worker: "w").flatMap { answer -> [Waiter] in
                if case .settled(_, _, let waiters) = answer { waiters } else { [] }
            }
            try await store.answered(waiters.filter { $0.replyTo != nil }.shuffled(using: &random))
            for key in some(&random).prefix(3) {
                let payload = #"{"n":1}"#
                let message = RejectedMessage(
                    identity: Ledger.identity(key), type: "test.do.v1", payloads: [payload],
                    bytes: UInt64(payload.utf8.count), replyTo: "r3", correlationID: nil,
                    failure: JobFailure(.permanent, code: "t", message: ""))
                _ = try await store.refuse(message, worker: "w")
            }
        }
    }

    /// The statements of dispatchers and operators.
    private static func lead(_ store: FleetStore, _ pool: PostgresPool, _ term: Int64, _ seed: UInt64) async throws {
        var random = SplitMix64(seed: seed).split("dispatcher")
        for round in 0..<rounds {
            // Sometimes a payload from SQL is too long, so the job is discarded here.
            let found = try await store.readDueJobs(atMost: 100, payloadBytesMax: random.pick([5, 100]))
            let due = try await store.normalise(found.deliveries.shuffled(using: &random), term: term)
            try await store.staged(due.shuffled(using: &random), term: term)
            let names = some(&random)
            do {
                try await store.signal(SignalMessage("go", to: Ledger.identity(names[0]), key: "\(round)"))
            } catch let refusal as SignalRefusal {
                #expect(refusal.reason == .ended || refusal.reason == .busy)
            }
            // The server counts deadlocks, here and below.
            #expect(try await store.followWakes(atMost: 100, term: term).failure?.contains("deadlock") != false)
            switch round % 14 {
            case 0:
                _ = try await store.schedule(
                    names.map {
                        JobDocument(
                            job: Job(type: "test.do.v1", key: $0, payload: []), payload: #"{"n":1}"#, delay: .zero)
                    })
            case 2:
                var findings: [String: QueueFindings] = [:]
                _ = try await store.compare(pages: 0..<10_000, wait: .zero, into: &findings)
                try await store.noteMessages(of: names.map(Ledger.identity), for: .seconds(1))
            case 3: for name in names { try await store.retry(Ledger.identity(name)) }
            case 4: _ = try await store.dropDiscarded(names.map { Ledger.identity($0) })
            case 5:
                _ = try await store.retainAll(Retention(succeededHours: 0, discardedHours: 0), term: term)
            case 6: _ = try await store.cancel(Ledger.identity(names[0]), reason: "no")
            case 7: _ = try await store.resolve(Ledger.identity(names[0]), as: .discarded, reason: "")
            case 9: try await store.postpone(Ledger.subsystem, by: .zero, term: term)
            case 10:
                let waiter = Waiter(identity: Ledger.identity(names[0]), replyTo: "r1", correlationID: "c")
                _ = try await store.addWaiter(waiter)
                try await store.removeWaiter(waiter)
            case 11, 12:
                // Like a service that enqueues several jobs in one transaction.
                let calls = names.sorted().map { "select gaia.enqueue('test.do.v1', '{\"n\": 1}', '\($0)');" }
                do { try await pool.script(calls.joined()) } catch {
                    // One of them was retried with its truncated payload.
                    guard error.sqlState == "23505" || error.sqlState == "40P01" else { throw error }
                }
            case 8: try await store.retainRest(Retention(succeededHours: 0, discardedHours: 0), term: term)
            default:
                _ = try await store.releaseOrphans(term: term)
                _ = try await store.resendResults(term: term)
            }
        }
    }
}
