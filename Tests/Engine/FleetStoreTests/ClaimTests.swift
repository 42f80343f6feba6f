import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

private let failure = JobFailure(.transient, code: "t", message: "later")

@Suite("Claims")
struct ClaimTests {
    @Test("A late request to free a job does not free a later claim of the same epoch")
    func lateDisown() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            let first = try await ledger.own("k", by: owner)
            try await ledger.store.disown([Ledger.identity("k")], by: owner)
            #expect(try await ledger.record("k").state == "queued")
            try await ledger.own("k", by: owner)
            try await ledger.store.disown([ClaimID(Ledger.identity("k"), token: first.token)])
            #expect(try await ledger.record("k").state == "running")
        }
    }

    @Test("The result of a finished job does not depend on a message that a worker has returned")
    func returnedResult() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            _ = try await ledger.complete("ended", ledger.own("ended", by: owner), .discard(failure))
            try await ledger.own("running", by: owner)
            try await ledger.store.publishResults(of: ["ended", "running", "unknown"].map { Ledger.identity($0) })
            #expect(try await ledger.scheduledJob("ended")?.reason == "answer")
            #expect(try await ledger.scheduledJob("running") == nil)
        }
    }

    @Test("A claim that has waited for a lock does not take a job from a worker that has just started")
    func youngOwner() async throws {
        try await Ledger.with { ledger in
            let old = try await ledger.worker("old")
            let answers = try await ledger.pool.overlap("select gaia.enqueue('test.do.v1', '{}', 'a')") {
                try await ledger.store.claim(["a", "b"].map { Ledger.request($0) }, by: old)
            } meanwhile: {
                try await ledger.own("b", by: ledger.worker("young"))
            }
            #expect(answers[1].word == "parked")
        }
    }

    @Test("A claim that is repeated while the first one still commits gets the job")
    func repeatedDuringCommit() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            _ = try await ledger.complete("k", ledger.own("k", by: worker), .handBack)
            let first = """
                select fixture.start_jobs(\(worker.worker), \(worker.epoch))
                """
            let answer = try await ledger.pool.overlap(first) {
                try await ledger.claim(Ledger.request("k"), by: worker)
            }
            #expect(answer.word == "claimed")
        }
    }

    @Test("A refusal that has waited for a lock does not discard the job of a worker that has just started")
    func refusedYoungOwner() async throws {
        try await Ledger.with { ledger in
            _ = try await ledger.complete("k", ledger.own("k", by: ledger.worker()), .handBack)
            let payload = Ledger.request("k").payload
            let message = RejectedMessage(
                identity: Ledger.identity("k"), type: "test.do.v1", payloads: [payload],
                bytes: UInt64(payload.utf8.count),
                replyTo: nil, correlationID: nil, failure: JobFailure(.permanent, code: "unknown-type", message: ""))
            let claiming = """
                select fixture.start_jobs(fixture.add_worker('young', '{test}'), 1)
                """
            _ = try await ledger.pool.overlap(claiming) { try await ledger.store.refuse(message, worker: "w") }
            #expect(try await ledger.record("k").state == "running")
        }
    }

    @Test("A claim that has waited for the retry of its run does not cancel the job again")
    func retriedRun() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script(
                """
                select gaia.enqueue('test.do.v1', '{}', 'k', run => 'r');
                select fixture.mark_normalised();
                select gaia.cancel_run('r')
                """)
            let worker = try await ledger.worker()
            _ = try await ledger.pool.overlap("select gaia.retry_run('r')") {
                try await ledger.claim(Ledger.request("k", payload: "{}"), by: worker)
            }
            #expect(try await ledger.record("k").state != "cancelled")
        }
    }

    @Test("A new job is claimed with its first attempt and token, and its deadline starts now")
    func new() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let answers = try await ledger.store.claim(
                [Ledger.request("b", deadline: .seconds(7_200)), Ledger.request("a", attemptsMax: 2)], by: worker)
            let (b, a) = (try #require(answers[0].ownership), try #require(answers[1].ownership))
            #expect((b.token, b.attempt, b.attemptsMax) == (1, 1, 5))
            #expect((.seconds(3_600) ... .seconds(7_200)).contains(try #require(b.remaining)))
            #expect((a.attemptsMax, a.remaining) == (2, nil))
            let record = try await ledger.record("a")
            #expect((record.state, record.payload, record.worker) == ("running", #"{"n":1}"#, "w"))
            #expect(try await ledger.store.claim([], by: worker).isEmpty)
        }
    }

    @Test("A repeat of a succeeded job gets the stored result")
    func succeeded() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            let answer = try await ledger.complete("k", owned, .succeed(output: #"{"b":1, "a":"\u0000"}"#))
            guard case .settled(let finishedAt?, 1, []) = answer else {
                Issue.record("\(answer)")
                return
            }
            let result = try #require(try await ledger.claim(Ledger.request("k"), by: worker).result)
            #expect(
                result
                    == JobResult(
                        identity: Ledger.identity("k"), type: "test.do.v1", state: .succeeded, attempt: 1,
                        finishedAt: finishedAt.iso8601, output: #"{"b":1, "a":"\u0000"}"#, error: nil))
        }
    }

    @Test("A repeat of a discarded job gets the last error, as it was first published")
    func discarded() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.complete("k", owned, .retry(failure, delay: .zero, spendsAttempt: true))
            let again = try await ledger.own("k", by: worker)
            let last = JobFailure(.permanent, code: "p", message: "never \"this\"")
            _ = try await ledger.complete("k", again, .discard(last))
            let result = try #require(try await ledger.claim(Ledger.request("k"), by: worker).result)
            #expect((result.state, result.attempt, result.output) == (.discarded, 2, nil))
            let error = try CanonicalJSON.text(of: Array(try #require(result.error).utf8))
            #expect(try error == CanonicalJSON.text(of: Array(last.document(attempt: 2, worker: "w").utf8)))
            #expect(try await ledger.record("k").errors.contains("later"), "the first error is kept too")
        }
    }

    @Test("A repeat of a running job is parked: its reply queue is stored once, and a recheck is scheduled")
    func parked() async throws {
        try await Ledger.with { ledger in
            let (first, second) = (try await ledger.worker(), try await ledger.worker())
            try await ledger.own("k", by: first)
            let repeated = Ledger.request("k", replyTo: "r", correlationID: "c")
            for _ in 0..<2 { #expect(try await ledger.claim(repeated, by: second).word == "parked") }
            #expect(try await ledger.claim(Ledger.request("k", replyTo: "r"), by: second).word == "parked")
            #expect(try await ledger.claim(Ledger.request("k"), by: second).word == "parked")
            let waiters = try await ledger.waiters("k")
            #expect(
                Set(waiters) == [
                    Waiter(identity: Ledger.identity("k"), replyTo: "r", correlationID: "c"),
                    Waiter(identity: Ledger.identity("k"), replyTo: "r", correlationID: "k"),
                ])
            #expect(waiters.count == 2)
            let row = try #require(try await ledger.scheduledJob("k"))
            #expect((row.reason, row.worker, row.epoch) == ("recheck", first.worker, first.epoch))
            #expect((1...FleetStore.recheckAfter.milliseconds).contains(row.due))
            #expect(try await ledger.record("k").token == 1, "parking is not a claim")
        }
    }

    @Test("A key with another payload or type is a conflict in every state and for every worker")
    func conflict() async throws {
        try await Ledger.with { ledger in
            let (first, second) = (try await ledger.worker(), try await ledger.worker())
            let requests = [Ledger.request("k", payload: #"{"n":2}"#), Ledger.request("k", type: "test.do.v2")]
            let owned = try await ledger.own("k", by: first)
            for owner in [first, second] {
                for request in requests {
                    #expect(try await ledger.claim(request, by: owner).word == "conflict with test.do.v1")
                }
            }
            _ = try await ledger.complete("k", owned, .succeed(output: "1"))
            for request in requests {
                #expect(try await ledger.claim(request, by: second).word == "conflict with test.do.v1")
            }
            #expect(try await ledger.scheduledJob("k") == nil)
            #expect(try await ledger.record("k").payload == #"{"n":1}"#)
        }
    }

    @Test("Two subsystems can use the same key")
    func subsystems() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let answers = try await ledger.store.claim(
                [Ledger.request("k"), Ledger.request("k", type: "other.do.v1")], by: worker)
            #expect(answers.map(\.word) == ["claimed", "claimed"])
        }
    }

    @Test("A claim whose answer was lost can be repeated by its epoch: the token rises, the attempt stays")
    func ownOrphan() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let lost = try await ledger.own("k", by: worker)
            let found = try await ledger.own("k", by: worker)
            #expect((found.attempt, found.token) == (1, 2))
            #expect(try await ledger.complete("k", lost, .succeed(output: "0")) == .fenced)
            guard case .settled = try await ledger.complete("k", found, .succeed(output: "1")) else {
                Issue.record("the later claim owns the job")
                return
            }
            #expect(try await ledger.record("k").output == "1")
        }
    }

    @Test("A late copy of a claim leaves the job to the attempt that has started since")
    func lateClaim() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let lost = try await ledger.own("k", by: worker)
            let found = try await ledger.own("k", by: worker)
            for unanswered in [[], [ClaimID(Ledger.identity("k"), token: lost.token)]] {
                #expect(
                    try await ledger.store.claim([Ledger.request("k")], by: worker, replacing: unanswered)[0] == nil)
            }
            #expect(try await ledger.complete("k", found, .succeed(output: "1")) != .fenced)
        }
    }

    @Test("When an epoch has ended, another worker can claim its jobs: the token rises, the attempt stays")
    func endedEpoch() async throws {
        try await Ledger.with { ledger in
            let (dead, other) = (try await ledger.worker(), try await ledger.worker())
            let old = try await ledger.own("k", by: dead)
            #expect(try await ledger.claim(Ledger.request("k"), by: other).word == "parked")
            let reborn = try await ledger.store.beginEpoch(worker: dead.worker, lease: .seconds(60))
            #expect(reborn.epoch == dead.epoch + 1)
            let fresh = try await ledger.own("k", by: other)
            #expect((fresh.attempt, fresh.token, fresh.crashes) == (1, 2, 0), "its worker is still alive")
            #expect(try await ledger.complete("k", old, .succeed(output: "0")) == .fenced)
        }
    }

    @Test("A worker can claim the jobs of its last epoch again, which costs no attempt")
    func ownEarlierLife() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            try await ledger.own("k", by: worker)
            let reborn = try await ledger.store.beginEpoch(worker: worker.worker, lease: .seconds(60))
            let fresh = try await ledger.own("k", by: reborn)
            #expect((fresh.attempt, fresh.token, fresh.crashes) == (1, 2, 0), "its worker is still alive")
        }
    }

    @Test("An epoch does not end with its lease: a worker owns its jobs until the leader ends the epoch")
    func clockSetForward() async throws {
        try await Ledger.with { ledger in
            let (late, other) = (try await ledger.worker(), try await ledger.worker())
            try await ledger.own("k", by: late)
            try await ledger.pool.script("select fixture.set_time('worker lease', now() - interval '1 day')")
            #expect(try await ledger.claim(Ledger.request("k"), by: other).word == "parked")
            #expect(
                try await ledger.store.renew(late, lease: .seconds(60), load: WorkerLoad(busy: 1), draining: false))
            try await ledger.bury(late)
            #expect(try await ledger.claim(Ledger.request("new"), by: late).word == "fenced")
            #expect(try await ledger.own("k", by: other).token == 2)
        }
    }

    @Test("An epoch that has ended can claim and park nothing, but finished jobs are still answered")
    func fenced() async throws {
        try await Ledger.with { ledger in
            let (ended, other) = (try await ledger.worker(), try await ledger.worker())
            try await ledger.own("running", by: other)
            let done = try await ledger.own("done", by: other)
            _ = try await ledger.complete("done", done, .succeed(output: "1"))
            try await ledger.store.release(ended)
            let keys = ["new", "running", "done"]
            for owner in [
                ended, WorkerEpoch(worker: ended.worker, epoch: ended.epoch + 1), WorkerEpoch(worker: 999, epoch: 1),
            ] {
                let answers = try await ledger.store.claim(keys.map { Ledger.request($0, replyTo: "r") }, by: owner)
                #expect(answers.map(\.word) == ["fenced", "fenced", "finished"])
            }
            // The worker has begun a later epoch. The earlier one is still fenced.
            _ = try await ledger.store.beginEpoch(worker: ended.worker, lease: .seconds(60))
            let answers = try await ledger.store.claim(keys.map { Ledger.request($0, replyTo: "r") }, by: ended)
            #expect(answers.map(\.word) == ["fenced", "fenced", "finished"])
            #expect(try await ledger.store.job("new", subsystem: nil).isEmpty)
            #expect(try await ledger.waiters("running").isEmpty)
            #expect(try await ledger.scheduledJob("running") == nil)
        }
    }

    @Test("A repeat of a retrying job is parked until the job is due, and claims it then")
    func retry() async throws {
        try await Ledger.with { ledger in
            let (first, second) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: first)
            _ = try await ledger.complete("k", owned, .retry(failure, delay: .seconds(600), spendsAttempt: true))
            #expect(try await ledger.claim(Ledger.request("k", replyTo: "r"), by: second).word == "parked")
            #expect(try await ledger.waiters("k").count == 1)
            #expect(try await ledger.scheduledJob("k")?.reason == "retry", "parking does not touch the retry's own row")
            try await ledger.passTime(of: "k")
            let next = try await ledger.own("k", by: second)
            #expect((next.attempt, next.token) == (2, 2))
        }
    }

    @Test("A delayed job without a number of attempts gets that of its type")
    func attemptsOfType() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let job = Ledger.request("k").job
            _ = try await ledger.store.schedule([JobDocument(job: job, payload: #"{"n":1}"#, delay: .zero)])
            let owned = try #require(try await ledger.claim(Ledger.request("k", attemptsMax: 7), by: worker).ownership)
            #expect((owned.attemptsMax, owned.attempt) == (7, 1))
            _ = try await ledger.complete("k", owned, .retry(failure, delay: .zero, spendsAttempt: true))
            let next = try #require(try await ledger.claim(Ledger.request("k", attemptsMax: 3), by: worker).ownership)
            #expect((next.attemptsMax, next.attempt) == (7, 2), "a later message does not change the stored number")
        }
    }

    @Test("If two workers claim the same 500 keys at once, each key is claimed once, and the other claim is parked")
    func race() async throws {
        try await Ledger.with { ledger in
            let owners = [try await ledger.worker("a"), try await ledger.worker("b")]
            let keys = (0..<500).map { "key-\($0)" }
            let answers = try await withThrowingTaskGroup(of: [(String, ClaimAnswer)].self) { group in
                for owner in owners {
                    // Each worker uses another order and other batches.
                    let shuffled = keys.shuffled()
                    for start in stride(from: 0, to: keys.count, by: 50) {
                        let batch = Array(shuffled[start..<start + 50])
                        group.addTask {
                            Array(
                                zip(
                                    batch,
                                    try await ledger.store.claim(
                                        batch.map { Ledger.request($0, replyTo: "r") }, by: owner)))
                        }
                    }
                }
                return try await group.reduce(into: [(String, ClaimAnswer)]()) { $0 += $1 }
            }
            #expect(answers.count == 1_000)
            let claimed = answers.filter { $0.1.ownership != nil }
            #expect(claimed.count == 500)
            #expect(Set(claimed.map(\.0)).count == 500)
            #expect(claimed.allSatisfy { $0.1.ownership?.token == 1 && $0.1.ownership?.attempt == 1 })
            #expect(answers.filter { $0.1.word == "parked" }.count == 500)
        }
    }

    @Test("Batches find their jobs by key and never read the whole table, also when it grows")
    func keyed() async throws {
        try await Ledger.with(isAlone: true) { ledger in
            let worker = try await ledger.worker()
            for round in 0..<20 {
                let keys = (0..<200).map { "\(round)-\($0)" }
                let answers = try await ledger.store.claim(keys.map { Ledger.request($0) }, by: worker)
                let completions = try zip(keys, answers).map { key, answer in
                    let owned = try #require(answer.ownership)
                    return Completion(
                        identity: Ledger.identity(key), owner: worker, token: owned.token, attempt: owned.attempt,
                        settlement: .succeed(output: "{}"), place: owned.place)
                }
                _ = try await ledger.store.complete(completions, worker: "w")
            }
            // Each session keeps its own statistics until they are flushed.
            let flush = PostgresStatement(name: "test-flush", sql: "select pg_stat_force_next_flush()::text")
            let scans = PostgresStatement(
                name: "test-scans",
                sql: "select n_tup_upd, n_tup_hot_upd, seq_tup_read from pg_stat_user_tables where relname = 'job'")
            try await eventually("the statistics to be flushed") {
                _ = try await ledger.pool.execute(flush)
                let row = try #require(try await ledger.pool.execute(scans).first)
                guard try row.get(0, as: Int64.self) == 4_000 else { return false }
                #expect(try row.get(1, as: Int64.self) == 4_000, "each update stays on its page")
                #expect(try row.get(2, as: Int64.self) == 0)
                return true
            }
        }
    }
}
