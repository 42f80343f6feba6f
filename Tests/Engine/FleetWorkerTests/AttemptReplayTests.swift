import FleetModel
import FleetTestKit
import Synchronization
import TestSupport
import Testing

@Suite("An attempt after a deploy, and of a job that winds down", .timeLimit(.minutes(30)))
struct AttemptReplayTests {
    private typealias Ship = ScriptedSteps.Ship

    private static func done(_ number: Int, undo: StepUndo? = nil, within: String? = nil) -> RecordedStep {
        RecordedStep(
            kind: .step, answer: .succeeded(output: "\(number)"), number: number, undo: undo, isGuarded: true,
            within: within)
    }

    private static let open = RecordedStep(kind: .signal, answer: .waiting, number: 9, isGuarded: true)

    @Test("A job stops before a new step if its replay has skipped a guarded one")
    func renamed() async throws {
        let script = ScriptedSteps(rows: ["charge": Self.done(1), "approved": Self.open])
        let outcome = try await script.run { context in (try? await context.step("pay") { 2 }) ?? 0 }
        #expect(outcome == "unsafe step.skipped" && script.failedStep.withLock { $0 } == "charge")
        #expect(script.log.value == ["read"])
    }

    @Test("A handler can declare a former name, an inserted step, a removed wait and a new undo")
    func declared() async throws {
        let script = ScriptedSteps(rows: [
            "charge": Self.done(1), "approved": Self.open, "mail": RecordedStep(kind: .step, answer: .again, number: 2),
        ])
        let outcome = try await script.run { context in
            try await context.step("check", isInserted: true) {}
            let payment = try await context.step("pay", formerly: "charge") {
                2
            } undo: { _ in
            }
            try await context.step("notify", formerly: "mail") { #expect($0.idempotencyKey == "shop/k/mail") }
            try await context.removed("approved")
            try await context.removed("unknown")
            return try await context.step("ship") { payment }
        }
        #expect(outcome == "1")
        #expect(
            script.log.value == [
                "read", "record check", "declare charge", "record mail", "skip approved", "record ship",
            ])
    }

    @Test("A step with an outstanding undo cannot be declared as removed")
    func removedUndo() async throws {
        let outcome = try await ScriptedSteps(rows: ["charge": Self.done(1, undo: .onCancel)]).run { context in
            try? await context.removed("charge")
            return 1
        }
        #expect(outcome == "permanent step.invalid")
    }

    @Test("A new step waits for another branch or task to reach the guarded steps", arguments: [true, false])
    func holding(isBranch: Bool) async throws {
        let script = ScriptedSteps(rows: ["charge": Self.done(1)])
        let outcome = try await script.run(patience: isBranch ? .zero : testTimeout) { context in
            @Sendable func late() async throws -> Int {
                for _ in 0..<100 { await Task.yield() }
                #expect(!script.log.value.contains("record new"))
                return try await context.step("charge") { 0 }
            }
            if isBranch { return try await context.all("g", { try await context.step("new") {} }, late).1 }
            async let payment = late()
            try await context.step("new") {}
            return try await payment
        }
        #expect(outcome == "1" && script.log.value == ["read", "record new"])
    }

    @Test("A step that the handler has abandoned gets a row before the next one, so that it is not new in a replay")
    func abandoned() async throws {
        func attempt(_ script: ScriptedSteps) async throws -> String {
            try await script.run { context in
                await withTaskGroup(of: Void.self) { group in
                    let (begun, begin) = AsyncStream<Void>.makeStream()
                    group.addTask {
                        try? await context.step("quote") {
                            begin.finish()
                            try await Task.sleep(for: testTimeout)
                        }
                        begin.finish()
                    }
                    for await _ in begun {}
                    group.cancelAll()
                }
                return try await context.step("charge", isRepeatable: false) { 1 }
            }
        }
        let first = ScriptedSteps()
        #expect(try await attempt(first) == "1")
        #expect(first.log.value == ["start quote", "start charge", "record charge"])
        #expect(first.request("start quote")?.options == StepOptions(isRepeatable: true))

        let quote = RecordedStep(kind: .step, answer: .running, number: 0)
        let replay = ScriptedSteps(rows: ["quote": quote, "charge": Self.done(1)])
        #expect(try await attempt(replay) == "1")
        #expect(replay.log.value == ["read"])
    }

