import FleetModel
import FleetTestKit
import GAIAFleetClient
import GAIAFleetTesting
import TestSupport
import Testing

/// A job that behaves as its name says.
private struct Script: JobParameters {
    typealias Output = String
    static let type: JobType = "test.script.v1"
    var name: String
    var isRepeatable: Bool { !name.hasPrefix("unsafe") }

    struct Broken: Error {}

    static func definition(timeout: Duration = .seconds(600)) -> JobDefinition {
        let retry = RetryPolicy(backoff: .fixed(.milliseconds(1)), attemptsMax: 3)
        return JobDefinition(Script.self, retry: retry, timeout: timeout) { (script, context) -> String in
            context.progress(0.5)
            context.logger.info("attempt \(context.attempt)")
            switch script.name {
            case "flaky" where context.attempt < 3, "broken", "unsafe": throw Broken()
            case "permanent": throw JobFailure(.permanent, code: "test.permanent", message: "no")
            case "snoozing" where context.token == 1, "never ready": throw JobSnooze(for: .zero)
            case "throttled" where context.token == 1:
                throw JobFailure(.throttled(retryAfter: .zero), code: "test.throttled", message: "slower")
            case "hanging", "unsafe and hanging": try await Gate().pass()
            case "large": return String(repeating: "x", count: 1 << 20)
            default: break
            }
            return "attempt \(context.attempt), token \(context.token)"
        }
    }
}

@Suite("Logs in the test kit") struct RunnerLogTests {
    @Test("A run has the lines of each attempt")
    func lines() async throws {
        let run = try await JobRunner([Script.definition()]).run(Script(name: "flaky"))
        #expect(run.logs.map { $0.map(\.text) } == [["attempt 1"], ["attempt 2"], ["attempt 3"]])
    }
}

private struct Dropping: JobMiddleware {
    let callsNext: Bool

    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws { if callsNext { try await next([]) } }
}

private struct Stepping: JobMiddleware {
    let calls: Int

    func step(_ name: String, of context: JobContext, next: () async -> (any Error)?) async {
        context.logger.info("before \(name)")
        for _ in 0..<calls { _ = await next() }
    }
}

private struct Signing: JobMiddleware {
    let name: String

    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
        var jobs = jobs
        for index in jobs.indices { jobs[index].subject = "\(jobs[index].subject ?? "")\(name) " }
        try await next(jobs)
    }
}

@Suite("FleetTesting", .timeLimit(.minutes(30)))
struct TestKitTests {
    @Test("A job ends in a runner as it ends in a real worker", arguments: [false, true])
    func conformance(timesOut: Bool) async throws {
        typealias Case = (name: String, options: JobOptions, state: JobState)
        let plain = JobOptions()
        let ending: [Case] = [
            ("good", plain, .succeeded), ("flaky", plain, .succeeded), ("broken", plain, .discarded),
            ("flaky", JobOptions(attemptsMax: 2), .discarded), ("permanent", plain, .discarded),
            ("unsafe", plain, .indeterminate), ("snoozing", plain, .succeeded), ("throttled", plain, .succeeded),
            ("large", plain, .succeeded), ("hanging", JobOptions(deadline: .milliseconds(50)), .discarded),
        ]
        let hanging: [Case] = [("hanging", plain, .discarded), ("unsafe and hanging", plain, .indeterminate)]
        let definition = Script.definition(timeout: timesOut ? .milliseconds(20) : .seconds(600))
        func end(_ output: () async throws -> String) async -> String {
            do { return try await output() } catch { return "\(error)" }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            try await FleetClient(fleet.place.amqp, timeout: testTimeout, logger: testLogger).withConnection { client in
                for (index, test) in (timesOut ? hanging : ending).enumerated() {
                    let (script, key) = (Script(name: test.name), "\(index)")
                    let handle = try await client.send(script, key: key, options: test.options)
                    let run = try await JobRunner([definition]).run(script, key: key, options: test.options)
                    let (real, simulated) = (
                        await end { try await handle.value(within: testTimeout) }, await end { try run.value }
                    )
                    #expect(real == simulated, "\(test.name)")
                    #expect(run.state == test.state, "\(test.name)")
                    #expect(try await fleet.job(key)?.token == Int64(run.attempts.count), "\(test.name)")
                }
            }
        }
    }

    @Test("Pauses take no time but make the job older, so a job that is never ready ends")
    func pauses() async throws {
        let run = try await JobRunner([Script.definition()]).run(Script(name: "never ready"))
        #expect(run.failure?.code == "too-old")
        #expect(run.attempts.first == .snooze(delay: Settlement.pauseMin))
        #expect(run.progress.count == run.attempts.count)
    }

