import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// Each test takes the parts of the worker and the leader itself, so it decides the order of their statements.
@Suite("Steps and waits, in the ledger", .timeLimit(.minutes(30)))
struct StepLedgerTests {
    private struct Attempt {
        let ledger: Ledger
        let key: String
        let ownership: Ownership

        init(_ request: ClaimRequest, in ledger: Ledger, by worker: WorkerEpoch? = nil) async throws {
            let owner = if let worker { worker } else { try await ledger.worker() }
            let answer = try await ledger.claim(request, by: owner)
            (self.ledger, key) = (ledger, request.job.key)
            ownership = try #require(answer.ownership, "\(answer)")
        }

        init(_ key: String, in ledger: Ledger, by worker: WorkerEpoch? = nil) async throws {
            try await self.init(Ledger.request(key), in: ledger, by: worker)
        }

        /// Claims the child of a call. The leader would normalise its payload first.
        static func child(_ key: String, in ledger: Ledger, number: Int = 2) async throws -> Attempt {
            let payload = #"{"n":\#(number)}"#
            try await ledger.pool.script(
                """
                update gaia.job set payload = '\(payload)', is_normalised = true, attempts_max = 5
                where key = '\(key)'
                """)
            return try await Attempt(Ledger.request(key, payload: payload), in: ledger)
        }

        @discardableResult
        func write(_ name: String, _ write: StepWrite) async throws -> StepAnswer {
            let claim = ClaimID(Ledger.identity(key), token: ownership.token)
            return try await StepStore(ledger.store).write(write, step: name, of: claim)
        }

        /// Why the write is refused; empty if it is not.
        func refusal(_ name: String, _ write: StepWrite) async throws -> String {
            if case .invalid(let reason) = try await self.write(name, write) { reason } else { "" }
        }

        /// Why the step has ended without its result; empty if it has not.
        func outputError(_ name: String, _ write: StepWrite) async throws -> String {
            if case .unstorable(let reason) = try await self.write(name, write) { reason } else { "" }
        }

        func end(_ settlement: Settlement = .suspend) async throws {
            #expect(try await ledger.complete(key, ownership, settlement) != .fenced)
        }
    }

    private static func record(_ output: String) -> StepWrite { .record(output: output, took: .zero) }

    private static func call(_ number: Int = 2, key: String? = nil) -> StepWrite {
        let member = key.map { #","key":"\#($0)""# } ?? ""
        return .call(document: #"{"type":"test.do.v1","payload":{"n":\#(number)}\#(member)}"#)
    }

    /// Does the leader's work. Returns in how many hours the job and its scheduled row are due; "never" for more than a year.
    private static func due(_ key: String, in ledger: Ledger) async throws -> String {
        try await ledger.pool.script("select gaia.follow_wakes(100)")
        return try await ledger.lines(
            """
            select case when j.not_before > now() + '1 year' then 'never'
                else round(extract(epoch from j.not_before - now()) / 3600)::text end
            from gaia.job j join gaia.scheduled_job s using (subsystem, key)
            where key = '\(key)' and state = 'scheduled' and s.due_at between j.not_before and j.not_before + '1 ms'
            """
        ).joined()
    }

    /// Checks that a job without undos has ended at once, and waits no more.
    private static func expectCancelled(_ key: String, in ledger: Ledger) async throws {
        #expect(try await ledger.record(key).state == "cancelled")
        #expect(try await ledger.lines("select state from gaia.step where key = '\(key)'") == ["withdrawn"])
    }

    private static func signal(_ payload: Int, in ledger: Ledger) async throws {
        try await ledger.pool.script("select gaia.signal('test/k', 'go', '\(payload)', 's\(payload)')")
    }

    @Test("Only the owner records a step, and the next claim says that there are steps")
    func fencing() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let first = try await Attempt("k", in: ledger, by: worker)
            #expect(!first.ownership.hasSteps)
            for _ in 1...2 { #expect(try await first.write("a", Self.record("1")) == .succeeded(output: "1")) }
            #expect(try await first.write("a", Self.record("2")) == .repeated(output: "1"))
            _ = try await ledger.store.beginEpoch(worker: worker.worker, lease: .seconds(60))
            #expect(try await first.write("b", .start()) == .stale)

            let second = try await Attempt("k", in: ledger)
            #expect(second.ownership.hasSteps)
            for write in [Self.record("2"), .start(), .forget(), .sleep(.zero), Self.call()] {
                #expect(try await first.write("b", write) == .stale)
            }
            #expect(try await second.write("a", Self.record("3")) == .succeeded(output: "1"))
            let steps = try await StepStore(ledger.store).recordedSteps(of: Ledger.identity("k"))
            #expect(steps.values.map(\.answer) == [.succeeded(output: "1")])
        }
    }

    @Test("A step beyond a limit, or of another kind, is refused with its name")
    func limits() async throws {
        try await Ledger.with { ledger in
            let limits = [StepLimit.steps, 16 << 20, StepLimit.totalBytes, StepLimit.signalBytes, StepLimit.signals]
            #expect(
                try await ledger.lines("select gaia.step_limits()::text") == [
                    "(\(limits.map(String.init).joined(separator: ",")),\(StepLimit.callDepth))"
                ])
            let attempt = try await Attempt("k", in: ledger)
            try await attempt.write("begun", .start())
            let large = Self.record(String(repeating: "1", count: SharedSettings().outputBytesMax + 1))
            #expect(try await attempt.outputError("large", large).contains("limits.output_bytes"))
            #expect(try await attempt.refusal("begun", .sleep(.zero)).contains("give it another name"))
            for time in [Duration.seconds(-1), .days(4_000)] {
                #expect(try await attempt.refusal("a", .sleep(time)).contains("0 to 10 years"))
            }
            try await ledger.pool.script("select fixture.set_step_usage(new_bytes => \(StepLimit.totalBytes))")
            #expect(try await attempt.outputError("more", Self.record("1")).contains("results of a job"))
            try await ledger.pool.script(
                "select fixture.set_step_usage(new_steps => \(StepLimit.steps)); update gaia.job set repeatable = false"
            )
            #expect(try await attempt.refusal("a", .start()).contains("10000 steps"))
            #expect(try await attempt.refusal("a", .sleep(.zero)).contains("not repeatable"))
            #expect(try await attempt.write("begun", Self.record("1")) == .succeeded(output: "1"))
        }
    }

