import Foundation
import GAIAFleetTesting
import Testing

private struct Note: JobParameters, Equatable {
    static let type: JobType = "options.note.v1"
    var text = "a"

    func validate() throws(InvalidParameters) {
        if text.isEmpty { throw InvalidParameters("'text' must not be empty") }
    }

    static func definition(_ schedules: JobSchedule<Note>...) -> JobDefinition {
        JobDefinition(Note.self, schedules: schedules) { _, _ in }
    }
}

private struct Plan: JobParameters {
    static let type: JobType = "options.plan.v1"
}

private struct Changing: JobMiddleware {
    let change: @Sendable (inout JobOptions) -> Void

    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
        var jobs = jobs
        for index in jobs.indices { change(&jobs[index].options) }
        try await next(jobs)
    }
}

/// The text of the error of `body`.
private func refusal(_ body: () async throws -> Void) async -> String {
    do { try await body() } catch { return "\(error)" }
    return "no error"
}

private func run(
    _ middleware: [any JobMiddleware] = [], _ handler: @escaping @Sendable (JobContext) async throws -> Void
) async throws -> JobRun<Plan> {
    let plan = JobDefinition(Plan.self) { (_, context) -> Void in try await handler(context) }
    return try await JobRunner([plan.using(middleware), Note.definition()]).run(Plan())
}

@Suite("The options of a job, at each entrance")
struct OptionsKitTests {
    private static let all = JobOptions(
        delay: .seconds(5), expiry: .after(.hours(1)), deadline: .minutes(2), attemptsMax: 3,
        backoff: .fixed(.seconds(1)),
        priority: 0, group: JobGroup("g", onFailure: .skip), subject: "ada", run: "import", after: ["options/first"],
        replyTo: "results", correlationID: "c")

    @Test("A job returns each option as it was given")
    func roundTrip() throws {
        for member in Mirror(reflecting: Self.all).children {
            #expect(!["nil", "[]"].contains("\(member.value)"), "give \(member.label ?? "") a value in this test")
        }
        #expect(try Job(Note(), key: "k", options: Self.all).options == Self.all)
        #expect(try Job(Note(), key: "k").options == JobOptions())
    }

    @Test("Middleware reads and sets all options, also the delay and the upstream jobs")
    func middleware() async throws {
        let recorder = JobRecorder(middleware: [Changing { if $0.delay == .seconds(1) { $0 = Self.all } }])
        try await recorder.client.send(Note(), key: "k", options: JobOptions(delay: .seconds(1))) { _, _ in }
        #expect(recorder.jobs.map(\.job.options) == [Self.all])
    }

    @Test("A send refuses a queue for its result, because the handle gets that")
    func replyTo() async {
        let recorder = JobRecorder()
        for options in [JobOptions(replyTo: "results"), JobOptions(correlationID: "c")] {
            let text = await refusal { try await recorder.client.send(Note(), key: "k", options: options) }
            #expect(text.contains("only in a transaction"))
        }
        #expect(recorder.jobs.isEmpty)
    }

    @Test("Each enqueued child waits for its own upstream jobs, and for those of the call")
    func enqueue() async throws {
        var changed = Self.all
        changed.delay = nil
        let options = changed
        let run = try await run { context in
            let jobs = try [Job(Note(), key: "a"), Job(Note(), key: "b", options: options), Job(Note(), key: "c")]
            try await context.enqueue(jobs, after: ["options/gate"])
        }
        #expect(run.enqueued.map(\.job.key) == ["a", "b", "c"])
        #expect(
            run.enqueued.map { $0.after.map(\.job) } == [
                ["options/gate"], ["options/gate", "options/first"], ["options/gate"],
            ])
        changed.after = ["options/gate", "options/first"]
        #expect(run.enqueued.dropFirst().first?.job.options == changed)
    }

    @Test(
        "A child with an option that cannot work fails its parent at once, whoever has set the option",
        arguments: [
            (JobOptions(delay: .seconds(1)), "cannot have a 'delay'"), (JobOptions(attemptsMax: 0), "max_attempts"),
            (JobOptions(priority: 101), "from -100 to 100"), (JobOptions(run: ""), "name of a run"),
        ])
    func refusedChildren(options: JobOptions, reason: String) async throws {
        let called = try await run { try await $0.call("note", Note(), options: options) }
        let enqueued = try await run { try await $0.enqueue([Job(Note(), key: "k", options: options)]) }
        let changed = try await run([Changing { $0 = options }]) { try await $0.enqueue([Job(Note(), key: "k")]) }
        for run in [called, enqueued, changed] {
            #expect(run.attempts.map(\.state) == [.discarded] && run.enqueued.isEmpty)
            #expect(run.failure?.message.contains(reason) == true)
        }
    }

    @Test("A called child cannot wait for other jobs")
    func calledAfter() async throws {
        let run = try await run { try await $0.call("note", Note(), options: JobOptions(after: ["options/first"])) }
        #expect(run.failure?.message.contains("cannot have 'after'") == true)
    }

    @Test("A runner skips the delay, and refuses a job that the fleet would not start")
    func runner() async throws {
        let runner = JobRunner([Note.definition()])
        #expect(try await runner.run(Note(), options: JobOptions(delay: .hours(2))).skippedTime == .hours(2))
        let (failed, succeeded) = try (
            UpstreamResult.failed("options/a"), UpstreamResult.succeeded("options/a", output: 1)
        )
        let cases: [(options: JobOptions, upstream: [UpstreamResult], text: String)] = [
            (JobOptions(delay: .hours(2), expiry: .after(.hours(1))), [], "expire during its delay"),
            (JobOptions(expiry: .at(Date(timeIntervalSince1970: 1))), [], "it has expired"),
            (JobOptions(after: ["options/a"]), [], "give the result"),
            (JobOptions(after: ["options/a"]), [failed], "has not succeeded"),
            (JobOptions(after: [Upstream("options/a", onFailure: true)]), [succeeded], "none of the jobs"),
            (JobOptions(after: ["options/a"]), [succeeded], "no error"),
            (JobOptions(after: [Upstream("options/a", always: true)]), [failed], "no error"),
        ]
        for (options, upstream, expected) in cases {
            let text = await refusal { _ = try await runner.run(Note(), options: options, upstream: upstream) }
            #expect(text.contains(expected))
        }
    }
}

