import FleetModel
import FleetTestKit
import Synchronization
import TestSupport
import Testing

@Suite("The steps of one attempt", .timeLimit(.minutes(30)))
struct AttemptStepsTests {
    /// Notes each request, and answers it as the ledger answers a new step.
    private final class Script: StepLedger {
        let log = ObservedValue<[String]>([])
        let documents = Mutex<[String]>([])
        /// The step that the last failure has named.
        let failedStep = Mutex<String?>(nil)
        private let finished: [String: (kind: StepKind, answer: StepAnswer)]
        private let answers: [String: StepAnswer]

        /// - Parameter answers: other answers, by the line in the log.
        init(finished: [String: (kind: StepKind, answer: StepAnswer)] = [:], answers: [String: StepAnswer] = [:]) {
            (self.finished, self.answers) = (finished, answers)
        }

        func finishedSteps() async throws -> [[UInt8]: (kind: StepKind, answer: StepAnswer)] {
            log.update { $0.append("read") }
            return Dictionary(uniqueKeysWithValues: finished.map { (Array($0.key.utf8), $0.value) })
        }

        func write(_ write: StepWrite, step name: String) async throws -> StepAnswer {
            let (verb, answer): (String, StepAnswer) =
                switch write {
                case .record(let output, _): ("record", .succeeded(output: output))
                case .start: ("start", .started)
                case .forget: ("forget", .forgotten)
                case .fail(let error): ("fail", .failed(error: error))
                case .sleep, .signal, .call: (write.kind.rawValue, .waiting)
                }
            if case .call(let document) = write { documents.withLock { $0.append(document) } }
            log.update { $0.append("\(verb) \(name)") }
            return answers["\(verb) \(name)"] ?? answer
        }

        /// Runs a handler, and describes its outcome.
        func run(
            hasSteps: Bool = false, isStopping: Bool = false, interruption: Interruption? = nil,
            undoReason: String? = nil,
            middleware: [any JobMiddleware] = [], _ handler: @escaping @Sendable (JobContext) async throws -> Int
        ) async throws -> String {
            let steps = AttemptSteps(self, hasSteps: hasSteps || !finished.isEmpty, isUndoing: undoReason != nil) {
                isStopping
            }
            let context = JobContext(
                type: Ship.type, key: "k", attempt: 1, token: 7, subject: nil, traceparent: nil, steps: steps)
            let definition = JobDefinition(Ship.self) { (_: Ship, context: JobContext) async throws -> Int in
                try await handler(context)
            }
            let job = try definition.using(middleware).prepare(Array(#"{"count":1}"#.utf8))
            let outcome: Outcome
            do { outcome = Outcome(output: try await job(context), bytesMax: 100) } catch {
                outcome = Outcome(error: error, of: job)
            }
            let end = steps.end(outcome, after: interruption, timeout: .seconds(1), undoReason: undoReason)
            if case .failed(let failure) = end { failedStep.withLock { $0 = failure.step } }
            return switch end {
            case .succeeded(let output): output
            case .failed(let failure): "\(failure.kind.name) \(failure.code)"
            case .snoozed: "snoozed"
            case .suspended: "suspended"
            case .cancelled: "cancelled"
            case .handedBack: "handed back"
            }
        }
    }

    private struct Ship: JobWithOutput {
        typealias Output = Int
        static let type: JobType = "shop.ship.v1"
        var count = 1
    }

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
        let script = Script(answers: ["record own": .repeated(output: "40")])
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
        let script = Script(finished: [
            "a": (.step, .succeeded(output: "1")), "b": (.call, .succeeded(output: "2")),
            "c": (.signal, .succeeded(output: "3")),
        ])
        #expect(try await script.run { _ in 0 } == "0")
        #expect(script.log.value == [])
        let outcome = try await script.run { context in
            async let c = context.signal("vote", as: Int.self, step: "c")
            async let b = context.call("b", Ship())
            let a = try await context.step("a", isRepeatable: false) { 100 }
            return try await a + b + c
        }
        #expect(outcome == "6")
        #expect(script.log.value == ["read"])
    }

    @Test("A name can be used once, but a step that has thrown can be tried again")
    func names() async throws {
        let outcome = try await Script().run { context in
            await #expect(throws: Broken.self) { try await context.step("a") { () -> Int in throw Broken() } }
            #expect(try await context.step("a") { 1 } == 1)
            return try await context.step("a") { 2 }
        }
        #expect(outcome == "permanent step.repeated")
    }

