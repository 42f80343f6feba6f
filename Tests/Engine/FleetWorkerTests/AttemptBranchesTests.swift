import FleetModel
import FleetTestKit
import Synchronization
import TestSupport
import Testing

@Suite("The branches of one attempt", .timeLimit(.minutes(30)))
struct AttemptBranchesTests {
    private typealias Ship = ScriptedSteps.Ship
    private typealias Handler = @Sendable (JobContext) async throws -> Int
    private static let noFlight = StepAnswer.failed(error: #"{"state": "discarded", "code": "full", "message": ""}"#)

    @Test("A branch that awaits something else keeps the attempt open")
    func otherAwait() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run { context in
            try await context.all(
                "ask", { try await context.signal(JobSignal<Int>("answer")) },
                {
                    try await script.log.wait(for: "the wait") { !$0.isEmpty }
                    for _ in 0..<100 { await Task.yield() }
                    try await context.step("request") {}
                }
            ).0
        }
        #expect(outcome == "suspended")
        #expect(script.log.value == ["signal answer", "record request"])
    }

    @Test("Groups nest, write nothing of their own, and keep the order and the types of their results")
    func results() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run { context in
            let (none, list, text, _) = try await context.all(
                "outer", { Int?.none },
                { try await context.all("inner", 1...3) { n in try await context.step("s\(n)") { n } } },
                { "x" }, { _ = try await context.all("empty", [Int]()) { $0 } })
            #expect(none == nil && list == [1, 2, 3] && text == "x")
            return 1
        }
        #expect(outcome == "1" && script.log.value.sorted() == ["record s1", "record s2", "record s3"])
    }

    @Test("The handler gets the error of a branch only when the other branches have stopped", arguments: [true, false])
    func stopped(hasHotelEnded: Bool) async throws {
        let script = ScriptedSteps(
            finished: ["flight": (.call, Self.noFlight)], answers: hasHotelEnded ? [:] : ["stop book": .waiting])
        let outcome = try await script.run { context in
            do {
                return try await context.all(
                    "book",
                    {
                        try await script.log.wait(for: "the hotel") { $0.contains("call hotel") }
                        return try await context.call("flight", Ship())
                    }, { try await context.call("hotel", Ship()) }
                ).0
            } catch {
                return try await context.step("refund") { 2 }
            }
        }
        #expect(outcome == (hasHotelEnded ? "2" : "suspended"))
        #expect(script.log.value == ["read", "call hotel", "stop book"] + (hasHotelEnded ? ["record refund"] : []))
        #expect(script.request("stop book")?.write == .stop(branch: 0, steps: ["hotel"]))
    }

    @Test("A replay follows only the branch that has stopped its group, and resumes the group if that returns")
    func replayed() async throws {
        for (flight, expected, log) in [
            (Self.noFlight, "permanent call.failed", ["read"]),
            (.succeeded(output: "1"), "suspended", ["read", "resume book"]),
        ] {
            let script = ScriptedSteps(rows: [
                "flight": RecordedStep(kind: .call, answer: flight, number: 1),
                "book": RecordedStep(kind: .all, answer: .succeeded(output: "{}"), number: 2, branch: 1),
            ])
            let outcome = try await script.run { context in
                try await context.all(
                    "book", { try await context.step("hotel") { 1 } }, { try await context.call("flight", Ship()) }
                ).0
            }
            #expect(outcome == expected && script.log.value == log)
        }
    }

    @Test("A step that must run again decides the outcome before a snooze, and a snooze before a wait")
    func ranks() async throws {
        for (count, expected) in [(1, "suspended"), (2, "snoozed"), (3, "retry step no")] {
            let outcome = try await ScriptedSteps().run { context in
                try await context.all("all", 0..<count) { index in
                    if index == 0 { try await context.sleep("sleep", for: .days(1)) }
                    if index == 1 { throw JobSnooze(for: .zero) }
                    try await context.step("step") { () -> Void in throw JobFailure(.transient, code: "no", message: "")
                    }
                }.count
            }
            #expect(outcome == expected)
        }
    }

    @Test("A form that would lose a branch, a lock or a permit ends the attempt, even if the handler catches the error")
    func refused() async throws {
        let forms: [(String, Handler)] = [
            (
                "context.all",
                { context in
                    async let child = context.call("a", Ship())
                    return try await child
                }
            ),
            (
                "the lock 'l'",
                { context in try await context.withLock("l") { _ in try await context.call("a", Ship()) } }
            ),
            ("of 'p'", { context in try await context.limits.withPermit("p") { try await context.call("a", Ship()) } }),
            (
                "the lock 'l'",
                { context in
                    try await context.withLock("l") { _ in
                        try await context.all("g", [1]) { _ in try await context.call("a", Ship()) }.count
                    }
                }
            ),
            ("must begin with", { context in try await context.first("g", { try await context.step("a") { 1 } }) }),
        ]
        for (text, form) in forms {
            let script = ScriptedSteps()
            let outcome = try await script.run { context in
                let error = await #expect(throws: StepError.self) { try await form(context) }
                #expect(error?.description.contains(text) == true)
                return (try? await context.step("next") { 1 }) ?? 0
            }
            #expect(outcome == "permanent step.invalid" && script.log.value == [])
        }
        #expect(try await ScriptedSteps().run { try await $0.first("g", { 1 }) } == "permanent step.invalid")
    }

    @Test("A job can wait after it has released its lock, and beside a branch that holds one")
    func released() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run { context in
            try await context.limits.withPermit("p") { try await context.withLock("l") { _ in } }
            return try await context.all(
                "g", { try await context.call("a", Ship()) },
                { try await context.withLock("l") { _ in try await script.log.wait(for: "the call") { !$0.isEmpty } } }
            ).0
        }
        #expect(outcome == "suspended")
    }

    @Test("A child task that a wait has cancelled is reported when it asks for a step")
    func droppedChild() async throws {
        let outcome = try await ScriptedSteps().run { context in
            async let request: Int = {
                while !Task.isCancelled { await Task.yield() }
                return try await context.step("request") { 1 }
            }()
            let answer = try await context.signal(JobSignal<Int>("answer"))
            return try await answer + request
        }
        #expect(outcome == "permanent step.invalid")
    }

    @Test("Plain steps can run in child tasks, also in those that a handler starts after a wait has thrown")
    func childTasks() async throws {
        let script = ScriptedSteps()
        let outcome = try await script.run { context in
            @Sendable func steps(_ prefix: String) async throws {
                try await withThrowingDiscardingTaskGroup { group in
                    for number in 0..<10 { group.addTask { try await context.step("\(prefix)\(number)") {} } }
                }
            }
            try await steps("a")
            do { return try await context.signal(JobSignal<Int>("answer")) } catch { try await steps("b") }
            return 0
        }
        #expect(outcome == "suspended" && script.log.value.count == 11)
    }
}
