import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("What operators do with steps", .timeLimit(.minutes(30)))
struct StepRepairTests {
    private let job = Ledger.identity("k")

    private func steps(_ ledger: Ledger) async throws -> [String] {
        try await ledger.record("k").summary.steps.map { "\($0.name) \($0.state)" }
    }

    private func expectRefusal(saying text: String, _ body: () async throws -> Void) async {
        let error = await #expect(throws: PostgresError.self) { try await body() }
        #expect(error?.sqlState == "22023" && error?.message.contains(text) == true, "\(String(describing: error))")
    }

    @Test("A job goes on without using an attempt when its last indeterminate step is resolved")
    func resolve() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await store.playAttempt("k", ["a": .start(), "b": .start()], then: .unsure)
            await expectRefusal(saying: "gaia job resolve test/k --step a") {
                _ = try await store.resolve(job, as: .succeeded(output: nil), reason: "")
            }
            await expectRefusal(saying: "name 'a' or 'b'") {
                _ = try await store.resolve(job, as: .succeeded(output: nil), reason: "", step: "c")
            }
            await expectRefusal(saying: "the limit is") {
                let large = "\"\(String(repeating: "x", count: 16 << 20))\""
                _ = try await store.resolve(job, as: .succeeded(output: large), reason: "", step: "a")
            }
            #expect(try await store.resolve(job, as: .succeeded(output: "7"), reason: "", step: "a") == nil)
            #expect(try await ledger.record("k").state == "indeterminate")
            #expect(try await store.retry(job) == "step-indeterminate")
            #expect(try await store.retry(job, repeating: ["b"]) == "retried")
            #expect(try await steps(ledger) == ["a succeeded", "b again"])