    @Test("A job is due when its first wait is over, uses no attempt, and does not start for a repeat of its message")
    func sleeps() async throws {
        try await Ledger.with { ledger in
            let first = try await Attempt("k", in: ledger)
            #expect(try await first.write("none", .sleep(.zero)) == .succeeded(output: "null"))
            #expect(try await first.write("long", .sleep(.hours(9))) == .waiting)
            #expect(try await first.write("short", .signal("go", within: .hours(2))) == .waiting)
            try await first.end()
            #expect(try await ledger.claim(Ledger.request("k"), by: ledger.worker()).word == "parked")
            #expect(try await Self.due("k", in: ledger) == "2")

            try await ledger.passTime(of: "k", hours: 3)
            try await ledger.pool.script("select fixture.age('step wait', '3 hours')")
            try await Self.signal(1, in: ledger)
            let second = try await Attempt("k", in: ledger)
            #expect(second.ownership.attempt == 1)
            #expect(try await second.write("short", .signal("go", within: .hours(2))) == .timedOut)
            #expect(try await second.write("long", .sleep(.hours(9))) == .waiting)
            try await second.end()
            #expect(try await Self.due("k", in: ledger) == "6")
            #expect(try await ledger.record("k").errors == "[]")
        }
    }

    @Test("A signal wakes its job whenever it commits", arguments: ["before", "followed before", "after"])
    func signalRace(moment: String) async throws {
        try await Ledger.with { ledger in
            let first = try await Attempt("k", in: ledger)
            #expect(try await first.write("a", .signal("go", within: nil)) == .waiting)
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.signal('test/k', 'go', '1')")
                if moment != "after" { try await application.script("commit") }
                if moment == "followed before" { _ = try await Self.due("k", in: ledger) }
                try await first.end()
                guard moment == "after" else { return }
                #expect(try await Self.due("k", in: ledger) == "never")
                try await application.script("commit")
            }
            #expect(try await Self.due("k", in: ledger) == "0")
            let second = try await Attempt("k", in: ledger)
            #expect(try await second.write("a", .signal("go", within: nil)) == .succeeded(output: "1"))
        }
    }

    @Test("Signals that came before the job are read in order, each by one step")
    func earlySignals() async throws {
        try await Ledger.with { ledger in
            for payload in [2, 1, 2] { try await Self.signal(payload, in: ledger) }
            _ = try await Self.due("k", in: ledger)
            let attempt = try await Attempt("k", in: ledger)
            var answers: [StepAnswer] = []
            for name in ["a", "b", "c"] { answers.append(try await attempt.write(name, .signal("go", within: nil))) }
            #expect(answers == [.succeeded(output: "2"), .succeeded(output: "1"), .waiting])
        }
    }

    @Test("The end of a child wakes its caller whenever it commits", arguments: ["before", "followed before", "after"])
    func childRace(moment: String) async throws {
        try await Ledger.with { ledger in
            let first = try await Attempt("k", in: ledger)
            for _ in 1...2 { #expect(try await first.write("a", Self.call()) == .waiting) }
            let child = try await Attempt.child("call/test/k/a", in: ledger)
            if moment != "after" { try await child.end(.succeed(output: "7")) }
            if moment == "followed before" { _ = try await Self.due("k", in: ledger) }
            try await first.end()
            if moment == "after" {
                #expect(try await Self.due("k", in: ledger) == "never")
                try await child.end(.succeed(output: "7"))
            }
            #expect(try await Self.due("k", in: ledger) == "0")
            #expect(try await Attempt("k", in: ledger).write("a", Self.call()) == .succeeded(output: "7"))
        }
    }

    @Test("A call gets the error of a child that is cancelled")
    func failedChild() async throws {
        try await Ledger.with { ledger in
            let attempt = try await Attempt("k", in: ledger)
            try await attempt.write("a", Self.call(key: "child"))
            _ = try await ledger.store.cancel(Ledger.identity("child"), reason: "never mind")
            let answer = "\(try await attempt.write("a", Self.call(key: "child")))"
            #expect(answer.hasPrefix("failed") && answer.contains("never mind"), "\(answer)")
        }
    }

    @Test("A call does not get the cancellation that the leader is just passing on from another caller")
    func sharedChild() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.playAttempt("k", ["a": .child("child")], then: .suspend)
            _ = try await ledger.store.cancel(Ledger.identity("k"), reason: "never mind")
            let other = try await Attempt("other", in: ledger)
            let answer = try await ledger.pool.overlap("select gaia.wake_job('test', 'k')") {
                try await other.write("a", .child("child"))
            }
            #expect("\(answer)".hasPrefix("waiting"), "\(answer)")
            #expect(try await ledger.record("child").state != "cancelled")
        }
    }

    @Test("A job cannot call itself or its caller")
    func cycles() async throws {
        try await Ledger.with { ledger in
            let parent = try await Attempt("k", in: ledger)
            #expect(try await parent.refusal("a", Self.call(1)).contains("calls itself"))
            #expect(try await parent.refusal("a", Self.call(1, key: "k")).contains("test/k is this job or waits"))
            try await parent.write("a", Self.call(key: "child"))
            let child = try await Attempt.child("child", in: ledger)
            #expect(try await child.refusal("b", Self.call(1, key: "k")).contains("test/k is this job or waits"))
            #expect(try await ledger.lines("select key from gaia.job order by 1") == ["child", "k"])
        }
    }

    @Test("Two calls at the same time cannot close a cycle", arguments: [3, 4])
    func concurrentCycle(length: Int) async throws {
        try await Ledger.with { ledger in
            func call(_ number: Int) -> StepWrite { Self.call(number % length, key: "\(number % length)") }
            var jobs: [Attempt] = []
            for number in 0..<length {
                jobs.append(try await Attempt(Ledger.request("\(number)", payload: #"{"n":\#(number)}"#), in: ledger))
            }
            // Each job calls the next one. The calls of 0 and 2 come last.
            for number in stride(from: 1, to: length, by: 2) { try await jobs[number].write("a", call(number + 1)) }
            let first = """
                select gaia.write_step(
                    'test', '0', \(jobs[0].ownership.token), 'call', 'a', '{"type":"test.do.v1","payload":{"n":1},"key":"1"}', null, false)
                """
            let refusal = try await ledger.pool.overlap(first) { [job = jobs[2], call = call(3)] in
                try await job.refusal("a", call)
            }
            #expect(refusal.contains("is this job or waits for it"))
        }
    }

    @Test("A request to cancel a job reaches it, even if the job arrives and begins to wait before the commit")
    func slowCancel() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.overlap("select gaia.cancel('test', 'k', 'no')") {
                let attempt = try await Attempt("k", in: ledger)
                try await attempt.write("a", .signal("go", within: nil))
                try await attempt.end()
            }
            #expect(try await ledger.store.cancelWaiting(term: ledger.store.beginTerm(name: "d"), atMost: 10) == 1)
            try await Self.expectCancelled("k", in: ledger)
        }
    }

    @Test("A wait reads a signal whose row retention is updating")
    func signalDuringRetention() async throws {
        try await Ledger.with { ledger in
            try await Self.signal(1, in: ledger)
            let attempt = try await Attempt("k", in: ledger)
            let answer = try await ledger.pool.overlap("update gaia.signal set is_early = false") {
                try await attempt.write("a", .signal("go", within: .zero))
            }
            #expect(answer == .succeeded(output: "1"))
        }
    }

    @Test("The leader discards a job that waits at its deadline, also if the wait began just after it")
    func deadline() async throws {
        try await Ledger.with { ledger in
            for key in ["early", "late"] {
                let attempt = try await Attempt(Ledger.request(key, deadline: .hours(3)), in: ledger)
                try await attempt.write("a", .signal("go", within: nil))
                if key == "early" { try await attempt.end() }
                let pass = """
                    select fixture.age('job deadline', '3 hours'), fixture.age('job expiry', '3 hours');
                    select gaia.expire_jobs(9)
                    """
                try await ledger.pool.script(pass)
                if key == "late" {
                    try await attempt.end()
                    try await ledger.pool.script(pass)
                }
                let record = try await ledger.record(key)
                #expect(record.state == "discarded" && record.errors.contains("deadline"), "\(key)")
            }
        }
    }

    @Test("A job can be cancelled while it waits, or just before")
    func cancel() async throws {
        try await Ledger.with { ledger in
            for key in ["before", "after"] {
                let attempt = try await Attempt(key, in: ledger)
                try await attempt.write("a", .sleep(.days(1)))
                if key == "before" { _ = try await ledger.store.cancel(Ledger.identity(key), reason: "no") }
                try await attempt.end()
            }
            #expect(try await ledger.store.cancel(Ledger.identity("after"), reason: "no") == .cancelled)
            for key in ["before", "after"] { try await Self.expectCancelled(key, in: ledger) }
        }
    }

    @Test("After a restore, an operator decides about the at-most-once steps of a job that was running")
    func lostIntent() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.checkTimeline()
            let worker = try await ledger.worker()
            _ = try await Attempt("k", in: ledger, by: worker)
            let survivor = try await Attempt("survivor", in: ledger)
            try await ledger.pool.script("select fixture.pretend_restore()")
            try await ledger.store.checkTimeline()
            _ = try await ledger.store.beginEpoch(worker: worker.worker, lease: .seconds(60))
            #expect(try await survivor.write("a", .start()) == .started)

            for (name, decision, answer) in [
                ("a", "resolve('test', 'k', 'succeeded', step => 'a')", "resolved"),
                ("b", "retry('test', 'k', repeat => '{b}')", "retried"),
            ] {
                #expect(try await Attempt("k", in: ledger).write(name, .start()) == .stale)
                #expect(try await ledger.record("k").errors.contains("'\(name)' may have run before"))
                #expect(try await ledger.lines("select gaia.\(decision)") == [answer])
            }
            let last = try await Attempt("k", in: ledger)
            #expect(try await last.write("a", .start()) == .succeeded(output: "null"))
            for name in ["b", "c"] { #expect(try await last.write(name, .start()) == .started) }
        }
    }

    @Test(
        "An attempt that outlives a restore can have lost a step too, however it ends",
        arguments: [
            Settlement.suspend, .snooze(delay: .zero), .handBack,
            .retry(JobFailure(.transient, code: "busy", message: ""), delay: .zero, spendsAttempt: true),
        ])
    func lostStepOfSurvivor(end: Settlement) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.checkTimeline()
            let survivor = try await Attempt("k", in: ledger)
            try await ledger.pool.script("select fixture.pretend_restore()")
            try await ledger.store.checkTimeline()
            try await survivor.end(end)
            try await ledger.passTime(of: "k", hours: 1)
            #expect(try await Attempt("k", in: ledger).write("charge", .start()) == .stale)
            #expect(try await ledger.record("k").errors.contains("'charge' may have run before"))
        }
    }

    @Test("Waits and steps that have begun cannot add results without end")
    func openStepsAreBounded() async throws {
        try await Ledger.with { ledger in
            let attempt = try await Attempt("k", in: ledger)
            try await attempt.write("begun", .start())
            for name in ["a", "b"] { try await attempt.write(name, .signal("go", within: nil)) }
            try await ledger.pool.script("select fixture.set_step_usage(new_bytes => \(StepLimit.totalBytes - 1))")
            for payload in [1, 2] { try await Self.signal(payload, in: ledger) }
            _ = try await Self.due("k", in: ledger)
            #expect(try await attempt.write("a", .signal("go", within: nil)) == .succeeded(output: "1"))
            #expect(try await attempt.outputError("b", .signal("go", within: nil)).contains("exceeds the limit"))
            try await ledger.pool.script("select fixture.set_step_usage(new_bytes => \(3 * StepLimit.totalBytes))")
            #expect(try await attempt.outputError("begun", Self.record("1")).contains("results of a job"))
        }
    }

    @Test("SQL refuses a signal or a result that nests too deeply", arguments: [100, 101])
    func nesting(depth: Int) async throws {
        try await Ledger.with { ledger in
            let token = try await Attempt("k", in: ledger).ownership.token
            let json = String(repeating: "[", count: depth) + "1" + String(repeating: "]", count: depth)
            for call in ["signal('test/k', 'go', '\(json)')", "record_step('test/k', \(token), 'a', '\(json)')"] {
                var state: String?
                do { try await ledger.pool.script("select gaia.\(call)") } catch {
                    state = (error as? PostgresError)?.sqlState ?? "other"
                }
                #expect(state == (depth > 100 ? "22023" : nil))
            }
        }
    }

    @Test("A forgotten step does not count, and the same result in another notation is no second step")
    func repeats() async throws {
        try await Ledger.with { ledger in
            let attempt = try await Attempt("k", in: ledger)
            for write in [StepWrite.start(), .forget(), .start(), .forget()] { try await attempt.write("a", write) }
            try await attempt.write("a", Self.record(#"{"a": 1, "b": 2}"#))
            let answer = try await attempt.write("a", Self.record(#"{"b":2,"a":1}"#))
            #expect(answer == .succeeded(output: #"{"a": 1, "b": 2}"#))
            #expect(try await ledger.lines("select steps::text from fixture.job") == ["1"])
        }
    }

    @Test("A job cannot call a job that waits behind it in its group")
    func childInGroup() async throws {
        try await Ledger.with { ledger in
            let parent = try await Attempt("k", in: ledger)
            try await parent.write("a", Self.call(key: "child"))
            try await ledger.pool.script("select fixture.set_group('g')")
            #expect(try await parent.refusal("b", Self.call(key: "child")).contains("use another group"))
        }
    }

    @Test("After a retry, a failed call is refused if its child would wait behind the caller in its group")
    func reopenedInGroup() async throws {
        try await Ledger.with { ledger in
            let failure = Settlement.discard(JobFailure(.permanent, code: "broken", message: ""))
            try await Attempt(Ledger.request("child", payload: #"{"n":2}"#), in: ledger).end(failure)
            let parent = try await Attempt("k", in: ledger)
            try await parent.write("a", Self.call(key: "child"))
            try await parent.end(failure)
            try await ledger.pool.script("select gaia.retry('test', 'k')")
            let second = try await Attempt("k", in: ledger)
            try await ledger.pool.script("select fixture.set_group('g')")
            #expect(try await second.refusal("a", Self.call(key: "child")).contains("use another group"))
            #expect(try await ledger.record("child").state == "discarded")
        }
    }

    @Test("A call that a retry reopens hears of a child that ends in an open transaction")
    func reopenedCall() async throws {
        try await Ledger.with { ledger in
            let failure = JobFailure(.permanent, code: "broken", message: "")
            let first = try await Attempt("k", in: ledger)
            try await first.write("a", Self.call(key: "child"))
            try await Attempt.child("child", in: ledger).end(.discard(failure))
            try await first.write("a", Self.call(key: "child"))
            try await first.end(.discard(failure))
            try await ledger.pool.script("select gaia.retry('test', 'child'), gaia.follow_wakes(100)")
            try await ledger.pool.script("select gaia.retry('test', 'k')")
            let second = try await Attempt("k", in: ledger)
            try await ledger.pool.overlap("select gaia.cancel('test', 'child')") {
                let answer = try await second.write("a", Self.call(key: "child"))
                if case .failed = answer {} else { Issue.record("the call has not failed: \(answer)") }
            }
        }
    }

    @Test("A lost worker makes a job indeterminate only inside an at-most-once step, even if the job was cancelled")
    func lostWorker() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let ends: [String: StepWrite] = ["recorded": Self.record("1"), "forgotten": .forget()]
            for key in ["recorded", "forgotten", "begun", "cancelled"] {
                let attempt = try await Attempt(key, in: ledger, by: worker)
                for _ in 1...2 { #expect(try await attempt.write("charge", .start()) == .started) }
                if let end = ends[key] { for _ in 1...2 { try await attempt.write("charge", end) } }
            }
            _ = try await ledger.store.cancel(Ledger.identity("cancelled"), reason: "no")
            let next = try await ledger.store.beginEpoch(worker: worker.worker, lease: .seconds(60))
            for key in ends.keys { try await ledger.own(key, by: next) }
            for key in ["begun", "cancelled"] {
                #expect(try await ledger.claim(Ledger.request(key), by: next).word == "ended as indeterminate")
                let errors = try await ledger.record(key).errors
                #expect(errors.contains("step.indeterminate") && errors.contains("'charge'"))
            }
        }
    }
}
