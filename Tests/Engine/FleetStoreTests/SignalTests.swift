import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Signals, and how long steps and signals are kept", .timeLimit(.minutes(30)))
struct SignalTests {
    /// A ledger with a worker and a leader.
    private struct Bench {
        let ledger: Ledger
        let owner: WorkerEpoch
        let term: Int64

        static func with(_ body: @Sendable (Bench) async throws -> Void) async throws {
            try await Ledger.with { ledger in
                let term = try await ledger.store.beginTerm(name: "d")
                try await body(Bench(ledger: ledger, owner: try await ledger.worker(), term: term))
            }
        }

        /// - Returns: the answer, or the code of the refusal.
        @discardableResult
        func send(_ name: String, to job: String, _ payload: String = "1", key: String? = nil) async throws -> String {
            let signal = SignalMessage(name, to: Ledger.identity(job), payload: try RawJSON(payload), key: key)
            do { return try await ledger.store.signal(signal).rawValue } catch let refusal as SignalRefusal {
                #expect(refusal.description.contains(name), "\(refusal)")
                return refusal.reason.rawValue
            }
        }

        func own(_ key: String, for subject: String? = nil, _ payload: String = "{}") async throws -> Ownership {
            let job = Job(type: "test.do.v1", key: key, payload: Array(payload.utf8), subject: subject)
            let answer = try await ledger.claim(ClaimRequest(job: job, payload: payload, attemptsMax: 5), by: owner)
            return try #require(answer.ownership)
        }

        @discardableResult
        func write(_ write: StepWrite, _ name: String, _ job: String, _ claim: Ownership) async throws -> StepAnswer {
            try await StepStore(ledger.store).write(
                write, step: name, of: ClaimID(Ledger.identity(job), token: claim.token))
        }

        /// Lets a job wait for a running child, and returns the child's claim.
        func call(_ child: String, for subject: String? = nil, from job: String) async throws -> Ownership {
            let (caller, called) = (try await own(job, #"{"calls":1}"#), try await own(child, for: subject))
            let document = #"{"type": "test.do.v1", "key": "\#(child)", "payload": {}}"#
            #expect(try await write(.call(document: document), "call", job, caller) == .waiting)
            _ = try await ledger.complete(job, caller, .suspend)
            return called
        }

        func wake() async throws {
            #expect(try await ledger.store.followWakes(atMost: 100, term: term).failure == nil)
        }

        func erase(_ person: String) async throws {
            #expect(try await ledger.store.beginErasure(of: person, patience: .zero) == 0)
            #expect(try await ledger.store.eraseJobs(of: person, patience: .zero).locked == 0)
        }

        func retain() async throws -> Int {
            try await ledger.pool.script("select fixture.age('job finished', '1 year')")
            return try await ledger.store.retainAll(term: term)
        }

        func secrets() async throws -> [String] {
            try await ledger.lines(
                """
                select key from gaia.step where output ~ 'secret' union all select key from gaia.signal where payload ~ 'secret'
                """)
        }
    }

    private static let secret = StepWrite.record(output: #""secret""#, took: .zero)
    private static let wait = StepWrite.signal("go", within: nil)

    @Test("A repeat is harmless, also from SQL and after the job has ended; other signals are refused with a reason")
    func refusals() async throws {
        try await Bench.with { bench in
            let claim = try await bench.own("k")
            #expect(try await bench.send("go", to: "k", #"{"a":1,"b":2}"#) == "sent")
            #expect(
                try await bench.ledger.lines(#"select gaia.signal('test/k', 'go', '{"b": 2, "a": 1}')"#) == [
                    "duplicate"
                ]
            )
            #expect(try await bench.send("go", to: "k", "2") == "key_conflict")
            #expect(try await bench.send("stop", to: "k", key: "go") == "key_conflict")
            #expect(try await bench.send("a/b", to: "k") == "invalid_signal")
            #expect(try await bench.send("go", to: "k", key: "\0") == "invalid_signal")
            let large = "\"" + String(repeating: "a", count: StepLimit.signalBytes) + "\""
            #expect(try await bench.send("large", to: "k", large) == "invalid_signal")
            await #expect(throws: SignalRefusal.self) {
                try await bench.ledger.store.signal(
                    SignalMessage("go", to: JobIdentity(subsystem: "nowhere", key: "k")))
            }
            try await bench.ledger.pool.script(
                "select gaia.signal('test/k', 'more', key => n::text) from generate_series(2, \(StepLimit.signals)) n")
            #expect(try await bench.send("more", to: "k") == "too_many_signals")
            #expect(try await bench.write(Self.wait, "w", "k", claim) == .succeeded(output: #"{"a":1,"b":2}"#))
            #expect(try await bench.send("more", to: "k") == "sent")
            _ = try await bench.ledger.complete("k", claim, .succeed(output: "1"))
            #expect(try await bench.send("late", to: "k") == "job_ended")
            #expect(try await bench.send("more", to: "k") == "duplicate")
        }
    }

    @Test("A signal that comes before its job keeps its digits, and what jsonb cannot store")
    func exactPayload() async throws {
        try await Bench.with { bench in
            let payload = #"[12345678901234567890123,1.10,1e999999,"\u0000\ud83d"]"#
            #expect(try await bench.send("go", to: "k", payload) == "sent")
            #expect(try await bench.send("go", to: "k", payload) == "duplicate")
            #expect(try await bench.send("go", to: "k") == "key_conflict")
            try await bench.wake()
            #expect(try await bench.write(Self.wait, "w", "k", bench.own("k")) == .succeeded(output: payload))
        }
    }