    @Test("A step without a row is not new if a step inside it is recorded, but a renamed step inside it is")
    func nested() async throws {
        for (name, expected) in [("charge", "1"), ("pay", "unsafe step.skipped")] {
            let outcome = try await ScriptedSteps(rows: ["charge": Self.done(1, within: "outer")]).run { context in
                try await context.step("outer") { try await context.step(name) { 2 } }
            }
            #expect(outcome == expected)
        }
    }

    @Test("A repeatable step with an undo announces itself, and a job that is not repeatable cannot have one")
    func announced() async throws {
        let script = ScriptedSteps()
        #expect(
            try await script.run {
                try await $0.step("a") {
                    1
                } undo: { _ in
                }
            } == "1")
        #expect(script.request("start a")?.options == StepOptions(undo: .onCancel, isRepeatable: true))
        let outcome = try await script.run(isRepeatable: false) {
            try await $0.step("b") {
                1
            } undo: { _ in
            }
        }
        #expect(outcome == "permanent step.invalid" && script.log.value == ["start a", "record a"])
    }

    @Test(
        "Undos run newest first, stop at one that has not succeeded, and no code runs after the last step with an undo",
        arguments: [
            (nil, "cancelled", ["record undo:b", "call undo:a"]), (.permanent, "cancelled", ["fail undo:b"]),
            (.transient, "retry undo:b no", ["fail undo:b"]),
        ] as [(JobFailure.Kind?, String, [String])])
    func undos(failure: JobFailure.Kind?, expected: String, log: [String]) async throws {
        let script = ScriptedSteps(
            rows: [
                "a": Self.done(1, undo: .onCancel), "b": Self.done(2, undo: .onCancel),
                "c": Self.done(3, undo: .onCancel),
                "undo:c": Self.done(4),
            ], answers: ["call undo:a": .succeeded(output: "0")])
        let outcome = try await script.run(undoReason: "stop") { context in
            try await context.enqueue([Job(Ship(), key: "mail")])
            try await context.step("a", undo: .call { Ship(count: $0) }) { 0 }
            try await context.step("b") { _ in
                0
            } undo: { result, step in
                #expect(result == 2 && step.idempotencyKey == "shop/k/undo:b")
                if let failure { throw JobFailure(failure, code: "no", message: "") }
            }
            Issue.record("the handler has gone on")
            return 0
        }
        #expect(outcome == expected && script.log.value == ["read"] + log)
    }

    @Test("Nothing new happens while a job winds down, even if a deploy has removed its wait")
    func nothingNew() async throws {
        let script = ScriptedSteps(rows: [
            "charge": Self.done(1, undo: .onCancel), "gone": Self.done(2, undo: .onCancel),
        ])
        let outcome = try await script.run(undoReason: "stop") { context in
            try await context.step("charge") {
                0
            } undo: { _ in
            }
            await #expect(throws: JobCancellation.self) { try await context.call("ship", Ship()) }
            await #expect(throws: JobCancellation.self) { try await context.step("mail") {} }
            return 1
        }
        #expect(outcome == "cancelled" && script.log.value == ["read", "record undo:charge"])
    }

    @Test("If the replay fails for a passing reason before it has found all undos, none runs")
    func failedReplay() async throws {
        let script = ScriptedSteps(rows: ["a": Self.done(1, undo: .onCancel), "b": Self.done(2, undo: .onCancel)])
        let outcome = try await script.run(undoReason: "stop") { context in
            try await context.step("a") {
                0
            } undo: { _ in
            }
            throw JobFailure(.transient, code: "config", message: "")
        }
        #expect(outcome == "transient config" && script.log.value == ["read"])
    }
}