    @Test("Bad steps get errors with their codes")
    func errors() async throws {
        let script = Script(
            finished: [
                "text": (.step, .succeeded(output: #""x""#)), "late": (.signal, .timedOut),
                "child": (.call, .failed(error: #"{"state": "cancelled", "code": "c", "message": "m"}"#)),
            ], answers: ["record stale": .stale, "record large": .invalid("too large")])
        let cases: [(String, @Sendable (JobContext) async throws -> Int)] = [
            ("permanent step.undecodable", { try await $0.step("text") { 1 } }),
            ("permanent step.invalid", { try await $0.step("late") { 1 } }),
            ("permanent step.invalid", { try await $0.step("a/b") { 1 } }),
            ("permanent step.invalid", { try await $0.step("large") { 1 } }),
            ("permanent step.invalid", { Int(try await $0.step("nan") { Double.nan }) }),
            ("permanent step.invalid", { try await $0.call("bad", Ship()) { $0.attemptsMax = 0 } }),
            ("permanent step.invalid", { job in try await job.step("outer") { try await job.call("inner", Ship()) } }),
            ("permanent signal.timed-out", { try await $0.signal("late", as: Int.self) }),
            ("permanent call.failed", { try await $0.call("child", Ship()) }),
            ("throttled claim.lost", { try await $0.step("stale") { 1 } }),
        ]
        for (index, (expected, handler)) in cases.enumerated() {
            #expect(try await script.run(handler) == expected, "case \(index)")
        }
        #expect(script.log.value.filter { $0 != "read" } == ["record large", "record stale"])
    }

    @Test("The intent of an at-most-once step is withdrawn if its error says that it had no effect")
    func forgotten() async throws {
        let errors: [(any Error, String)] = [
            (JobFailure(.transient, code: "busy", message: ""), "transient busy"), (JobSnooze(for: .zero), "snoozed"),
        ]
        for (error, expected) in errors {
            let script = Script()
            let outcome = try await script.run { context in
                try await context.step("a", isRepeatable: false) { () -> Int in
                    #expect(LimitBound.waitDefault == LimitBound.waitLong)
                    throw error
                }
            }
            #expect(outcome == expected)
            #expect(script.log.value == ["start a", "forget a"])
        }
    }

    @Test(
        "A limit that is used up inside an at-most-once step does not let it run again, because its effect may have come first"
    )
    func limitInside() async throws {
        let script = Script()
        let outcome = try await script.run { context in
            try await context.step("a", isRepeatable: false) { () -> Int in
                throw LimitError.closed(name: "bank", reopens: .seconds(1))
            }
        }
        #expect(outcome == "unsafe step.indeterminate")
        #expect(script.log.value == ["start a"])
    }

    @Test(
        "After any other error the step does not run again, and the job is indeterminate",
        arguments: [nil, Interruption.timeout, .deadline, .handBack, .cancelled("no")])
    func indeterminate(interruption: Interruption?) async throws {
        let script = Script()
        let outcome = try await script.run(interruption: interruption) { context in
            await #expect(throws: Broken.self) {
                try await context.step("a", isRepeatable: false) { () -> Int in throw Broken() }
            }
            await #expect(throws: StepError.self) { try await context.step("a", isRepeatable: false) { 1 } }
            return try await context.call("b", Ship())
        }
        #expect(outcome == "unsafe step.indeterminate")
        #expect(script.log.value == ["start a", "call b"])
    }

    @Test("The error of a sibling does not interrupt an at-most-once step")
    func shielded() async throws {
        let script = Script()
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

    @Test("A failure names its step only if the handler ends with the error of that step")
    func stepOfFailure() async throws {
        func step(thrownBy script: Script, _ end: @escaping @Sendable (any Error) -> any Error) async throws -> String?
        {
            _ = try await script.run { context in
                do {
                    return try await context.step("ship") { () -> Int in throw Broken() }
                } catch {
                    _ = try await context.step("refund") { 1 }
                    throw end(error)
                }
            }
            return script.failedStep.withLock { $0 }
        }
        let recorded = StepAnswer.failed(error: #"{"kind": "permanent", "code": "declined", "message": "m"}"#)
        #expect(try await step(thrownBy: Script()) { $0 } == "ship")
        #expect(try await step(thrownBy: Script(finished: ["ship": (.step, recorded)])) { $0 } == "ship")
        #expect(
            try await step(thrownBy: Script()) { JobFailure(.permanent, code: "Broken", message: "not \($0)") } == nil)
    }

    @Test("An error is recorded when the handler goes on, and later attempts get it without the body")
    func caught() async throws {
        let first = Script()
        _ = try await first.run { context in
            await #expect(throws: Broken.self) { try await context.step("a") { () -> Int in throw Broken() } }
            await #expect(throws: JobSnooze.self) {
                try await context.step("b") { () -> Int in throw JobSnooze(for: .zero) }
            }
            return try await context.step("c") { 1 }
        }
        #expect(first.log.value == ["fail a", "record c"])

        let later = Script(finished: [
            "a": (.step, .failed(error: #"{"kind": "transient", "code": "c", "message": "m", "class": "Broken"}"#)),
            "b": (.step, .failed(error: #"{"kind": "permanent", "code": "declined", "message": "m"}"#)),
        ])
        #expect(try await later.run { try await $0.step("a") { 1 } } == "permanent step.failed")
        #expect(try await later.run { try await $0.step("b") { 1 } } == "permanent declined")
        let outcome = try await later.run { context in
            await #expect(throws: JobFailure.self) { try await context.step("b") { 1 } }
            return try await context.step("b") { 2 }
        }
        #expect(outcome == "2")
    }

    @Test("A job that was cancelled in a wait can undo its steps, and cannot succeed")
    func undoing() async throws {
        let script = Script(finished: ["a": (.signal, .cancelled(reason: "stop"))])
        #expect(try await script.run(undoReason: "stop") { try await $0.signal("a", as: Int.self) } == "cancelled")
        let outcome = try await script.run(undoReason: "stop") { context in
            await #expect(throws: JobCancellation.self) { try await context.signal("a", as: Int.self) }
            return try await context.step("refund") { 1 }
        }
        #expect(outcome == "cancelled" && script.log.value.last == "record refund")
    }

    @Test(
        "A cancelled branch gets the job's cancellation and undoes its steps, and its failure or its call wins",
        arguments: [("step", "cancelled"), ("failure", "transient Broken"), ("call", "suspended")])
    func parallelUndo(last: String, expected: String) async throws {
        let script = Script(finished: [
            "book": (.step, .succeeded(output: "1")), "a": (.signal, .cancelled(reason: "stop")),
            "b": (.signal, .cancelled(reason: "stop")),
        ])
        let outcome = try await script.run(undoReason: "stop") { context in
            try await withThrowingTaskGroup(of: Int.self) { group in
                group.addTask { try await context.signal("a", as: Int.self) }
                group.addTask {
                    while !Task.isCancelled { await Task.yield() }
                    _ = try await context.step("book") { 1 }
                    do { return try await context.signal("b", as: Int.self) } catch let error as JobCancellation {
                        try await context.step("prepare", isRepeatable: false) { try Task.checkCancellation() }
                        try await context.step("unbook") { try Task.checkCancellation() }
                        if last == "failure" { _ = try await context.step("last") { () -> Int in throw Broken() } }
                        if last == "call" { try await context.call("last", Ship()) }
                        throw error
                    }
                }
                for try await _ in group {}
            }
            return 1
        }
        #expect(outcome == expected)
        #expect(script.log.value.contains("record unbook"))
    }

    @Test("The error of a wait is caught when its own task goes on, and not when a sibling does")
    func caughtWait() async throws {
        let script = Script(finished: ["a": (.signal, .timedOut), "b": (.signal, .timedOut)])
        let outcome = try await script.run { context in
            _ = try? await context.signal("a", as: Int.self)
            _ = try? await context.signal("b", as: Int.self)
            async let sibling = context.step("sibling") { 1 }
            _ = try await sibling
            _ = try await context.step("next") { 1 }
            return try await context.signal("a", as: Int.self)
        }
        #expect(outcome == "permanent step.repeated")
        #expect(script.log.value == ["read", "record sibling", "fail b", "record next"])
    }

    @Test("A wait lets the steps beside it end, and all concurrent waits are registered")
    func concurrent() async throws {
        let script = Script()
        let outcome = try await script.run { context in
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask {
                    try await context.step("charge", isRepeatable: false) {
                        try await script.log.wait(for: "the waits") { $0.count == 11 }
                        try Task.checkCancellation()
                    }
                }
                try await script.log.wait(for: "the intent") { $0.count == 1 }
                for number in 0..<10 { group.addTask { try await context.call("c\(number)", Ship()) } }
                for try await _ in group {}
            }
            return 1
        }
        #expect(outcome == "suspended")
        #expect(script.log.value.count == 12 && script.log.value.last == "record charge")
    }

    @Test(
        "Nothing begins after a suspension, and the handler cannot catch it away",
        arguments: [
            (nil, "suspended"), (Interruption.timeout, "suspended"), (.handBack, "suspended"),
            (.deadline, "permanent deadline"), (.cancelled("no"), "cancelled"),
        ] as [(Interruption?, String)])
    func swallowed(interruption: Interruption?, expected: String) async throws {
        let (script, watcher) = (Script(), Watcher())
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
        let outcome = try await Script().run { context in
            do { return try await context.signal("a", as: Int.self) } catch {
                throw JobFailure(.unsafe, code: "unknown", message: "")
            }
        }
        #expect(outcome == "unsafe unknown")
    }

    @Test("A worker that stops returns the job before an at-most-once step")
    func stopping() async throws {
        let script = Script()
        let outcome = try await script.run(isStopping: true) { context in
            try await context.step("a") {}
            return try await context.step("b", isRepeatable: false) { 1 }
        }
        #expect(outcome == "handed back")
        #expect(script.log.value == ["record a"])
    }

    @Test("A child passes the middleware, and has a key only if the handler sets one")
    func children() async throws {
        let script = Script(answers: ["call a": .succeeded(output: "1")])
        let outcome = try await script.run(middleware: [Watcher()]) { context in
            try await context.call("a", Ship())
            return try await context.call("b", Ship()) { ($0.key, $0.attemptsMax, $0.priority) = ("own", 3, 0) }
        }
        #expect(outcome == "suspended")
        #expect(
            script.documents.withLock(\.self) == [
                #"{"type":"shop.ship.v1","payload":{"count":1},"subject":"ada"}"#,
                #"{"type":"shop.ship.v1","key":"own","payload":{"count":1},"max_attempts":3,"subject":"ada","priority":0}"#,
            ])
    }
}