    @Test("An open transaction holds up only signals with its own key, and not for long")
    func openTransaction() async throws {
        try await Bench.with { bench in
            try await bench.ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.signal('test/k', 'go', '1')")
                #expect(try await bench.send("go", to: "k") == "key_locked")
                #expect(try await bench.send("go", to: "k", key: "other") == "sent")
                try await application.script("commit")
            }
            #expect(try await bench.send("go", to: "k") == "duplicate")
        }
    }

    // MARK: Retention

    @Test("Steps and signals are deleted with their job, so the next job with its key starts without them")
    func deletedWithJob() async throws {
        try await Bench.with { bench in
            let claim = try await bench.own("k")
            try await bench.write(Self.secret, "s", "k", claim)
            try await bench.send("go", to: "k", #""secret""#)
            _ = try await bench.ledger.complete("k", claim, .succeed(output: "1"))
            #expect(try await bench.retain() == 1)
            try await bench.send("go", to: "freed", #""secret""#)
            try await bench.ledger.pool.script(
                """
                select gaia.enqueue('test.do.v1', '{}', 'freed');
                select fixture.mark_normalised(), fixture.end_jobs('discarded');
                select gaia.enqueue('test.do.v1', '{"other": 1}', 'freed');
                """)
            #expect(try await bench.secrets() == [])
            #expect(try await bench.write(Self.wait, "w", "k", bench.own("k")) == .waiting)
        }
    }

    @Test("An old signal is deleted only if its job has not come, and retention looks at it once")
    func jobNeverCame() async throws {
        try await Bench.with { bench in
            for key in ["came", "never", "young"] { try await bench.send("go", to: key) }
            _ = try await bench.own("came")
            try await bench.ledger.pool.script(
                """
                select fixture.set_time('signal sent', now() - interval '8 days',
                    array(select key from gaia.signal where key <> 'young'))
                """)
            let store = bench.ledger.store
            #expect(try await !store.retainSignals(Retention(), term: bench.term - 1, atMost: 1))
            for hasMore in [true, true, false] {
                #expect(try await store.retainSignals(Retention(), term: bench.term, atMost: 1) == hasMore)
            }
            #expect(try await bench.ledger.lines("select key from gaia.signal order by 1") == ["came", "young"])
        }
    }

    @Test("A called job stays until its caller has its result")
    func calledJob() async throws {
        try await Bench.with { bench in
            let child = try await bench.call("child", from: "caller")
            _ = try await bench.ledger.complete("child", child, .succeed(output: "7"))
            #expect(try await bench.retain() == 0)
            try await bench.wake()
            #expect(try await bench.ledger.lines("select output from gaia.step") == ["7"])
        }
    }

    // MARK: Erasure

    @Test("Erasing a job removes its steps' results and its signals' payloads, also if the job arrives later")
    func erasedJob() async throws {
        try await Bench.with { bench in
            for (key, subject) in [("hers", "zoe"), ("his", "ben")] {
                let claim = try await bench.own(key, for: subject)
                try await bench.write(Self.secret, "s", key, claim)
                for number in 1...2 { try await bench.send("go", to: key, #""secret""#, key: "\(number)") }
                try await bench.write(Self.wait, "w", key, claim)
            }
            try await bench.send("go", to: "late", #""secret""#)
            try await bench.erase("zoe")
            try await bench.ledger.pool.withConnection { application in
                try await application.script(#"begin; select gaia.signal('test/late', 'open', '"secret"')"#)
                try await bench.ledger.pool.script("select gaia.enqueue('test.do.v1', '{}', 'late', subject => 'zoe')")
                try await application.script("commit")
            }
            try await bench.wake()
            #expect(try await bench.secrets() == ["his", "his", "his", "his"])
        }
    }

    @Test("A job that goes on for others keeps no results, and an attempt that needs one gets an error")
    func sharedJob() async throws {
        try await Bench.with { bench in
            try await bench.ledger.pool.script("select gaia.declare_people('test.do.v1', 'id', list => 'all')")
            let claim = try await bench.own("k", #"{"all":[{"id":"zoe"},{"id":"ben"}]}"#)
            try await bench.write(Self.secret, "before", "k", claim)
            try await bench.write(.record(output: "null", took: .zero), "empty", "k", claim)
            try await bench.erase("zoe")
            #expect(try await bench.write(Self.secret, "after", "k", claim) == .succeeded(output: #""secret""#))
            for answer in ["sent", "duplicate"] { #expect(try await bench.send("go", to: "k", #""secret""#) == answer) }
            try await bench.write(Self.wait, "wait", "k", claim)
            #expect(try await bench.secrets() == [])
            let steps = try await StepStore(bench.ledger.store).recordedSteps(of: Ledger.identity("k"))
            #expect(steps[Array("empty".utf8)]?.answer == .succeeded(output: "null"))
            for name in ["before", "after", "wait"] {
                guard case .invalid(let reason)? = steps[Array(name.utf8)]?.answer else {
                    Issue.record("\(name) is not erased: \(steps)")
                    continue
                }
                #expect(reason.contains("'\(name)' was erased"))
            }
        }
    }

    @Test("The caller of an erased job loses its copy of the output, and is woken if the job is cancelled")
    func erasedChild() async throws {
        try await Bench.with { bench in
            let done = try await bench.call("done", for: "zoe", from: "first")
            _ = try await bench.ledger.complete("done", done, .succeed(output: #""secret""#))
            _ = try await bench.call("running", for: "zoe", from: "second")
            try await bench.wake()
            #expect(try await bench.secrets() == ["first"])
            try await bench.erase("zoe")
            #expect(try await bench.secrets() == [])
            try await bench.wake()
            #expect(
                try await bench.ledger.lines("select state from gaia.step order by key") == ["succeeded", "failed"])
            #expect(try #require(try await bench.ledger.scheduledJob("second")).due <= 0)
        }
    }
}