            let answers = try await store.playAttempt(
                "k", ["a": .start(), "b": .result("8")], then: .succeed(output: "9"))
            #expect(answers == [.succeeded(output: "7"), .succeeded(output: "8")])
            let record = try await ledger.record("k")
            #expect(record.state == "succeeded" && record.attempt == 1)
        }
    }

    @Test("A step that was resolved with an output that its handler cannot decode is resolved again, and does not run")
    func undecodable() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await store.playAttempt("k", ["a": .start()], then: .unsure)
            #expect(try await store.resolve(job, as: .succeeded(output: nil), reason: "", step: "a") == nil)
            let failure = JobFailure(.permanent, code: "step.undecodable", message: "")
            try await store.playAttempt("k", ["a": .start()], then: .discard(failure))
            await expectRefusal(saying: "no indeterminate step 'b'") {
                _ = try await store.resolve(job, as: .succeeded(output: "7"), reason: "", step: "b")
            }
            #expect(try await store.resolve(job, as: .succeeded(output: "7"), reason: "", step: "a") == nil)
            let answers = try await store.playAttempt("k", ["a": .start()], then: .succeed(output: "9"))
            #expect(answers == [.succeeded(output: "7")])
        }
    }

    @Test("A handler has thrown a caught error again only if its failure names the step, whatever its message says")
    func thrownAgain() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            func objection(_ key: String, after failure: JobFailure) async throws -> String? {
                let caught = StepWrite.fail(JobFailure(.permanent, code: "error", message: "no"))
                try await ledger.store.playAttempt(
                    key, ["ship": caught, "refund": .result("1")], then: .discard(failure))
                return try #require(try await ledger.store.stoppedJob(Ledger.identity(key))).objection
            }
            let unrelated = JobFailure(.permanent, code: "error", message: "the mail server does not answer")
            #expect(try await objection("unrelated", after: unrelated) == nil)
            let reworded = JobFailure(.permanent, code: "error", message: "refused").from(step: "ship")
            #expect(try await objection("again", after: reworded) == "handled")
        }
    }

    @Test("An earlier request to cancel a job still holds after its step is resolved")
    func cancelled() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.playAttempt("k", ["a": .start()], then: .unsure)
            try await ledger.pool.script(
                "select fixture.add_cancellation('k', 'no')")
            #expect(try await ledger.store.resolve(job, as: .succeeded(output: nil), reason: "", step: "a") == nil)
            #expect(try await ledger.record("k").state == "cancelled")
            #expect(try await ledger.scheduledJob("k")?.reason == "answer")
        }
    }

    @Test("A retry of a discarded job does not repeat a step that is still indeterminate")
    func discarded() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.playAttempt("k", ["a": .start()], then: .unsure)
            #expect(try await ledger.store.resolve(job, as: .discarded, reason: "") == nil)
            #expect(try await ledger.store.retry(job) == "step-indeterminate")
        }
    }

    @Test(
        "A retry keeps the steps that it does not name, also with another payload, and its plan says so",
        arguments: [(nil, []), (#"{"n":2}"#, []), (nil, ["b"]), (#"{"n":2}"#, ["a", "c"])] as [(String?, [String])])
    func retry(payload: String?, repeated: [String]) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.playAttempt(
                "k", ["a": .result("1"), "b": .result("2"), "c": .result("3")], then: .broken)
            await expectRefusal(saying: "'d'") { _ = try await ledger.store.retry(job, repeating: ["d"]) }
            let kept = ["a", "b", "c"].filter { !repeated.contains($0) }
            let plan = try await ledger.store.retryPlan(job, payload: payload, repeating: repeated)
            #expect(plan.runsJobs && plan.repeatsEffects == !repeated.isEmpty)
            #expect(plan.first { $0.action == .keep }?.examples.sorted() == kept)
            #expect(try await ledger.store.retry(job, payload: payload, repeating: repeated) == "retried")
            let states: [String] = ["a", "b", "c"].map { kept.contains($0) ? "\($0) succeeded" : "\($0) again" }
            #expect(try await steps(ledger) == states)
        }
    }

    @Test("A retry that repeats a wait drops its signal, and later steps keep theirs")
    func signals() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let waits: KeyValuePairs<String, StepWrite> = [
                "a": .signal("a", within: nil), "b": .signal("b", within: nil),
            ]
            try await ledger.pool.script("select gaia.signal('test/k', 'a', '1'), gaia.signal('test/k', 'b', '2')")
            try await ledger.store.playAttempt("k", waits, then: .broken)
            _ = try await ledger.store.retry(job, repeating: ["a"])
            #expect(try await ledger.record("k").summary.signals.isEmpty)
            try await ledger.pool.script("select gaia.signal('test/k', 'a', '3')")
            let answers = try await ledger.store.playAttempt("k", waits, then: .succeed(output: "0"))
            #expect(answers == [.succeeded(output: "3"), .succeeded(output: "2")])
        }
    }

    @Test("After a retry, a failed call asks its child again")
    func failedCall() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await store.playAttempt("k", ["ship": .child("kid")], then: .suspend)
            #expect(try await ledger.record("k").wait == "awaiting-call")
            _ = try await store.cancel(Ledger.identity("kid"), reason: "no")
            try await ledger.pool.script("select gaia.wake_job('test', 'k')")
            try await store.playAttempt("k", ["ship": .child("kid")], then: .broken)
            #expect(try await steps(ledger) == ["ship failed"])

            #expect(try await store.retry(Ledger.identity("kid")) == "retried")
            #expect(try await store.retry(job) == "retried")
            #expect(try await store.playAttempt("k", ["ship": .child("kid")], then: .suspend) == [.waiting])
        }
    }

    @Test("'Run now' ends a sleep, and is refused for a job that would wait again")
    func runNow() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            let waits: KeyValuePairs<String, StepWrite> = [
                "nap": .sleep(.seconds(86_400)), "go": .signal("go", within: nil),
            ]
            try await store.playAttempt("k", waits, then: .suspend)
            #expect(try await store.runNow(job))
            #expect(try await store.playAttempt("k", waits, then: .suspend) == [.succeeded(output: "null"), .waiting])

            let record = try await ledger.record("k")
            #expect(record.wait == "awaiting-signal" && record.notBefore == nil)
            await expectRefusal(saying: "gaia job signal test/k") { _ = try await store.runNow(job) }
            for (wait, count) in [("awaiting-signal", 1), ("sleeping", 0)] {
                let found = try await store.jobs(matching: JobFilter(state: wait))
                #expect(found.jobs.count == count)
            }
            #expect(try await store.overview().overdue == 0)

            try await ledger.pool.script("select fixture.set_run('r')")
            #expect(try await store.run(named: "r")?.summary.counts == ["awaiting-signal": 1])
        }
    }

    @Test("The record of a job with many large steps is small, and the pages of steps have all of them")
    func bounds() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.playAttempt("k", ["first": .start()], then: .unsure)
            try await ledger.pool.script(
                """
                select fixture.add_step('k', 's' || n, n, '"' || repeat('x', case when n > 9990 then 250000 else 1 end) || '"')
                from generate_series(2, 10000) n;
                select gaia.count_steps('test', 'k');
                """)
            let record = try await ledger.record("k")
            #expect(record.summary.stepCount == 10_000 && record.summary.steps.count == StepSummary.stepsMax)
            #expect(record.summary.steps.first?.name == "first" && record.document.count < 20_000)
            _ = try RawJSON(record.document)

            var numbers: [Int] = []
            var next: Int? = 0
            while let after = next {
                let page = try await ledger.store.steps(of: ledger.record(job.key), for: .trusted, after: after)
                #expect(page.steps.allSatisfy { $0.output?.isWhole != false })
                #expect(page.steps.compactMap(\.output?.bytes).reduce(0, +) < 1_500_000)
                numbers += page.steps.map(\.number)
                next = page.next
            }
            #expect(numbers == Array(1...10_000))
        }
    }
}
