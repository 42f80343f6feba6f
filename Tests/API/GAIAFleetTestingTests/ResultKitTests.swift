import FleetTestKit
import Foundation
import GAIAFleetTesting
import TestSupport
import Testing

private struct Measure: JobParameters {
    typealias Output = Double
    static let type: JobType = "test.measure.v1"
}

private struct Survey: JobParameters {
    typealias Output = String
    static let type: JobType = "test.survey.v1"
}

/// Turns each error of a handler into a reason to run it again.
private struct Retrying: JobMiddleware {
    func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
        do { return try await next() } catch { throw JobFailure(.transient, code: "wrapped", message: "\(error)") }
    }
}

@Suite("Unstorable values, times of day and deadlines in the test kit", .timeLimit(.minutes(30)))
struct ResultKitTests {
    private static let start = Date(timeIntervalSince1970: 1_893_456_000)

    private static func runner(
        isRepeatable: Bool = true, _ handler: @escaping @Sendable (JobContext) async throws -> String
    ) -> JobRunner {
        let retry = RetryPolicy(backoff: .fixed(.hours(1)), attemptsMax: 5)
        let survey = JobDefinition(Survey.self, retry: retry, isRepeatable: isRepeatable) { (_, context) -> String in
            try await handler(context)
        }
        let measure = JobDefinition(Measure.self) { (_, _) -> Double in Double.nan }
        return JobRunner([survey, measure], startTime: start)
    }

    @Test(
        "A handler that returns NaN runs once and has succeeded, whatever its middleware does",
        arguments: [true, false])
    func job(isRepeatable: Bool) async throws {
        let definition = JobDefinition(Measure.self, isRepeatable: isRepeatable) { (_, _) -> Double in Double.nan }
        let run = try await JobRunner([definition.using([Retrying()])]).run(Measure())
        #expect(run.state == .succeeded && run.attempts.count == 1 && run.failure == nil)
        let error = #expect(throws: FleetClientError.self) { try run.value }
        #expect(error?.description.contains("its output was not stored: it cannot be written as JSON") == true)
    }

    @Test(
        "A step or a child whose value cannot be stored runs once, and throws in each attempt",
        arguments: [true, false])
    func step(isCall: Bool) async throws {
        let run = try await Self.runner { context in
            do {
                if isCall { _ = try await context.call("measure", Measure()) }
                if !isCall { _ = try await context.step("measure", isRepeatable: false) { Double.infinity } }
                return "stored"
            } catch StepError.unstorable(let step, _) {
                try await context.sleep("pause", for: .hours(1))
                return step
            }
        }.run(Survey(), crashes: .afterEachStep)
        #expect(try run.value == "measure")
        #expect(run.steps[0].state == .unstorable && run.steps[0].runs == (isCall ? 0 : 1))
    }

    @Test("A job that is not repeatable waits for an operator after such a step", arguments: [true, false])
    func uncaught(isRepeatable: Bool) async throws {
        let run = try await Self.runner(isRepeatable: isRepeatable) { context in
            let value: Double = try await context.step("measure") { Double.nan }
            return "\(value)"
        }.run(Survey())
        #expect(run.state == (isRepeatable ? .discarded : .indeterminate) && run.failure?.code == "step.unstorable")
    }

    @Test("A sleep until a time counts the time that was skipped before it, and a time in the past does not wait")
    func sleepUntil() async throws {
        let run = try await Self.runner { context in
            try await context.sleep("first", for: .hours(1))
            try await context.sleep("past", until: .distantPast)
            try await context.sleep("noon", until: Self.start.addingTimeInterval(12 * 3_600))
            return "woken"
        }.run(Survey())
        #expect(run.state == .succeeded && run.skippedTime == .hours(12) && run.attempts.count == 3)
        for time in [Date.distantFuture, Date(timeIntervalSince1970: .nan), Date(timeIntervalSince1970: .infinity)] {
            let refused = try await Self.runner { context in
                try await context.sleep("never", until: time)
                return "woken"
            }.run(Survey())
            #expect(refused.failure?.code == "step.invalid")
        }
    }

    @Test("A deadline that passes at a step undoes the steps before it")
    func deadlineAtStep() async throws {
        for entry in [ScriptEntry.passDeadline(after: "reserve"), .passDeadline(during: "pause")] {
            let run = try await Self.runner { context in
                try await context.step("reserve") {
                } undo: {
                }
                try await context.sleep("pause", for: .hours(1))
                return "done"
            }.run(Survey(), script: [entry])
            #expect(run.state == .discarded && run.failure?.code == "deadline" && run.steps[0].state == .undone)
        }
    }

    @Test("No attempt begins after the deadline has passed in a pause")
    func deadlineInPause() async throws {
        let run = try await Self.runner { context in
            if context.attempt < 3 { throw JobFailure(.transient, code: "busy", message: "later") }
            return "too late"
        }.run(Survey(), options: JobOptions(deadline: .minutes(90)))
        #expect(run.failure?.code == "deadline" && run.logs.count == 2 && run.skippedTime == .minutes(90))
    }

    @Test("A wait that the deadline ends skips exactly the time until the deadline")
    func deadlineInWait() async throws {
        let run = try await Self.runner { context in
            try await context.sleep("first", for: .hours(1))
            try await context.sleep("second", for: .hours(9))
            return "too late"
        }.run(Survey(), options: JobOptions(deadline: .hours(5)))
        #expect(run.failure?.code == "deadline" && run.skippedTime == .hours(5))
    }

    @Test("A replay does not move the progress backwards")
    func progressInReplay() async throws {
        let run = try await Self.runner { context in
            context.progress(0.1)
            try await context.step("work") { context.progress(0.8) }
            try await context.sleep("pause", for: .hours(1))
            context.progress(0.9)
            return "done"
        }.run(Survey())
        #expect(run.progress.map(\.fraction) == [0.1, 0.8, 0.9])
    }

    @Test("The error for a result that does not decode names the protocol for defaults, and advises no repeat")
    func undecodableAdvice() {
        let text = StepError.undecodable(step: "charge", reason: "'fee' is missing").description
        #expect(text.contains("DecodableWithDefaults") && !text.contains("--repeat"))
    }

    @Test("The error of a cancelled job says 'cancelled' once")
    func cancelledOnce() async throws {
        let run = try await Self.runner { context in
            try await context.sleep("pause", for: .hours(2))
            return "done"
        }.run(Survey(), script: [.cancel(during: "pause")])
        let text = #expect(throws: FleetClientError.self) { try run.value }?.description ?? ""
        #expect(text.contains(" is cancelled: ") && !text.contains("cancelled: cancelled:"))
    }

    @Test("A handler without steps is interrupted by a cancellation or a deadline", arguments: [true, false])
    func interrupted(isCancel: Bool) async throws {
        let began = Gate()
        let moment: @Sendable () async -> Void = { await began.passIgnoringCancellation() }
        let entry: ScriptEntry = isCancel ? .cancel(when: moment) : .passDeadline(when: moment)
        let run = try await Self.runner { _ in
            began.open()
            try await Gate().pass()
            return "never"
        }.run(Survey(), script: [entry])
        #expect(run.state == (isCancel ? .cancelled : .discarded) && run.logs.count == 1)
        #expect(run.failure?.code == (isCancel ? "cancelled" : "deadline"))
    }
}
