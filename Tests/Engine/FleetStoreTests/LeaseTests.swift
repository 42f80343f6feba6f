import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Leases")
struct LeaseTests {
    @Test("A lease can be renewed until its epoch ends")
    func renew() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker("w", lease: .seconds(10))
            #expect(worker.epoch == 1)
            #expect(
                try await ledger.store.renew(worker, lease: .seconds(7_200), load: WorkerLoad(busy: 3), draining: false)
            )
            var record = try #require(try await ledger.store.workers().first)
            #expect(
                (record.name, record.host, record.processID, record.version) == ("w", "here", 1, FleetModel.version))
            #expect((record.subsystems, record.slots, record.busy, record.state) == (["test"], 5, 3, "live"))
            #expect((3_600_000...7_200_000).contains(record.leaseMilliseconds))
            #expect(
                try await ledger.store.renew(worker, lease: .seconds(100), load: WorkerLoad(busy: 0), draining: true))
            record = try #require(try await ledger.store.workers().first)
            #expect(record.state == "draining")
            let next = try await ledger.store.beginEpoch(worker: worker.worker, lease: .seconds(10))
            #expect(try await ledger.store.beginEpoch(after: worker, lease: .seconds(10)) == nil, "a late copy")
            #expect(
                try await !ledger.store.renew(worker, lease: .seconds(100), load: WorkerLoad(busy: 0), draining: false))
            #expect(
                try await ledger.store.renew(next, lease: .seconds(100), load: WorkerLoad(busy: 0), draining: false))
        }
    }

    @Test("The reported load of a worker can be read back, with limited texts")
    func load() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker("w", lease: .seconds(10))
            let quoted = "\"all\" of 127.0.0.1:80 is left alone\n\u{e9}"
            let locked = SubsystemNotice.lockedJob(key: quoted)
            let long = SubsystemNotice.plain(String(repeating: "x", count: 300))
            var counters = SubsystemCounters()
            (counters.ended, counters.failed, counters.retried) = (7, 2, 3)
            counters.run.add(.milliseconds(20))
            let load = WorkerLoad(
                busy: 3,
                subsystems: [
                    .init(
                        name: "api", busy: 2, slots: 5, waiting: 1,
                        notices: [locked] + Array(repeating: long, count: 20),
                        holdings: quoted,
                        counters: counters),
                    .init(name: "file", busy: 1, slots: 4, waiting: 0),
                ])
            #expect(try await ledger.store.renew(worker, lease: .seconds(100), load: load, draining: false))
            let told = try #require(try await ledger.store.workers().first).load
            #expect(told.map(\.name) == ["api", "file"])
            #expect((told[0].busy, told[0].slots, told[0].waiting) == (2, 5, 1))
            #expect(told[0].notices.first == locked)
            #expect(told[0].holdings == quoted && told[1].holdings == nil)
            #expect(told[0].notices.count == 10 && told[0].notices.last?.text.count == 200)
            #expect(told[1].notices.isEmpty)
            #expect(told[0].counters == counters && told[1].counters == nil)
        }
    }

    @Test(
        "Reports of other releases can be read: missing fields are nil, and unknown fields are ignored"
    )
    func foreignLoad() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            _ = try await ledger.worker()
            try await ledger.pool.script(
                """
                select fixture.report_load('{"old": {"busy": 1, "slots": 2, "waiting": 0},
                    "next": {"slots": 4, "more": {}, "counters": {"ended": 1, "failed": 0, "retried": 0,
                        "queued": {"buckets": [], "seconds": 0}, "run": {"buckets": [513], "seconds": 0.0002}}}}')
                """)
            let told = try #require(try await ledger.store.workers().first).load
            #expect(told.map(\.name) == ["next", "old"])
            #expect((told[1].busy, told[1].slots, told[1].counters) == (1, 2, nil))
            #expect((told[0].busy, told[0].slots, told[0].counters?.run.total) == (0, 4, 2))
        }
    }

    @Test("A lost worker is distinguished from a drained one")
    func lost() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (drained, dead) = (try await ledger.worker("drained"), try await ledger.worker("dead"))
            try await ledger.store.release(drained)
            #expect(try await ledger.store.endEpoch(of: dead, term: ledger.store.beginTerm(name: "d")))
            let told = try await ledger.store.workers()
            #expect(told.first { $0.name == "drained" }?.lostSeconds == nil)
            #expect((told.first { $0.name == "dead" }?.lostSeconds).map { (0..<3_600).contains($0) } == true)
        }
    }

    @Test("When a worker ends its lease, it owns nothing, and repeats that wait for its jobs are due")
    func release() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            try await ledger.own("k", by: worker)
            _ = try await ledger.claim(Ledger.request("k"), by: other)
            try await ledger.store.release(worker)
            #expect(try await ledger.store.releaseOrphans(term: ledger.store.beginTerm(name: "d")) == 1)
            #expect(try await ledger.store.workers().map(\.state).sorted() == ["gone", "live"])
            #expect(
                try await !ledger.store.renew(worker, lease: .seconds(1), load: WorkerLoad(busy: 0), draining: false))
            #expect(try await ledger.store.due(atMost: 10).map(\.job.key) == ["k"])
            #expect(try await ledger.own("k", by: other).token == 2)
        }
    }

    @Test("Ending an epoch that has already ended changes nothing")
    func releaseLate() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let next = try await ledger.store.beginEpoch(worker: worker.worker, lease: .seconds(60))
            try await ledger.store.release(worker)
            #expect(try await ledger.store.renew(next, lease: .seconds(60), load: WorkerLoad(busy: 0), draining: false))
        }
    }

    /// Holds a worker's liveness lock in a separate session while `body` runs.
    private static func alive(_ worker: WorkerEpoch, _ ledger: Ledger, _ body: (PostgresDedicated) async throws -> Void)
        async throws
    {
        let life = PostgresDedicated(configuration: ledger.configuration, logger: Ledger.logger)
        let session = try await life.connect()
        #expect(try await FleetStore.holdLiveness(of: worker.worker, on: session))
        do {
            try await body(life)
        } catch {
            await life.close()
            throw error
        }
        await life.close()
    }

    /// Workers without a liveness lock.
    private static func missing(_ ledger: Ledger) async throws -> [WorkerEpoch] {
        try await ledger.store.workerLiveness().filter { !$0.isHeld }.map(\.owner)
    }

    @Test("Only a worker whose session has closed is missing, not a live or drained one")
    func missing() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, left) = (try await ledger.worker("w"), try await ledger.worker("left"))
            try await ledger.store.release(left)
            #expect(try await Self.missing(ledger) == [worker])
            try await Self.alive(worker, ledger) { life in
                #expect(try await Self.missing(ledger).isEmpty)
                try await ledger.pool.withConnection { other in
                    let isHeld = try await FleetStore.holdLiveness(of: worker.worker, on: other)
                    #expect(!isHeld, "the lock of an epoch can be taken only once")
                }
                await life.close()
                try await eventually("the worker to be missing") {
                    try await Self.missing(ledger) == [worker]
                }
            }
        }
    }

    @Test("A killed worker is missing as soon as its session has ended")
    func killed() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker("w")
            let life = PostgresDedicated(configuration: ledger.configuration, logger: Ledger.logger)
            let session = try await life.connect()
            #expect(try await FleetStore.holdLiveness(of: worker.worker, on: session))
            try await ledger.pool.script("select pg_terminate_backend(\(session.backendProcessID()))")
            #expect(await life.closed() != nil)
            try await eventually("the worker to be missing") {
                try await Self.missing(ledger) == [worker]
            }
            await life.close()
        }
    }

    @Test("After a restart of the server a missing lock does not count until the worker has renewed its lease")
    func serverStartedAnew() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker("w")
            try await ledger.pool.script("select fixture.set_time('worker renewed', pg_postmaster_start_time())")
            #expect(try await Self.missing(ledger) == [])
            #expect(
                try await ledger.store.renew(worker, lease: .seconds(60), load: WorkerLoad(busy: 0), draining: false))
            #expect(try await Self.missing(ledger) == [worker])
        }
    }

    @Test("The epoch of a missing worker ends once, and deliveries parked on it are due")
    func endEpoch() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let term = try await ledger.store.beginTerm(name: "d")
            for key in ["a", "b"] {
                try await ledger.own(key, by: worker)
                #expect(try await ledger.claim(Ledger.request(key, replyTo: "r"), by: other).word == "parked")
            }
            try await ledger.own("c", by: other)
            #expect(try await ledger.claim(Ledger.request("c"), by: worker).word == "parked")
            #expect(try await ledger.store.due(atMost: 10).isEmpty)
            #expect(try await ledger.store.releaseOrphans(term: term) == 0)
            #expect(try await ledger.store.endEpoch(of: worker, term: term))
            #expect(try await ledger.store.releaseOrphans(term: term) == 2)
            #expect(Set(try await ledger.store.due(atMost: 10).map(\.job.key)) == ["a", "b"])
            #expect(try await !ledger.store.endEpoch(of: worker, term: term))
            #expect(try await ledger.store.releaseOrphans(term: term) == 0)
            #expect(
                try await !ledger.store.renew(worker, lease: .seconds(60), load: WorkerLoad(busy: 0), draining: false))
            #expect(try await ledger.claim(Ledger.request("new"), by: worker).word == "fenced")
            #expect(try await ledger.own("a", by: other).token == 2)
        }
    }

    @Test("The epoch of a live worker ends only if it has not renewed its lease")
    func endLivingEpoch() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            let term = try await ledger.store.beginTerm(name: "d")
            func renewal() async throws -> PostgresTimestamp {
                try #require(try await ledger.store.workerLiveness().first).renewedAt
            }
            try await Self.alive(worker, ledger) { _ in
                #expect(try await !ledger.store.endEpoch(of: worker, term: term))
                let first = try await renewal()
                #expect(
                    try await ledger.store.renew(
                        worker, lease: .seconds(60), load: WorkerLoad(busy: 0), draining: false))
                #expect(try await !ledger.store.endEpoch(of: worker, since: first, term: term))
                #expect(try await ledger.store.endEpoch(of: worker, since: try await renewal(), term: term))
            }
        }
    }

    @Test("A deposed leader cannot end an epoch")
    func oldTerm() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            #expect(try await !ledger.store.endEpoch(of: worker, term: 1), "nobody leads yet")
            let old = try await ledger.store.beginTerm(name: "d1")
            _ = try await ledger.store.beginTerm(name: "d2")
            try await ledger.own("k", by: worker)
            _ = try await ledger.claim(Ledger.request("k"), by: other)
            #expect(try await !ledger.store.endEpoch(of: worker, term: old))
            #expect(
                try await ledger.store.renew(worker, lease: .seconds(60), load: WorkerLoad(busy: 0), draining: false))
            try await ledger.store.release(worker)
            #expect(try await ledger.store.releaseOrphans(term: old) == 0)
            #expect(try await ledger.store.due(atMost: 1).isEmpty)
        }
    }

    @Test("A delivery that an older statement parks after the end of the epoch is due in the next round")
    func parkedLate() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.own("k", by: worker)
            try await withThrowingTaskGroup(of: Void.self) { group in
                try await ledger.pool.withTransaction { session in
                    // Blocks the statement after it has started, so that it still sees the worker alive.
                    try await session.script("select from gaia.job where key = 'k' for update")
                    group.addTask {
                        let answers = try await ledger.store.classify([Ledger.request("k", replyTo: "r")], by: other)
                        #expect(answers.map(\.word) == ["parked"])
                    }
                    let waiting = PostgresStatement(
                        name: "test-waiting",
                        sql: """
                            select count(*) from pg_stat_activity
                            where datname = current_database() and wait_event_type = 'Lock'
                            """)
                    try await eventually("the other to wait") {
                        // Outside the transaction, which would always see the same snapshot.
                        try await ledger.pool.execute(waiting).single().get(0, as: Int64.self) == 1
                    }
                    #expect(try await ledger.store.endEpoch(of: worker, term: term))
                    #expect(try await ledger.store.releaseOrphans(term: term) == 0)
                }
                try await group.waitForAll()
            }
            #expect(try await ledger.scheduledJob("k").map { $0.due > 0 } == true)
            #expect(try await ledger.store.releaseOrphans(term: term) == 1)
            #expect(try await ledger.store.due(atMost: 10).map(\.job.key) == ["k"])
        }
    }

    @Test("Only one dispatcher leads. When its session ends, the lock is free, and the next term is higher")
    func leadership() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            #expect(try await ledger.store.leader() == nil)
            let (first, second) = (
                PostgresDedicated(configuration: ledger.configuration, logger: Ledger.logger),
                PostgresDedicated(configuration: ledger.configuration, logger: Ledger.logger)
            )
            #expect(try await FleetStore.takeLeadership(on: first.connect()))
            #expect(try await ledger.store.beginTerm(name: "d1") == 1)
            let record = try #require(try await ledger.store.leader())
            #expect((record.term, record.name, record.leads) == (1, "d1", true))
            let follower = try await second.connect()
            #expect(try await !FleetStore.takeLeadership(on: follower))
            await first.close()
            try await eventually("the follower to lead") { try await FleetStore.takeLeadership(on: follower) }
            #expect(try await ledger.store.beginTerm(name: "d2") == 2)
            await second.close()
            try await eventually("nobody to lead") { try await ledger.store.leader()?.leads == false }
        }
    }

    @Test("Liveness locks of another database on the same server do not count")
    func otherDatabase() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker("w")
            try await Ledger.with { elsewhere in
                try await Self.alive(worker, elsewhere) { _ in
                    let missing = try await Self.missing(ledger)
                    #expect(missing == [worker])
                }
            }
        }
    }
}

