import FleetModel
import FleetTestKit
import Synchronization
import TestSupport
import Testing

@Suite("The steps of one attempt", .timeLimit(.minutes(30)))
struct AttemptStepsTests {
    private typealias Ship = ScriptedSteps.Ship
    private struct Broken: Error {}

    /// Gives jobs a subject, and notes the errors of handlers.
    private struct Watcher: JobMiddleware {
        let errors = ObservedValue<[String]>([])

        func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
            var jobs = jobs
            jobs[0].subject = "ada"
            try await next(jobs)
        }

        func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
            do { return try await next() } catch {
                errors.update { $0.append("\(type(of: error))") }
                throw Broken()
            }
        }
    }

    @Test("A first attempt reads nothing, and gets the value that was recorded")
    func first() async throws {
        let script = ScriptedSteps(answers: ["record own": .repeated(output: "40")])
        let outcome = try await script.run { context in
            try await context.step("nothing") {}
            let own = try await context.step("own") { step in
                #expect([step.job, step.idempotencyKey, "\(step.token)"] == ["shop/k", "shop/k/own", "7"])
                return 1
            }
            return try await own + context.step("two") { 2 }
        }
        #expect(outcome == "42")
        #expect(script.log.value == ["record nothing", "record own", "record two"])
    }

    @Test("Finished steps are read once, when the first step begins, and do not run again")
    func later() async throws {
        let script = ScriptedSteps(finished: [
            "a": (.step, .succeeded(output: "1")), "b": (.call, .succeeded(output: "2")),
            "c": (.signal, .succeeded(output: "3")),
        ])
        #expect(try await script.run { _ in 0 } == "0")
        #expect(script.log.value == [])
        let outcome = try await script.run { context in
            let (c, b) = try await context.all(
                "both", { try await context.signal(JobSignal<Int>("vote"), step: "c") },
                { try await context.call("b", Ship()) })
            let a = try await context.step("a", isRepeatable: false) { 100 }
            return a + b + c
        }
        #expect(outcome == "6")
        #expect(script.log.value == ["read"])
    }

    @Test("A name can be used once, also if its step has failed")
    func names() async throws {
        let outcome = try await ScriptedSteps().run { context in
            await #expect(throws: StepError.failed(step: "a", code: "no", message: "m")) {
                try await context.step("a") { () -> Int in throw JobFailure(.permanent, code: "no", message: "m") }
            }
            return try await context.step("a") { 2 }
        }
        #expect(outcome == "permanent step.repeated")
    }

    @Test("A step's key has only the revision of its own name")
    func keys() async throws {
        let outcome = try await ScriptedSteps().run(revisions: RawJSON(#"{"": 5, "b": 6}"#)) { context in
            let keys = [
                try await context.step("a") { $0.idempotencyKey }, try await context.step("b") { $0.idempotencyKey },
            ]
            #expect(keys == ["shop/k/a", "shop/k/b~6"] && context.idempotencyKey == "k~5")
            return 1
        }
        #expect(outcome == "1")
    }

    @Test("Bad steps get errors with their codes")
    func errors() async throws {
        let script = ScriptedSteps(
            finished: [
                "text": (.step, .succeeded(output: #""x""#)), "late": (.signal, .timedOut),
                "stopped": (.step, .withdrawn),
                "child": (.call, .failed(error: #"{"state": "cancelled", "code": "c", "message": "m"}"#)),
            ], answers: ["record stale": .stale, "record large": .invalid("too large")])
        let cases: [(String, @Sendable (JobContext) async throws -> Int)] = [
            ("unsafe step.undecodable", { try await $0.step("text") { 1 } }),
            ("permanent step.invalid", { try await $0.step("late") { 1 } }),
            ("permanent step.invalid", { try await $0.step("stopped") { 1 } }),
            ("permanent step.invalid", { try await $0.step("a/b") { 1 } }),
            ("permanent step.invalid", { try await $0.step("undo:a") { 1 } }),
            ("permanent step.invalid", { try await $0.step("old", retry: RetryPolicy(ageMax: .days(1))) { 1 } }),
            (
                "permanent step.invalid",
                { try await $0.step("slow", retry: RetryPolicy(backoff: .fixed(.days(2)))) { 1 } }
            ),
            (
                "permanent step.invalid",
                { job in
                    try await job.step("out") {
                        try await job.step("in") {
                            1
                        } undo: { _ in
                        }
                    }
                }
            ),
            ("permanent step.invalid", { try await $0.step("large") { 1 } }),
            ("permanent step.unstorable", { Int(try await $0.step("nan") { Double.nan }) }),
            ("permanent step.invalid", { try await $0.call("bad", Ship(), options: JobOptions(attemptsMax: 0)) }),
            ("permanent step.invalid", { job in try await job.step("outer") { try await job.call("inner", Ship()) } }),
            ("permanent signal.timed-out", { try await $0.signal(JobSignal<Int>("late")) }),
            ("permanent call.failed", { try await $0.call("child", Ship()) }),
            ("throttled claim.lost", { try await $0.step("stale") { 1 } }),
        ]
        for (index, (expected, handler)) in cases.enumerated() {
            #expect(try await script.run(handler) == expected, "case \(index)")
        }
        #expect(script.log.value.filter { $0 != "read" } == ["record large", "record nan", "record stale"])
    }

    @Test("A step that has attempts left ends the attempt, whatever the handler does then", arguments: [true, false])
    func retrying(isRepeatable: Bool) async throws {
        let script = ScriptedSteps()
        let policy = RetryPolicy(backoff: .fixed(.seconds(3)), attemptsMax: 4)
        let outcome = try await script.run(isRepeatable: isRepeatable) { context in
            do {
                return try await context.step("upload", retry: policy) { () -> Int in
                    throw JobFailure(.transient, code: "503", message: "")
                }
            } catch {
                return try await context.step("release") { 1 }
            }
        }
        #expect(outcome == "retry upload 503")
        #expect(script.log.value == ["fail upload"])
        #expect(
            script.request("fail upload")?.options
                == StepOptions(attemptsMax: 4, backoff: .fixed(.seconds(3)), hadNoEffect: true))
    }

    @Test("A snooze or a limit in a body is no failure, and takes the intent of an at-most-once step back")
    func snoozed() async throws {
        let errors: [(any Error, String)] = [
            (LimitError.closed(name: "bank", reopens: .seconds(1)).failure, "throttled limit.closed"),
            (JobSnooze(for: .zero), "snoozed"),
        ]
        for (error, expected) in errors {
            let script = ScriptedSteps()
            let outcome = try await script.run { context in
                try? await context.step("a", isRepeatable: false) { () -> Void in
                    #expect(LimitBound.waitDefault == LimitBound.waitLong)
                    throw error
                }
                return 1
            }
            #expect(outcome == expected)
            #expect(script.log.value == ["start a", "forget a"])
        }
    }

    @Test(
        "After an error that can have come after the effect, the job is indeterminate and no step begins",
        arguments: [nil, Interruption.timeout, .deadline, .handBack, .cancelled("no")])
    func indeterminate(interruption: Interruption?) async throws {
        for error in [Broken(), LimitError.closed(name: "bank", reopens: .seconds(1))] as [any Error] {
            let script = ScriptedSteps(answers: ["fail a": .started])
            let outcome = try await script.run(interruption: interruption) { context in
                try? await context.step("a", isRepeatable: false) { () -> Void in throw error }
                return try await context.call("b", Ship())
            }
            #expect(outcome == "unsafe step.indeterminate")
            #expect(
                script.log.value == ["start a", "fail a"] && script.request("fail a")?.options.hadNoEffect == false)
        }
    }

    @Test("A nested step that runs again later is no failure of the outer step, and one that fails for good is")
    func nested() async throws {
        for (kind, expected, log) in [
            (JobFailure.Kind.transient, "retry inner no", ["fail inner"]),
            (.permanent, "permanent no", ["fail inner", "fail outer"]),
        ] {
            let script = ScriptedSteps()
            let outcome = try await script.run { context in
                try await context.step("outer") {
                    try await context.step("inner") { () -> Int in throw JobFailure(kind, code: "no", message: "") }
                }
            }
            #expect(outcome == expected && script.log.value == log)
            #expect(script.request("fail inner")?.options.within == "outer")
        }
    }

    @Test("An at-most-once step does not run again for a step inside it")
    func nestedInOnce() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run { context in
            try await context.step("outer", isRepeatable: false) {
                try await context.step("inner") { () -> Int in throw JobFailure(.transient, code: "no", message: "") }
            }
        }
        #expect(outcome == "unsafe step.indeterminate" && script.log.value == ["start outer", "fail inner"])
    }

    @Test("An interruption is no failure of a step, and a wait beside it does not hide a timeout")
    func interrupted() async throws {
        let script = ScriptedSteps()
        let attempt = Task {
            try await script.run(interruption: .timeout) { context in
                try await context.all(
                    "both", { try await context.sleep("a", for: .days(1)) },
                    { try await context.step("b") { try await Gate().pass() } })
                return 1
            }
        }
        try await script.log.wait(for: "the wait") { $0 == ["sleep a"] }
        attempt.cancel()
        #expect(try await attempt.value == "transient timeout")
        #expect(script.log.value == ["sleep a"])
    }

    @Test("The error of a sibling does not interrupt an at-most-once step")
    func shielded() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run { context in
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask {
                    try await context.step("charge", isRepeatable: false) {
                        script.log.update { $0.append("body") }
                        try await script.log.wait(for: "the cancellation") { $0.contains("cancelled") }
                        try Task.checkCancellation()
                    }
                }
                try await script.log.wait(for: "the body") { $0.contains("body") }
                group.cancelAll()
                script.log.update { $0.append("cancelled") }
            }
            throw Broken()
        }
        #expect(outcome == "transient Broken")
        #expect(script.log.value == ["start charge", "body", "cancelled", "record charge"])
    }

    @Test("A failure for good is the same error at first and in a replay, and the job fails with its code")
    func recordedFailure() async throws {
        let recorded = StepAnswer.failed(error: #"{"kind": "transient", "code": "Broken", "message": "Broken()"}"#)
        for script in [
            ScriptedSteps(answers: ["fail mail": recorded]), ScriptedSteps(finished: ["mail": (.step, recorded)]),
        ] {
            let outcome = try await script.run { context in
                do { return try await context.step("mail") { () -> Int in throw Broken() } } catch let error
                    as StepError
                {
                    #expect(error == .failed(step: "mail", code: "Broken", message: "Broken()"))
                    throw error
                }
            }
            #expect(outcome == "permanent Broken" && script.failedStep.withLock { $0 } == "mail")
        }
    }

    @Test(
        "Nothing begins after a suspension, and the handler cannot catch it away",
        arguments: [
            (nil, "suspended"), (Interruption.timeout, "suspended"), (.handBack, "suspended"),
            (.deadline, "permanent deadline"), (.cancelled("no"), "cancelled"),
        ] as [(Interruption?, String)])
    func swallowed(interruption: Interruption?, expected: String) async throws {
        let (script, watcher) = (ScriptedSteps(), Watcher())
        let outcome = try await script.run(interruption: interruption, middleware: [watcher]) { context in
            await #expect(throws: JobSuspension.self) { try await context.sleep("a", for: .days(1)) }
            await #expect(throws: JobSuspension.self) { try await context.call("refund", Ship()) }
            await #expect(throws: JobSuspension.self) { try await context.step("b") { 1 } }
            return 1
        }
        #expect(outcome == expected)
        #expect(script.log.value == ["sleep a"])
        #expect(watcher.errors.value == ["JobSuspension"])
    }

    @Test("An unsafe failure wins over a suspension")
    func unsafeFailure() async throws {
        let outcome = try await ScriptedSteps().run { context in
            do { return try await context.signal(JobSignal<Int>("a")) } catch {
                throw JobFailure(.unsafe, code: "unknown", message: "")
            }
        }
        #expect(outcome == "unsafe unknown")
    }

    @Test("A worker that stops returns the job before an at-most-once step")
    func stopping() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run(isStopping: true) { context in
            try await context.step("a") {}
            return try await context.step("b", isRepeatable: false) { 1 }
        }
        #expect(outcome == "handed back")
        #expect(script.log.value == ["record a"])
    }

    @Test("A child passes the middleware, and has a key only if the handler sets one")
    func children() async throws {
        let script = ScriptedSteps(answers: ["call a": .succeeded(output: "1")])
        let outcome = try await script.run(middleware: [Watcher()]) { context in
            try await context.call("a", Ship())
            return try await context.call("b", Ship(), key: "own", options: JobOptions(attemptsMax: 3, priority: 0))
        }
        #expect(outcome == "suspended")
        #expect(
            ["call a", "call b"].compactMap { script.request($0)?.write.value } == [
                #"{"type":"shop.ship.v1","payload":{"count":1},"subject":"ada"}"#,
                #"{"type":"shop.ship.v1","key":"own","payload":{"count":1},"max_attempts":3,"subject":"ada","priority":0}"#,
            ])
    }
}
