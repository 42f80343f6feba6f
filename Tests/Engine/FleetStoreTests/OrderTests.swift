import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Cancelling jobs")
struct CancelTests {
    private static let later = Settlement.retry(
        JobFailure(.transient, code: "t", message: "later"), delay: .seconds(600), spendsAttempt: true)

    @Test("A cancelled job that waits for a retry never runs again, and its result is scheduled")
    func waiting() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.complete("k", owned, Self.later)
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "changed my mind") == .cancelled)
            #expect(try await ledger.scheduledJob("k")?.reason == "answer")
            let record = try await ledger.record("k")
            #expect(record.state == "cancelled" && record.errors.contains("changed my mind"))
            let result = try #require(try await ledger.claim(Ledger.request("k"), by: worker).result)
            #expect(result.state == .cancelled && result.error?.contains("changed my mind") == true)
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "again") == .finished)
        }
    }

    @Test("A delayed job can be cancelled")
    func scheduled() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let job = Job(type: "test.do.v1", key: "k", payload: Array("{}".utf8))
            let request = JobDocument(job: job, payload: "{}", delay: .seconds(600))
            #expect(try await ledger.store.schedule([request]) == [.scheduled])
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "no") == .cancelled)
            #expect(try await ledger.record("k").state == "cancelled")
            #expect(try await ledger.store.schedule([request]) == [.duplicate(.cancelled)])
        }
    }

    @Test("A job that is cancelled before it arrives never runs")
    func early() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "no longer wanted") == .noted)
            let answer = try await ledger.claim(Ledger.request("k"), by: worker)
            guard case .ended(let result) = answer, result.state == .cancelled else {
                Issue.record("\(answer)")
                return
            }
            #expect(result.error?.contains("no longer wanted") == true)
            let record = try await ledger.record("k")
            #expect((record.state, record.attempt) == ("cancelled", 0))
            #expect(record.errors.contains("no longer wanted") && record.finishedAt != nil)
            #expect(record.errors.hasPrefix("[{"), "an array, as for any other job")
            #expect(try await ledger.claim(Ledger.request("k"), by: worker).word == "finished")
            #expect(try await ledger.claim(Ledger.request("other"), by: worker).word == "claimed")
        }
    }

    @Test("Only the worker that runs the job gets the request; if another claims the job later, the claim cancels it")
    func running() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: worker)
            #expect(try await ledger.store.cancelledJobs(worker).isEmpty)
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "stop") == .requested)
            let orders = try await ledger.store.cancelledJobs(worker)
            #expect(orders.map(\.identity) == [Ledger.identity("k")] && orders.map(\.reason) == ["stop"])
            #expect(try await ledger.store.cancelledJobs(other).isEmpty)
            _ = try await ledger.complete(
                "k", owned, .retry(JobFailure(.transient, code: "t", message: ""), delay: .zero, spendsAttempt: true))
            #expect(try await ledger.claim(Ledger.request("k"), by: other).word == "ended as cancelled")
        }
    }

    @Test("A job is cancelled if its handler stops, and succeeds if the handler finishes anyway")
    func settled() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            for (key, settlement, state) in [
                ("a", Settlement.cancel(JobFailure(.permanent, code: "cancelled", message: "stop")), "cancelled"),
                ("b", Settlement.succeed(output: "1"), "succeeded"),
            ] {
                let owned = try await ledger.own(key, by: worker)
                #expect(try await ledger.store.cancel(Ledger.identity(key), reason: "stop") == .requested)
                _ = try await ledger.complete(key, owned, settlement)
                #expect(try await ledger.record(key).state == state)
            }
        }
    }

    @Test("Of 100 jobs that are cancelled while they are claimed, none is missed")
    func race() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let keys = (0..<100).map { "k-\($0)" }
            try await withThrowingTaskGroup(of: Void.self) { group in
                for key in keys {
                    group.addTask { _ = try await ledger.store.claim([Ledger.request(key)], by: worker) }
                    group.addTask { _ = try await ledger.store.cancel(Ledger.identity(key), reason: "stop") }
                }
                try await group.waitForAll()
            }
            let told = Set(try await ledger.store.cancelledJobs(worker).map(\.identity.key))
            for key in keys {
                let state = try await ledger.record(key).state
                #expect(state == "cancelled" || state == "running" && told.contains(key))
            }
        }
    }
}

@Suite("Lost workers")
struct LostWorkerTests {
    /// Ends the worker's epoch, like the dispatcher after a crash.
    private func lose(_ worker: WorkerEpoch, _ ledger: Ledger) async throws -> WorkerEpoch {
        try await ledger.bury(worker)
        return try await ledger.worker()
    }

    private func unrepeatable(_ key: String) -> ClaimRequest {
        let request = Ledger.request(key)
        return ClaimRequest(job: request.job, payload: request.payload, attemptsMax: 5, isRepeatable: false)
    }