@Suite("Inspection")
struct InspectionTests {
    @Test("A job is shown with all columns and errors, and a key can be searched in all subsystems")
    func job() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker("w-1")
            let owned = try #require(
                try await ledger.claim(
                    Ledger.request("k", replyTo: "r", correlationID: "c", deadline: .seconds(9)), by: worker
                ).ownership)
            _ = try await ledger.store.claim([Ledger.request("k", type: "other.do.v1")], by: worker)
            _ = try await ledger.complete("k", owned, .discard(JobFailure(.permanent, code: "x", message: "y\0")))
            let record = try await ledger.record("k")
            #expect((record.type, record.state, record.attempt, record.worker) == ("test.do.v1", "discarded", 1, "w-1"))
            #expect((record.replyTo, record.correlationID, record.output) == ("r", "c", nil))
            #expect(
                record.claimedAt != nil && record.finishedAt != nil && record.deadlineAt != nil
                    && record.notBefore == nil)
            for word in [#""code": "x""#, #""worker": "w""#, #""at""#] { #expect(record.errors.contains(word)) }
            #expect(try await ledger.store.job("k", subsystem: nil).map(\.identity.subsystem) == ["other", "test"])
            #expect(try await ledger.store.job("none", subsystem: nil).isEmpty)
        }
    }

    @Test("Jobs are counted by state, and so are their retries")
    func counts() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            for key in ["a", "b"] { try await ledger.own(key, by: worker) }
            let first = try await ledger.own("c", by: worker)
            let later = Settlement.retry(
                JobFailure(.transient, code: "t", message: "later"), delay: .zero, spendsAttempt: true)
            _ = try await ledger.complete("c", first, later)
            let owned = try await ledger.own("c", by: worker)
            _ = try await ledger.complete("c", owned, .succeed(output: "1"))
            let counts = try await ledger.store.counts(subsystem: "test")
            #expect(counts[.succeeded]?.jobs == 1 && counts[.succeeded]?.retries == 1)
            #expect(counts[.running]?.jobs == 2 && counts[.running]?.retries == 0)
            #expect(counts.count == 2)
            #expect(try await ledger.store.jobCounts().map(\.state) == ["running", "succeeded"])
            #expect(try await ledger.store.counts(subsystem: "none").isEmpty)
        }
    }
}
