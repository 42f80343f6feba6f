import FleetModel
import FleetTestKit
import Synchronization
import TestSupport
import Testing

@testable import FleetJobs

@Suite("The child tasks of a handler", .timeLimit(.minutes(30)))
struct AttemptChildTasksTests {
    private typealias Handler = @Sendable (JobContext) async throws -> Int
    private static let done = StepAnswer.succeeded(output: "1")

    private actor Mailer {
        func touch() {}
        func sendLater() async throws { try await Task.sleep(for: .seconds(600)) }
    }

    /// Has child tasks all the time, also new ones.
    private struct Heartbeat: JobMiddleware {
        func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
            async let _: Void = {
                while !Task.isCancelled {
                    async let beat: Void = Task.sleep(for: .milliseconds(1))
                    try await beat
                }
            }()
            return try await next()
        }
    }

    private static func request(_ context: JobContext) async throws {
        try await Task.sleep(for: .seconds(600))
        try await context.step("ask") {}
    }

    private static func waitBesideRequest(_ context: JobContext) async throws -> Int {
        async let _: Void = request(context)
        return try await context.signal(JobSignal<Int>("answer"))
    }

    @Test("A wait that would drop a child task is refused", arguments: 0..<7, [false, true])
    func dropped(form: Int, hasMiddleware: Bool) async throws {
        let forms: [Handler] = [
            { try await Self.waitBesideRequest($0) },
            { (try? await Self.waitBesideRequest($0)) ?? 0 },
            { context in try await context.all("g", { try await Self.waitBesideRequest(context) }, { 1 }).0 },
            { context in
                try await context.first(
                    "g", { try await Self.waitBesideRequest(context) },
                    { try await context.signal(JobSignal<Int>("other")) })
            },
            { context in
                async let _: Void = Self.request(context)
                return try await context.all("g", { try await context.signal(JobSignal<Int>("answer")) }, { 1 }).0
            },
            { context in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await Self.request(context) }
                    return try await context.signal(JobSignal<Int>("answer"))
                }
            },
            { context in
                async let _: Void = Mailer().sendLater()
                return try await context.signal(JobSignal<Int>("answer"))
            },
        ]
        for _ in 0..<20 {
            let outcome = try await ScriptedSteps().run(middleware: hasMiddleware ? [Heartbeat()] : [], forms[form])
            #expect(outcome == "permanent step.invalid")
        }
    }

    @Test(
        "Tasks that have ended, begin later or belong to middleware are not reported", arguments: 0..<4, [false, true])
    func notDropped(form: Int, hasMiddleware: Bool) async throws {
        let mailer = Mailer()
        let forms: [Handler] = [
            { context in
                await withDiscardingTaskGroup { group in
                    for _ in 0..<10 { group.addTask { await mailer.touch() } }
                }
                return try await context.signal(JobSignal<Int>("answer"))
            },
            { context in
                async let before: Void = mailer.touch()
                await before
                do { return try await context.signal(JobSignal<Int>("answer")) } catch {
                    async let after: Void = Task.sleep(for: .milliseconds(1))
                    await mailer.touch()
                    try await after
                    throw error
                }
            },
            { context in
                async let step = context.step("ask") { 1 }
                return try await context.signal(JobSignal<Int>("answer")) + step
            },
            { context in
                try await context.all("g", 0..<5) { index in
                    async let step = context.step("s\(index)", isRepeatable: false) { 1 }
                    _ = try await step
                    return try await context.signal(JobSignal<Int>("answer\(index)"))
                }.count
            },
        ]
        for _ in 0..<50 {
            let outcome = try await ScriptedSteps().run(middleware: hasMiddleware ? [Heartbeat()] : [], forms[form])
            #expect(outcome == "suspended")
        }
    }

    @Test("A group can have as many branches as a job has steps")
    func manyBranches() async throws {
        let ledger = Waiting()
        let steps = AttemptSteps(ledger, hasSteps: false)
        let context = JobContext(
            type: ScriptedSteps.Ship.type, key: "k", attempt: 1, token: 1, subject: nil, traceparent: nil, steps: steps)
        let definition = JobDefinition(ScriptedSteps.Ship.self) {
            (_: ScriptedSteps.Ship, context: JobContext) async throws -> Int in
            try await context.all("g", 0..<StepLimit.steps) { try await context.sleep("s\($0)", for: .days(1)) }.count
        }
        let job = try definition.prepare(Array(#"{"count":1}"#.utf8))
        await #expect(throws: JobSuspension.self) { try await job(context) }
        #expect(ledger.writes.withLock { $0 } == StepLimit.steps)
    }

    private final class Waiting: StepLedger {
        let writes = Mutex(0)

        func recordedSteps() -> [[UInt8]: RecordedStep] { [:] }

        func write(_ write: StepWrite, step name: String, options: StepOptions) -> StepAnswer {
            writes.withLock { $0 += 1 }
            return .waiting
        }
    }

    @Test(
        "An unfinished or failed step in a task group does not hide the undos of the other tasks",
        arguments: [StepAnswer.again, .failed(error: "{}")])
    func undosInGroup(first: StepAnswer) async throws {
        let script = ScriptedSteps(rows: [
            "s0": RecordedStep(kind: .step, answer: first, number: 3),
            "s1": RecordedStep(kind: .step, answer: Self.done, number: 1, undo: .onCancel),
            "s2": RecordedStep(kind: .step, answer: Self.done, number: 2, undo: .onCancel),
        ])
        let outcome = try await script.run(undoReason: "cancelled", patience: testTimeout) { context in
            // Two at a time, so the last task begins only when another has returned.
            try await withThrowingTaskGroup(of: Int.self) { group in
                for index in 0..<3 {
                    if index == 2 { _ = try await group.next() }
                    group.addTask {
                        for _ in 0..<index * 100 { await Task.yield() }
                        return try await context.step("s\(index)", undo: .step { _, _ in }) { 1 }
                    }
                }
                return try await group.reduce(0, +)
            }
        }
        #expect(outcome == "cancelled" && script.log.value == ["read", "record undo:s2", "record undo:s1"])
    }

    @Test("A branch that is held up before its recorded step is no sign of a deploy")
    func detained() async throws {
        let script = ScriptedSteps(rows: [
            "charge": RecordedStep(kind: .step, answer: Self.done, number: 1, isGuarded: true)
        ])
        let outcome = try await script.run { context in
            try await context.all(
                "g", { () -> Int in throw LockError.busy(name: "l", waited: .zero) },
                { try await context.step("new") { 1 } }
            ).0
        }
        #expect(outcome == "throttled lock.busy" && script.log.value == ["read"])
    }

    @Test("Neither is a step that fails before it reaches the recorded step in its body", arguments: [false, true])
    func nested(isPermanent: Bool) async throws {
        let script = ScriptedSteps(rows: [
            "charge": RecordedStep(kind: .step, answer: Self.done, number: 1, isGuarded: true, within: "pay")
        ])
        let failure = JobFailure(isPermanent ? .permanent : .transient, code: "no", message: "")
        let outcome = try await script.run { context in
            try await context.all(
                "g", { try? await context.step("pay") { () -> Int in throw failure } },
                { try await context.step("new") { 1 } }
            ).1
        }
        #expect(outcome == (isPermanent ? "1" : "retry pay no"))
    }

    @Test(
        "A failure in a task group lets the other tasks reach their recorded steps", arguments: [false, true], [1, 3])
    func failureInGroup(isRecorded: Bool, number: Int) async throws {
        let script = ScriptedSteps(rows: [
            "book": RecordedStep(
                kind: .step, answer: isRecorded ? .failed(error: "{}") : .retrying(failures: 1), number: 2),
            "charge": RecordedStep(kind: .step, answer: Self.done, number: number, isGuarded: true),
        ])
        let outcome = try await script.run(patience: testTimeout) { (context: JobContext) async throws -> Int in
            do {
                try await withThrowingTaskGroup(of: Int.self) { group in
                    group.addTask {
                        try await context.step("book") { () -> Int in
                            throw JobFailure(.permanent, code: "full", message: "")
                        }
                    }
                    group.addTask {
                        for _ in 0..<1_000 { await Task.yield() }
                        try Task.checkCancellation()
                        return try await context.step("charge", isRepeatable: false) { 1 }
                    }
                    for try await _ in group {}
                }
                return 0
            } catch StepError.failed {
                return try await context.step("apologise") { 2 }
            }
        }
        #expect(outcome == "2")
    }

    @Test("A wait is refused while an unstructured task has the context", arguments: [false, true])
    func unstructured(isInBranch: Bool) async throws {
        let task = ObservedValue<Task<Void, any Error>?>(nil)
        defer { task.value?.cancel() }
        let wait: Handler = { context in
            task.update { $0 = Task { try await Self.request(context) } }
            return try await context.signal(JobSignal<Int>("answer"))
        }
        let outcome = try await ScriptedSteps().run { context in
            isInBranch ? try await context.all("g", { try await wait(context) }, { 1 }).0 : try await wait(context)
        }
        #expect(outcome == "permanent step.invalid")
    }

    @Test("A wait is refused when a detached task begins a step right after it")
    func detached() async throws {
        let outcome = try await ScriptedSteps().run(patience: testTimeout) { context in
            Task.detached {
                try await eventually("the end of the handler") { context.steps?.read(\.isAwaitingTasks) == true }
                try await context.step("ask") {}
            }
            return try await context.signal(JobSignal<Int>("answer"))
        }
        #expect(outcome == "permanent step.invalid")
    }

    @Test("An unstructured task can end with the handler, or go on without the context", arguments: [false, true])
    func harmless(hasContext: Bool) async throws {
        let task = ObservedValue<Task<Void, any Error>?>(nil)
        defer { task.value?.cancel() }
        let outcome = try await ScriptedSteps().run(patience: testTimeout) { context in
            let started =
                hasContext ? Task { try await Self.request(context) } : Task { try await Mailer().sendLater() }
            task.update { $0 = started }
            defer { if hasContext { started.cancel() } }
            return try await context.signal(JobSignal<Int>("answer"))
        }
        #expect(outcome == "suspended")
    }

    @Test("A context that was stored is refused and reported when it is used after the attempt")
    func lostTask() async throws {
        let script = ScriptedSteps()
        let kept = ObservedValue<JobContext?>(nil)
        let outcome = try await script.run { (context: JobContext) async throws -> Int in
            kept.update { $0 = context }
            try await context.sleep("nap", for: .days(1))
            return 0
        }
        #expect(outcome == "suspended")
        let context = try #require(kept.value)
        await #expect(throws: StepError.self) { try await context.step("late") { 1 } }
        #expect(script.log.value == ["sleep nap", "lost task"])
    }
}
