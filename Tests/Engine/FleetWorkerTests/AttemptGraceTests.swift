import FleetModel
import FleetTestKit
import Testing

@Suite("The grace of a step with an undo", .timeLimit(.minutes(30)))
struct AttemptGraceTests {
    /// Interrupts the attempt while its body runs, once for each limit. Then the body ends, unless it hangs.
    private func run(
        grace: Duration, limits: [Duration] = [.hours(1)], hangs: Bool = false, hasUndo: Bool = true,
        isRepeatable: Bool = true
    ) async throws -> [String] {
        let (ledger, stage) = (ScriptedSteps(), ObservedValue(0))
        let steps = AttemptSteps(ledger, hasSteps: false)
        let context = JobContext(
            type: ScriptedSteps.Ship.type, key: "k", attempt: 1, token: 7, subject: nil, traceparent: nil, steps: steps)
        context.setStepGrace(grace)
        let body: @Sendable () async throws -> Int = {
            stage.update { $0 = 1 }
            try await stage.wait(for: "the interruption") { $0 == 2 }
            try await Task.sleep(for: hangs ? .hours(1) : .zero)
            return try await context.step("inner") { 1 }
        }
        let job = try JobDefinition(ScriptedSteps.Ship.self) { (_, context) -> Int in
            if hasUndo {
                _ = try? await context.step("charge", isRepeatable: isRepeatable) {
                    try await body()
                } undo: { (_: Int) in
                }
            } else {
                _ = try await context.step("charge") { try await body() }
            }
            return try await context.step("ship") { 2 }
        }.prepare(Array(#"{"count":1}"#.utf8))
        let handler = Task { try await job(context) }
        try await stage.wait(for: "the body") { $0 == 1 }
        for limit in limits { steps.afterGrace(atMost: limit) { handler.cancel() } }
        stage.update { $0 = 2 }
        await #expect(throws: (any Error).self) { try await handler.value }
        return ledger.log.value
    }

    @Test("A body that ends after the cancel is recorded, and no other step begins", arguments: [false, true])
    func recorded(isRepeatable: Bool) async throws {
        let log = try await run(grace: .hours(1), isRepeatable: isRepeatable)
        #expect(log == ["start charge", "record inner", "record charge"])
    }

    @Test("A body is interrupted when the grace is over or is cut short, and at once if it has no undo")
    func interrupted() async throws {
        #expect(try await run(grace: .milliseconds(1), hangs: true) == ["start charge"])
        #expect(try await run(grace: .hours(1), limits: [.hours(1), .zero], hangs: true) == ["start charge"])
        #expect(try await run(grace: .hours(1), hangs: true, hasUndo: false).isEmpty)
    }
}