@Suite("Schedules in the test kit")
struct ScheduleKitTests {
    @Test("A recorder lists the declared schedules, and its client sets and removes schedules")
    func recorder() async throws {
        let options = JobOptions(
            expiry: .after(.hours(1)), deadline: .minutes(2), attemptsMax: 3, backoff: .fixed(.seconds(1)), priority: 2,
            group: JobGroup("g", onFailure: .skip), subject: "ada", replyTo: "results", correlationID: "c")
        let nightly = JobSchedule(
            "nightly", cron: "0 3 * * *", Note(text: "b"), zone: "Europe/Berlin", catchUp: .all, overlap: .wait,
            options: options)
        let client = JobRecorder(runner: JobRunner([Note.definition(nightly)])).client
        try await client.schedule(JobSchedule("hourly", cron: "@hourly", Note()))
        let listed = try await client.schedules()
        #expect(listed.map(\.name) == ["hourly", "nightly"])
        let found = try #require(listed.last)
        #expect(found.type == Note.type && found.cron == "0 3 * * *" && found.zone == "Europe/Berlin")
        #expect(found.catchUp == .all && found.overlap == .wait && found.options == options)
        #expect(try found.parameters(as: Note.self) == Note(text: "b"))
        #expect(throws: FleetClientError.self) { try found.parameters(as: Plan.self) }

        var answers: [Bool] = []
        for name in ["nightly", "nightly", "hourly"] { answers.append(try await client.removeSchedule(name)) }
        #expect(answers == [true, false, true])
        #expect(try await client.schedules().isEmpty)
    }

    @Test("A declared schedule passes the middleware of its definition, the outermost first, and follows its type")
    func middleware() async throws {
        func signing(_ name: String) -> Changing { Changing { $0.subject = ($0.subject ?? "") + name } }
        let definition = Note.definition(JobSchedule("s", cron: "@daily", Note())).using([signing("inner")])
            .using([signing("outer ")]).renamed("options.note.v2")
        let listed = try await JobRecorder(runner: JobRunner([definition])).client.schedules()
        #expect(listed.map(\.options.subject) == ["outer inner"])
        #expect(listed.map(\.type.name) == ["options.note.v2"])
    }

    @Test("A scheduled job and its children know the tick, and other jobs have none")
    func tick() async throws {
        let name = "cron/reports/nightly/2030-01-01T00:00Z"
        let time = Date(timeIntervalSince1970: 1_893_456_000)
        let cases: [(key: String, run: String?, tick: Date?)] = [
            (name, nil, time), ("child", name, time), ("\(name)/2031-01-01T00:00Z", name, time),
            ("cron/nightly/run-1", nil, nil), ("cron/nightly/2030-13-01T00:00Z", nil, nil), ("cron//", nil, nil),
            ("day/nightly/2030-01-01T00:00Z", nil, nil),
        ]
        for (key, run, tick) in cases {
            let definition = JobDefinition(Note.self) { _, context in
                if context.tick != tick { throw InvalidParameters("the tick is wrong") }
            }
            let result = try await JobRunner([definition]).run(Note(), key: key, options: JobOptions(run: run))
            #expect(result.state == .succeeded, "\(key)")
        }
    }

    @Test("A client and a runner refuse the same schedules, and say why")
    func invalid() async {
        func with(_ options: JobOptions) -> JobSchedule<Note> {
            JobSchedule("s", cron: "@daily", Note(), options: options)
        }
        let cases: [(JobSchedule<Note>, String)] = [
            (JobSchedule("s", cron: "0 25 * * *", Note()), "the hour '25'"),
            (JobSchedule("", cron: "@daily", Note()), "is empty"),
            (JobSchedule(String(repeating: "s", count: 101), cron: "@daily", Note()), "at most 100"),
            (JobSchedule("s", cron: "@daily", Note(text: "")), "must not be empty"),
            (
                JobSchedule("s", cron: "@daily", Note(text: String(repeating: "a", count: 2 << 20))),
                "limits.payload_bytes"
            ),
            (JobSchedule("s", cron: "@daily", Note(), zone: ""), "must name a time zone"),
            (with(JobOptions(delay: .seconds(1))), "cannot be combined"),
            (with(JobOptions(run: "r")), "cannot be combined"),
            (with(JobOptions(after: ["options/a"])), "cannot be combined"),
            (with(JobOptions(expiry: .at(.now))), "cannot be combined"),
            (with(JobOptions(group: JobGroup("g", debounce: .init(quietTime: .seconds(1))))), "cannot have a debounce"),
        ]
        for (schedule, reason) in cases {
            let set = await refusal { try await JobRecorder().client.schedule(schedule) }
            let declared = await refusal { _ = try await JobRunner([Note.definition(schedule)]).run(Note()) }
            #expect(set.contains(reason) && set == declared, "\(set); \(declared)")
        }
        let daily = with(JobOptions())
        let twice = await refusal { _ = try await JobRunner([Note.definition(daily, daily)]).run(Note()) }
        #expect(twice.contains("declared twice"))
    }
}