    @Test("A handler that ignores its cancellation does not hang the test")
    func unresponsive() async throws {
        let gate = Gate()
        defer { gate.open() }
        let definition = JobDefinition(Work.self, retry: .never) { (_, _) -> Void in
            await gate.passIgnoringCancellation()
        }
        await #expect(throws: FleetClientError.self) {
            _ = try await JobRunner([definition], timeout: .milliseconds(1)).run(Work())
        }
    }

    @Test("A recorder treats keys as the fleet does, and runs a job once for all its handles")
    func recorder() async throws {
        let runs = Recorder()
        let recorder = JobRecorder(runner: JobRunner([Work.definition(runs)]))
        let first = try await recorder.client.send(Work("a"), key: "k", options: JobOptions(delay: .seconds(60)))
        let (again, other) = (
            try await recorder.client.send(Work("a"), key: "k"), try await recorder.client.send(Work("b"), key: "k")
        )
        let unhandled = try await recorder.client.send(Script(name: "good"), key: "script")
        #expect(try recorder.parameters(of: Work.self) == [Work("a")])
        #expect(recorder.jobs.map(\.delay) == [.seconds(60), nil])
        #expect(runs.runs.isEmpty)
        for handle in [first, again] { #expect(try await handle.output(within: testTimeout)["text"]?.string == "a") }
        #expect(runs.runs.count == 1)
        let conflict = await #expect(throws: FleetClientError.self) { try await other.output(within: testTimeout) }
        #expect(conflict?.description.contains("(conflict)") == true)
        let unknown = await #expect(throws: FleetClientError.self) { try await unhandled.value(within: testTimeout) }
        #expect(unknown?.description.contains("(unknown-type)") == true)
    }

    @Test("A batch can have jobs of several types, each with its own options")
    func mixedBatch() async throws {
        let recorder = JobRecorder(runner: JobRunner([Script.definition()]))
        let handles = try await recorder.client.send([
            (parameters: Work("a"), key: "a", options: JobOptions(delay: .seconds(60))),
            (parameters: Script(name: "good"), key: "b", options: JobOptions()),
        ])
        #expect(recorder.jobs.map(\.job.type) == [Work.type, Script.type])
        #expect(recorder.jobs.map(\.delay) == [.seconds(60), nil])
        #expect(try await handles[1].output(within: testTimeout).string == "attempt 1, token 1")
    }

    @Test("A middleware runs around the body of a step, and can neither repeat nor skip it", arguments: [0, 1, 2])
    func aroundSteps(calls: Int) async throws {
        let definition = JobDefinition(Work.self) { (_, context) -> Void in
            try await context.step("a") { () -> Void in context.logger.info("body") }
        }
        let run = try await JobRunner([definition.using([Stepping(calls: calls)])]).run(Work())
        let lines: [String] = run.logs.joined().map { $0.text }
        #expect(lines == (calls == 0 ? ["before a"] : ["before a", "body"]))
        #expect(run.failure?.code == (calls == 0 ? "step.invalid" : nil))
    }

    @Test("A middleware that drops a job causes an error", arguments: [false, true])
    func dropping(callsNext: Bool) async throws {
        let recorder = JobRecorder(middleware: [Dropping(callsNext: callsNext)])
        await #expect(throws: FleetClientError.self) { try await recorder.client.send(Work(), key: "k") }
        #expect(recorder.jobs.isEmpty)
        let parent = JobDefinition(Work.self) { (_, context) -> Void in
            try await context.enqueue([Job(Work(), key: "child")])
        }
        let run = try await JobRunner([parent.using([Dropping(callsNext: callsNext)])]).run(Work())
        #expect(run.failure?.code == "workflow.invalid" && run.enqueued.isEmpty)
    }

    @Test("A runner records a fan-out as the ledger takes it: through the middleware, each key once, all or none")
    func fanOut() async throws {
        let parent = JobDefinition(Work.self) { (_, context) -> Void in
            try await context.enqueue(
                ["a", "b"].map { try Job(Work($0), key: $0) }, before: "test/report", always: true)
            if context.attempt == 1 { throw Script.Broken() }
            try await context.enqueue([Job(Work(), key: "c"), Job(Work("other"), key: "a")])
        }
        let run = try await JobRunner([parent.using([Signing(name: "inner")]).using([Signing(name: "outer")])]).run(
            Work())
        #expect(run.attempts.count == 2 && run.failure?.code == "workflow.invalid")
        #expect(try run.enqueued.map { try $0.parameters(as: Work.self) } == [Work("a"), Work("b")])
        #expect(run.enqueued.allSatisfy { $0.before == "test/report" && $0.always && $0.job.subject == "outer inner " })
    }

    @Test("A recorder runs upstream jobs first, and does not run a job that would be blocked or wait")
    func recordedWorkflow() async throws {
        let joining = JobDefinition(Returning<Work, [String]>.self) { (_, context) -> [String] in
            var ends: [String] = []
            try await context.forEachUpstream { ends.append($0.output?.string ?? "\($0.job.key) failed") }
            return ends
        }
        let client = JobRecorder(runner: JobRunner([Script.definition(), joining])).client
        func send(_ key: String, after: [Upstream]) async throws -> JobHandle<Work> {
            try await client.send(Work(), key: key, options: JobOptions(after: after))
        }
        let last = try await send("last", after: ["test/a", Upstream("test/b", always: true)])
        await #expect(throws: FleetClientError.timedOut(last.identity)) { try await last.output(within: testTimeout) }
        try await client.send([(Script(name: "good"), "a"), (Script(name: "permanent"), "b")])
        #expect(try await last.output(within: testTimeout).text == #"["attempt 1, token 1","b failed"]"#)
        let blocked = try await send("blocked", after: ["test/b"])
        await #expect(throws: FleetClientError.timedOut(blocked.identity)) {
            try await blocked.output(within: testTimeout)
        }
        let cycle = await #expect(throws: FleetClientError.self) {
            try await send("x", after: ["test/x"]).output(within: testTimeout)
        }
        #expect(cycle?.description.contains("cycle") == true)
    }

    @Test("A recorded clean-up job runs behind a blocked job and reads the failure; on_failure needs one")
    func recordedCleanup() async throws {
        let reading = JobDefinition(Returning<Work, [String]>.self) { (_, context) -> [String] in
            try await context.upstreamFailures().map(\.job.key)
        }
        let client = JobRecorder(runner: JobRunner([Script.definition(), reading])).client
        func send(_ key: String, after: Upstream) async throws -> JobHandle<Work> {
            try await client.send(Work(), key: key, options: JobOptions(after: [after]))
        }
        try await client.send([(Script(name: "good"), "a"), (Script(name: "permanent"), "b")])
        _ = try await send("blocked", after: "test/b")
        for upstream in [Upstream("test/blocked", always: true), Upstream("test/blocked", onFailure: true)] {
            let handle = try await send("after-\(upstream.always)", after: upstream)
            #expect(try await handle.output(within: testTimeout).text == #"["b"]"#)
        }
        let alarm = try await send("alarm", after: Upstream("test/a", onFailure: true))
        await #expect(throws: (any Error).self) { try await alarm.output(within: testTimeout) }
        let tidy = try await send("tidy", after: Upstream("test/alarm", always: true))
        #expect(try await tidy.output(within: testTimeout).text == "[]")
    }

    @Test("A handler in a runner reads the results of upstream jobs")
    func upstream() async throws {
        let report = JobDefinition(Script.self) { (_, context) -> String in
            var sum = 0
            try await context.forEachUpstream { if $0.state == .succeeded { sum += try $0.output(as: Int.self) } }
            return "\(sum) \(try await context.upstream("test/bad").state == .discarded)"
        }
        let results: [UpstreamResult] =
            try (1...250).map { try .succeeded("test/k\($0)", output: $0) } + [.failed("test/bad")]
        #expect(try await JobRunner([report]).run(Script(name: ""), upstream: results).value == "31375 true")
    }
}

@Suite("Limits in a JobRunner", .timeLimit(.minutes(30)))
struct RunnerLimitTests {
    @Test("A job waits for a limit without using an attempt, and a long wait is an error of the test")
    func waiting() async throws {
        let definition = JobDefinition(Script.self, retry: .never) { (_, context) -> String in
            if context.token == 1 { throw LimitError.busy(name: "n", retryAfter: .zero) }
            try await context.limits.spend(1, of: "n")
            return "attempt \(context.attempt)"
        }
        let limits = InMemoryLimits()
        let runner = JobRunner([definition], limits: limits)
        let run = try await runner.run(Script(name: "x"))
        #expect(run.attempts.map(\.state) == [.queued, .succeeded])
        #expect(try run.value == "attempt 1")
        limits.close("n", for: .seconds(600))
        await #expect(throws: LimitError.self) { try await runner.run(Script(name: "x")) }
    }
}
