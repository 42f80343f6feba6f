import FleetModel
import FleetStore
import FleetTestKit
import FoundationEssentials
import PostgresClient
import TestSupport
import Testing

@Suite("Finished work stays finished, with Swift workers", .timeLimit(.minutes(30)))
struct FinishedWorkTests {
    private struct Measure: JobParameters {
        typealias Output = Double
        static let type: JobType = "test.measure.v1"
        var isRefused = false

        var value: Double { isRefused ? 13 : .nan }
    }

    private struct Survey: JobParameters {
        typealias Output = String
        static let type: JobType = "test.survey.v1"
        var how = ""
    }

    private static let constraints = """
        alter table gaia.job add constraint unlucky check (output <> '13');
        alter table gaia.step add constraint unlucky check (output <> '13')
        """

    @Test(
        "A job whose output cannot be stored runs once, and its repeats get the reason too", arguments: [false, true])
    func job(isFair: Bool) async throws {
        let runs = ObservedValue(0)
        let definition = JobDefinition(Measure.self, isRepeatable: false) { (measure, _) -> Double in
            runs.update { $0 += 1 }
            return measure.value
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            if isFair { try await fleet.store.setMode(.fair, of: "test") }
            try await fleet.store.pool.script(Self.constraints)
            for (key, words) in [("nan", "cannot be written as JSON"), ("refused", "unlucky")] {
                for id in [key, "\(key) again"] {
                    var job = try Job(Measure(isRefused: key == "refused"), key: key)
                    (job.replyTo, job.correlationID) = (fleet.mailbox.replyQueue, id)
                    try await fleet.enqueue([job])
                    let reply = try await fleet.mailbox.reply(id)
                    let data = reply.document["data"]
                    #expect(reply.outcome == "succeeded" && data?["output"] == nil && data?["details_removed"] == nil)
                    #expect(data?["output_error"]?.string?.contains(words) == true)
                }
                #expect(try await fleet.job(key)?.outputError?.contains(words) == true)
            }
            #expect(runs.value == 2)
            let missing = try await fleet.store.overview().missingOutputs
            #expect(missing.map { "\($0.type) \($0.jobs) \($0.latest)" } == ["test.measure.v1 2 test/refused"])
            #expect(try await fleet.store.fleetState().missingOutputs == 2)
        }
    }

    private struct Fetch: JobParameters, ReadingParameters {
        typealias Output = String
        static let type: JobType = "test.fetch.v1"
        var hasEffect = false

        var isRepeatable: Bool { !hasEffect }
    }

    @Test("A built-in job that exists for its output fails without it, unless it has had an effect")
    func reading() async throws {
        let definition = JobDefinition(Fetch.self) { (_, _) -> String in String(repeating: "x", count: 2 << 20) }
        try await TestFleet.use(definitions: [definition]) { fleet in
            try await fleet.enqueue([Job(Fetch(), key: "get"), Job(Fetch(hasEffect: true), key: "post")])
            #expect(try await fleet.mailbox.result(of: "get").errorCode == "output.too-large")
            #expect(try await fleet.mailbox.result(of: "post").outcome == "succeeded")
        }
    }

    @Test(
        "A step or a call without its result runs once, and an operator can give it one",
        arguments: ["nan", "refused", "call"])
    func step(how: String) async throws {
        let runs = ObservedValue(0)
        let measure = JobDefinition(Measure.self) { (measure, _) -> Double in
            runs.update { $0 += 1 }
            return measure.value
        }
        let survey = JobDefinition(Survey.self) { (survey, context) -> String in
            if survey.how == "call" { return "\(try await context.call("measure", Measure()))" }
            let value: Double = try await context.step("measure") { () -> Double in
                runs.update { $0 += 1 }
                return Measure(isRefused: survey.how == "refused").value
            }
            return "\(value)"
        }
        try await TestFleet.use(dispatchers: 1, definitions: [survey, measure]) { fleet in
            try await fleet.store.pool.script(Self.constraints)
            try await fleet.enqueue([Job(Survey(how: how), key: "k")])
            #expect(try await fleet.mailbox.result(of: "k").errorCode == "step.unstorable")
            try await fleet.store.pool.script("select gaia.retry('test', 'k')")
            try await eventually("the retry to fail in the same way") {
                try await fleet.job("k")?.state == "discarded"
            }
            try await fleet.store.pool.script("select gaia.resolve('test', 'k', 'succeeded', '1.5', step => 'measure')")
            try await eventually("the job to succeed") { try await fleet.job("k")?.output == #""1.5""# }
            #expect(runs.value == 1)
        }
    }

    @Test("A job that waits for one without an output runs, and gets the reason when it reads that output")
    func upstream() async throws {
        let measure = JobDefinition(Measure.self) { (measure, _) -> Double in measure.value }
        let survey = JobDefinition(Survey.self) { (_, context) -> String in
            let result = try await context.upstream("test/first")
            do { return "\(try result.output(as: Double?.self) ?? 0)" } catch { return "\(error)" }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [survey, measure]) { fleet in
            try await fleet.enqueue([Job(Measure(), key: "first")])
            try await fleet.store.pool.script(
                """
                select gaia.enqueue_json('{"type": "test.survey.v1", "key": "k", "payload": {"how": ""}, "after": ["test/first"]}')
                """)
            let reply = try await fleet.mailbox.result(of: "k")
            #expect(reply.output?.string?.contains("its output was not stored: it cannot be written as JSON") == true)
        }
    }

    @Test(
        "The last progress is stored however the attempt ends",
        arguments: ["signal", "until", "snooze", "fail", "return"])
    func lastProgress(how: String) async throws {
        let end = Date(timeIntervalSince1970: (Date().timeIntervalSince1970 + 86_400).rounded())
        let survey = JobDefinition(Survey.self) { (survey, context) -> String in
            try await context.sleep("past", until: .distantPast)
            context.progress(0.25, "first")
            context.progress(0.5, "last")
            switch survey.how {
            case "signal": try await context.signal(JobSignal<Void>("go"))
            case "until": try await context.sleep("due", until: end)
            case "snooze": throw JobSnooze(for: .hours(1))
            case "fail": throw JobFailure(.permanent, code: "no", message: "no")
            default: break
            }
            return "done"
        }
        try await TestFleet.use(dispatchers: 1, definitions: [survey]) { fleet in
            try await fleet.enqueue([Job(Survey(how: how), key: "k")])
            try await eventually("the attempt to end") {
                try await ["scheduled", "discarded", "succeeded"].contains(fleet.job("k")?.state ?? "")
            }
            let record = try #require(try await fleet.job("k"))
            #expect(record.progress?.contains("last") == true)
            if how == "until" {
                #expect(record.notBefore.flatMap { RFC3339.date($0) } == end)
            }
            if how == "signal" {
                try await fleet.mailbox.wait(for: "the event of the progress") { contents in
                    contents.events.contains { $0.type == "gaia.job.progress" }
                }
            }
        }
    }
}
