import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing

/// The rows of the crash table in docs/guarantees.md. A real worker process is killed at exactly that step, another one takes
/// over, and the HTTP server counts the effects.
@Suite("The crash table", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct CrashTableTests {
    /// A step and the expected result: how often the HTTP server was called, and the token of the last claim.
    struct Row: Sendable, CustomTestStringConvertible {
        let fault: String
        let calls: Int
        let token: Int64
        let crashes: Int
        var testDescription: String { fault }
    }

    private func call(_ target: HTTPTarget, _ key: String) -> Job {
        Job(type: "api.request.v1", key: key, payload: target.payload, replyTo: "reply")
    }

    private func answer(after gate: Gate) -> @Sendable (HTTPTarget.Request) async throws -> Int {
        { _ in
            try await gate.pass()
            return 200
        }
    }

    /// Deletes the job queue when it has this number of consumers.
    private func deleteQueue(_ fleet: TestFleet, consumers: Int) async throws {
        try await eventually("\(consumers) to consume") {
            try await fleet.place.withBroker { try await $0.queueStatus("gaia.jobs.api") }?.consumers == consumers
        }
        try await fleet.place.withBroker { try await $0.deleteQueue("gaia.jobs.api") }
    }

    @Test(
        "If a worker is killed at any step, the job has one result and one effect, and no message is left",
        arguments: [
            Row(fault: "claiming:k", calls: 1, token: 1, crashes: 0),
            Row(fault: "running:k", calls: 1, token: 2, crashes: 1),
            Row(fault: "completed:k", calls: 1, token: 1, crashes: 0),
            Row(fault: "published:api/k/succeeded", calls: 1, token: 1, crashes: 0),
        ])
    func step(_ row: Row) async throws {
        try await HTTPTarget.use(answer: { _ in 200 }) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                    let first = try await programs.serve("worker", "first", ["GAIA_FAULT_POINT": row.fault])
                    try await fleet.enqueue([call(target, "k")])
                    #expect(await first.exitStatus(within: testTimeout) == .signalled(SIGKILL))

                    let second = try await programs.serve("worker", "second")
                    let reply = try await fleet.mailbox.reply("k")
                    #expect((reply.outcome, reply.attempt) == ("succeeded", 1))
                    let job = try #require(try await fleet.job("k"))
                    #expect((job.state, job.token, job.crashes) == ("succeeded", row.token, row.crashes))
                    // Redelivered messages arrive before this one, so the second worker already has them.
                    try await fleet.enqueue([call(target, "next")])
                    _ = try await fleet.mailbox.reply("next")
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(try await dispatcher.stop(grace: testTimeout) == .exited(0))
                    #expect(target.requests.map(\.idempotencyKey) == Array(repeating: "k", count: row.calls) + ["next"])
                    for key in ["k", "next"] { try await fleet.mailbox.result(of: key) }
                    #expect(Set(fleet.mailbox.now.results.map(\.id)) == ["api/k/succeeded", "api/next/succeeded"])
                    #expect(try await fleet.leftover(in: "gaia.jobs.api") == 0)
                }
            }
        }
    }

    @Test("If a worker is killed while its completion commits, the job does not run again")
    func committing() async throws {
        let answered = Gate()
        try await HTTPTarget.use(answer: answer(after: answered)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let first = try await programs.serve("worker", "first")
                    try await fleet.enqueue([call(target, "k")])
                    try await target.wait(for: "the call") { $0.count == 1 }
                    try await fleet.place.withPool { pool in
                        // The commit waits for a lock of the test. A row lock would not do: the worker gives up on that after a second,
                        // and if it is killed before its next try, nothing commits.
                        try await pool.script(
                            """
                            create function hold() returns trigger language plpgsql set lock_timeout = 0
                            as 'begin perform pg_advisory_xact_lock(4711); return null; end';
                            create constraint trigger hold after update on gaia.job initially deferred
                            for each row when (new.state = 'succeeded') execute function hold();
                            """)
                        try await pool.withTransaction { session in
                            try await session.script("select pg_advisory_xact_lock(4711)")
                            answered.open()
                            let waiting = PostgresStatement(
                                name: "test-waiting",
                                sql: """
                                    select count(*) from pg_stat_activity
                                    where datname = current_database() and wait_event = 'advisory'
                                    """)
                            try await eventually("the commit to wait") {
                                // Not in the transaction, which would always see the same snapshot.
                                try await pool.execute(waiting).first?.get(0, as: Int64.self) == 1
                            }
                            try first.signal(SIGKILL)
                            #expect(await first.exitStatus(within: testTimeout) == .signalled(SIGKILL))
                        }
                    }
                    try await eventually("the completion to commit without its worker") {
                        try await fleet.job("k")?.state == "succeeded"
                    }
                    let second = try await programs.serve("worker", "second")
                    #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
                    #expect(try await fleet.job("k")?.token == 1)
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(target.requests.count == 1)
                    try await fleet.mailbox.result(of: "k")
                    #expect(Set(fleet.mailbox.now.results.map(\.id)) == ["api/k/succeeded"])
                    #expect(try await fleet.leftover(in: "gaia.jobs.api") == 0)
                }
            }
        }
    }

    @Test("If a worker is killed before it publishes a result, and the queue is deleted, the result is still published")
    func queueDeletedBeforeResult() async throws {
        let answered = Gate()
        try await HTTPTarget.use(answer: answer(after: answered)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                    let first = try await programs.serve("worker", "first", ["GAIA_FAULT_POINT": "completed:k"])
                    try await fleet.enqueue([call(target, "k")])
                    try await target.wait(for: "the call") { $0.count == 1 }
                    let second = try await programs.serve("worker", "second")
                    try await deleteQueue(fleet, consumers: 2)
                    answered.open()
                    #expect(await first.exitStatus(within: testTimeout) == .signalled(SIGKILL))

                    #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
                    #expect(try await fleet.job("k")?.token == 1)
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(try await dispatcher.stop(grace: testTimeout) == .exited(0))
                    #expect(target.requests.count == 1)
                    try await fleet.mailbox.result(of: "k")
                    #expect(Set(fleet.mailbox.now.results.map(\.id)) == ["api/k/succeeded"])
                }
            }
        }
    }

    @Test("A job claimed after its queue was lost has a result, even if its worker is killed before it publishes it")
    func claimedAfterTheLoss() async throws {
        let answered = Gate()
        try await HTTPTarget.use(answer: answer(after: answered)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                    // One slot: the worker holds the other two messages and has not claimed them yet.
                    let settings = [
                        "GAIA_FAULT_POINT": "completed:told-by-none", "GAIA_WORKER_SLOTS_API": "1",
                        "GAIA_WORKER_LEND_SLOTS": "false",
                    ]
                    let first = try await programs.serve("worker", "first", settings)
                    let keys = ["blocks", "told-by-none", "unclaimed"]
                    try await fleet.enqueue(keys.map { call(target, $0) })
                    try await eventually("the worker to receive all messages") {
                        try await fleet.place.ready(in: "gaia.jobs.api") == 0 && target.requests.count == 1
                    }
                    let second = try await programs.serve("worker", "second")
                    try await deleteQueue(fleet, consumers: 2)
                    // If one worker declares the queue again quickly, the broker does not tell the other.
                    try await eventually("a worker to notice") {
                        [first, second].contains { $0.capturedOutput.contains("cancelled a subscription") }
                    }
                    let doubted = PostgresStatement(
                        name: "test-doubted",
                        sql: "select from gaia.worker where name = 'first' and doubted_until > now()")
                    try await eventually("the loss to be in the ledger") {
                        try await !fleet.store.pool.execute(doubted).isEmpty
                    }
                    #expect(try await fleet.job("told-by-none") == nil)
                    answered.open()
                    #expect(await first.exitStatus(within: testTimeout) == .signalled(SIGKILL))

                    #expect(try await fleet.mailbox.reply("told-by-none").outcome == "succeeded")
                    #expect(try await fleet.job("told-by-none")?.token == 1)
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(try await dispatcher.stop(grace: testTimeout) == .exited(0))
                    #expect(target.requests.count { $0.idempotencyKey == "told-by-none" } == 1)
                }
            }
        }
    }

    @Test("A job that kills its workers is discarded after three losses, and the other jobs succeed")
    func poison() async throws {
        try await HTTPTarget.use(answer: { _ in 200 }) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                    let half = isLongRun ? 500 : 50
                    let neighbours = (1..<2 * half).map { "innocent-\($0)" }
                    let keys = neighbours[..<half] + ["poison"] + neighbours[half...]
                    // One worker can hold all of them.
                    let poisoned = ["GAIA_FAULT_POINT": "running:poison", "GAIA_WORKER_SLOTS_DEFAULT": "1000"]
                    // The first worker, which has no jobs yet, declares the queue.
                    try await programs.serve("worker", "opener").stop(grace: testTimeout)
                    try await fleet.enqueue(keys.map { call(target, $0) })
                    for number in 1...3 {
                        let worker = try programs.start("worker", "victim-\(number)", poisoned)
                        #expect(await worker.exitStatus(within: testTimeout) == .signalled(SIGKILL))
                    }
                    let last = try await programs.serve("worker", "last", poisoned)
                    for key in neighbours {
                        let reply = try await fleet.mailbox.reply(key)
                        #expect((reply.outcome, reply.attempt) == ("succeeded", 1))
                    }
                    let reply = try await fleet.mailbox.reply("poison")
                    #expect((reply.outcome, reply.errorCode) == ("discarded", "poison"))
                    let job = try #require(try await fleet.job("poison"))
                    #expect((job.state, job.attempt, job.crashes) == ("discarded", 1, 3))
                    #expect(try await dispatcher.stop(grace: testTimeout) == .exited(0))
                    // The kills leave messages of jobs that already have a reply. The worker gets them before this job.
                    try await fleet.enqueue([call(target, "end")])
                    _ = try await fleet.mailbox.reply("end")
                    #expect(last.isRunning)
                    #expect(try await last.stop(grace: testTimeout) == .exited(0))
                    for queue in ["gaia.jobs.api", FleetBroker.deadQueue] {
                        #expect(try await fleet.leftover(in: queue) == 0)
                    }
                }
            }
        }
    }
}