    @Test("A job that must not be repeated becomes indeterminate with the next claim, and a repeat gets that result")
    func indeterminate() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            #expect(try await ledger.claim(unrepeatable("k"), by: worker).word == "claimed")
            // The same epoch claims again, because the answer was lost. The job has not run yet.
            #expect(try await ledger.claim(unrepeatable("k"), by: worker).word == "claimed")
            let next = try await lose(worker, ledger)
            let answer = try await ledger.claim(unrepeatable("k"), by: next)
            #expect(answer.word == "ended as indeterminate")
            let record = try await ledger.record("k")
            #expect(record.state == "indeterminate" && record.errors.contains("worker-lost"))
            let result = try #require(try await ledger.claim(unrepeatable("k"), by: next).result)
            #expect(result.state == .indeterminate && result.error?.contains("must not be repeated") == true)
        }
    }

    @Test("An operator can resolve an indeterminate job once, in one of three ways")
    func resolved() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            for key in ["a", "b", "c"] { _ = try await ledger.claim(unrepeatable(key), by: worker) }
            let next = try await lose(worker, ledger)
            for key in ["a", "b", "c"] { _ = try await ledger.claim(unrepeatable(key), by: next) }
            let store = ledger.store
            #expect(
                try await store.resolve(
                    Ledger.identity("a"), as: .succeeded(output: #"{"n":1}"#), reason: "the bank confirms") == nil)
            #expect(try await store.resolve(Ledger.identity("b"), as: .discarded, reason: "") == nil)
            // An old request to cancel the job must not end it when an operator runs it again.
            #expect(try await store.cancel(Ledger.identity("c"), reason: "") == .finished)
            try await ledger.pool.script(
                "select fixture.add_cancellation('c', 'stop')")
            #expect(try await store.retry(Ledger.identity("c")) == "retried")
            #expect(try await store.resolve(Ledger.identity("a"), as: .discarded, reason: "") == "succeeded")
            #expect(try await store.resolve(Ledger.identity("none"), as: .discarded, reason: "") == "unknown")
            #expect(try await ledger.claim(unrepeatable("a"), by: next).result?.output == #"{"n":1}"#)
            #expect(try await ledger.claim(unrepeatable("b"), by: next).result?.state == .discarded)
            #expect(try await ledger.scheduledJob("c")?.reason == "scheduled")
            let again = try #require(try await ledger.claim(unrepeatable("c"), by: next).ownership)
            #expect(again.attempt <= again.attemptsMax && !again.isSuspect)
            #expect(try await ledger.record("a").errors.contains("the bank confirms"))
        }
    }

    @Test("A job is discarded if it loses a third worker, which ran nothing else; other jobs are not affected")
    func poison() async throws {
        try await Ledger.with { ledger in
            var worker = try await ledger.worker()
            let keys = ["poison"] + (1...20).map { "innocent-\($0)" }
            let requests = keys.map { Ledger.request($0, attemptsMax: 1) }
            _ = try await ledger.store.claim(requests, by: worker)
            for crashes in 1...2 {
                worker = try await lose(worker, ledger)
                for answer in try await ledger.store.claim(requests, by: worker) {
                    let owned = try #require(answer.ownership)
                    #expect((owned.attempt, owned.crashes, owned.isSuspect) == (1, crashes, crashes == 2))
                }
            }
            // The worker is lost while these jobs still wait to run alone, so none of them is to blame.
            worker = try await lose(worker, ledger)
            let third = try await ledger.store.claim(requests, by: worker)
            #expect(third.allSatisfy { $0.ownership?.isSuspect == true })
            let token = try #require(third[0].ownership?.token)
            #expect(try await ledger.store.runAlone(Ledger.identity("poison"), token: token))
            #expect(try await !ledger.store.runAlone(Ledger.identity("poison"), token: token - 1))
            worker = try await lose(worker, ledger)
            let last = try await ledger.store.claim(requests, by: worker)
            #expect(last[0].word == "ended as discarded")
            #expect(last.dropFirst().allSatisfy { $0.ownership?.attempt == 1 })
            #expect(try await ledger.record("poison").errors.contains("poison"))
        }
    }

    @Test("Workers that were only cut off and came back do not count as crashes")
    func innocent() async throws {
        try await Ledger.with { ledger in
            let (first, second, third) = (
                try await ledger.worker(), try await ledger.worker(), try await ledger.worker()
            )
            _ = try await ledger.own("k", by: first)
            try await ledger.bury(first)
            #expect(try await ledger.own("k", by: second).crashes == 1, "the first worker has not come back yet")
            _ = try await ledger.store.beginEpoch(worker: first.worker, lease: .seconds(3_600))
            try await ledger.bury(second)
            let owned = try await ledger.own("k", by: third)
            #expect((owned.attempt, owned.crashes) == (1, 1), "the first worker lives")
        }
    }

    @Test("A worker that stops in order is no crash, and adds no error")
    func left() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            try await ledger.own("k", by: worker)
            try await ledger.store.release(worker)
            let owned = try await ledger.own("k", by: other)
            #expect((owned.attempt, owned.crashes) == (1, 0))
            #expect(try await ledger.record("k").errors == "[]")
        }
    }

    @Test("A cancelled job that must not be repeated becomes indeterminate if its worker is lost")
    func cancelled() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            _ = try await ledger.claim(unrepeatable("k"), by: worker)
            #expect(try await ledger.store.cancel(Ledger.identity("k"), reason: "stop") == .requested)
            let next = try await lose(worker, ledger)
            #expect(try await ledger.claim(unrepeatable("k"), by: next).word == "ended as indeterminate")
        }
    }

    @Test("A snooze costs no attempt and adds no error")
    func snooze() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.complete("k", owned, .snooze(delay: .seconds(600)))
            let record = try await ledger.record("k")
            #expect((record.state, record.attempt, record.errors) == ("scheduled", 0, "[]"))
            #expect(try await ledger.scheduledJob("k").map { $0.due > 60_000 } == true)
            try await ledger.passTime(of: "k")
            #expect(try await ledger.own("k", by: worker).attempt == 1)
        }
    }

    @Test("Progress is stored only while the token owns the job")
    func progress() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            let identity = Ledger.identity("k")
            try await ledger.store.note([(identity, owned.token, JobProgress(0.25, "a \"quarter\""))])
            #expect(try await ledger.record("k").progress?.contains(#""fraction": 0.25"#) == true)
            try await ledger.store.note([(identity, owned.token + 1, JobProgress(0.5, nil))])
            #expect(try await ledger.record("k").progress?.contains(#""fraction": 0.5"#) == false)
        }
    }
}
