import FleetModel
import FleetStore
import FleetTestKit
import GAIAFleetClient
import GAIAFleetTesting
import Synchronization
import TestSupport
import Testing

private struct Order: JobParameters {
    typealias Output = String
    static let type: JobType = "test.order.v1"
    static let approved = JobSignal<String>("approved")
    /// How many days it waits for its approval.
    var days: Int? = 3

    static let definition = JobDefinition(Order.self) { (order, context) -> String in
        let stock = try await context.step("reserve") { "stock" }
        let payment = try await context.step("charge", isRepeatable: false) { "paid" }
        let approver = try await context.signal(Order.approved, within: order.days.map(Duration.days))
        try await context.sleep("cool-off", for: .hours(24))
        return try await [stock, payment, approver, context.call("ship", Ship())].joined(separator: " ")
    }
}

private struct Ship: JobParameters {
    typealias Output = String
    static let type: JobType = "test.ship.v1"

    static let definition = JobDefinition(Ship.self) { (_, context) -> String in
        try await context.sleep("pack", for: .hours(1))
        return context.key
    }
}

@Suite("Steps in the test kit", .timeLimit(.minutes(30)))
struct StepKitTests {
    private let runner = JobRunner([Order.definition, Ship.definition])

    @Test("A wait beside a child task fails as it does in a worker")
    func droppedChild() async throws {
        let definition = JobDefinition(Order.self) { (_, context) -> String in
            async let _: Void = {
                try await Task.sleep(for: .seconds(600))
                try await context.step("ask") {}
            }()
            return try await context.signal(JobSignal<String>("answer"))
        }
        let result = try await JobRunner([definition]).run(Order())
        #expect(result.state == .discarded && result.failure?.code == "step.invalid")
    }

    @Test("A handler calls a type by its name, with a payload that it writes in place")
    func callByName() async throws {
        struct Stat: Decodable { var bytes: Int }
        let (name, cursor) = (#"a", "b": "c"#, String?.none)
        let definition = JobDefinition(Order.self) { (order, context) -> String in
            let payload: JSONLiteral = [
                "path": "data:\(name)", "cursor": JSONLiteral(cursor), "days": JSONLiteral(order.days),
                "list": [9_007_199_254_740_993, 0.5, true, JSONLiteral(cursor), [:], []],
                "raw": JSONLiteral(try RawJSON("1.10")),
            ]
            return "\(try await context.call("stat", "file.stat.v1", payload, as: Stat.self).bytes)"
        }
        let run = try await JobRunner([definition]).run(
            Order(), script: [try .call("stat", "file.stat.v1", returns: ["bytes": 7])])
        #expect(try run.value == "7")
        let child = try #require(run.steps.first?.child)
        #expect(child.type == "file.stat.v1")
        #expect(
            String(decoding: child.payload, as: UTF8.self)
                == #"{"days":3,"list":[9007199254740993,0.5,true,null,{},[]],"path":"data:a\", \"b\": \"c","raw":1.10}"#
        )
    }

    @Test(
        "A job runs through its steps, waits and child without taking time", arguments: [Crashes.never, .afterEachStep])
    func wholeJob(crashes: Crashes) async throws {
        let run = try await runner.run(
            Order(), crashes: crashes, script: [.signal(Order.approved, "ada", after: .hours(2))])
        #expect(try run.value == "stock paid ada call/test/test/ship")
        #expect(run.steps.map(\.name) == ["reserve", "charge", "approved", "cool-off", "ship"])
        #expect(run.steps.map(\.runs) == [1, 1, 0, 0, 0])
        #expect(run.steps.last?.child?.type == Ship.type)
        #expect(run.attempts.map(\.state) == [.scheduled, .scheduled, .scheduled, .succeeded])
        #expect(run.skippedTime == .hours(27))
    }

    @Test("After a crash, code outside of steps runs again, and a handler that catches the error begins no step")
    func crashAfterEachStep() async throws {
        let log = Mutex<[String]>([])
        let definition = JobDefinition(Ship.self) { (_, context) -> String in
            log.withLock { $0.append("top") }
            for name in ["a", "b"] { try? await context.step(name) { log.withLock { $0.append(name) } } }
            return "attempt \(context.attempt), token \(context.token)"
        }
        #expect(try await JobRunner([definition]).run(Ship(), crashes: .afterEachStep).value == "attempt 1, token 3")
        #expect(log.withLock { $0 } == ["top", "a", "top", "b", "top"])
    }

    @Test("A crash before the record repeats a step, or makes it indeterminate until the script resolves it")
    func crashBeforeEachRecord() async throws {
        let stopped = try await runner.run(Order(), crashes: .beforeEachRecord)
        #expect(stopped.state == .indeterminate && stopped.failure?.code == "step.indeterminate")
        #expect(stopped.steps.map(\.runs) == [2, 1] && stopped.steps.map(\.state) == [.succeeded, .started])
        let rest: [ScriptEntry] = try [.signal(Order.approved, "ada"), .call("ship", Ship.self, returns: "A-1")]
        let resolved = try await runner.run(
            Order(), crashes: .beforeEachRecord, script: rest + [.resolve("charge", as: "found")])
        #expect(try resolved.value == "stock found ada A-1" && resolved.steps[1].runs == 1)
        let retried = try await runner.run(Order(), crashes: .beforeEachRecord, script: rest + [.retry("charge")])
        #expect(try retried.value == "stock paid ada A-1" && retried.steps[1].runs == 2)
    }

    @Test("A wait times out, ends at the deadline, or ends the test if nothing can end it")
    func waits() async throws {
        let late = try await runner.run(Order(), script: [.signal(Order.approved, "ada", after: .days(4))])
        #expect(late.failure?.code == "signal.timed-out" && late.skippedTime == .days(3))
        let limited = try await runner.run(Order(days: nil), options: JobOptions(deadline: .days(1)))
        #expect(limited.state == .discarded && limited.failure?.code == "deadline")
        let waiting = try await runner.run(Order(days: nil))
        #expect(waiting.state == .scheduled && waiting.steps.last?.state == .waiting)
        let error = #expect(throws: FleetClientError.self) { try waiting.value }
        #expect(error?.description.contains("wait for ever in the step 'approved'") == true)
    }

    @Test("A call fails as the script says, and needs an answer or a definition")
    func calls() async throws {
        let (alone, approved) = (JobRunner([Order.definition]), try ScriptEntry.signal(Order.approved, "ada"))
        let failure = JobFailure(.permanent, code: "no-truck", message: "none is left")
        let run = try await alone.run(Order(), script: [approved, .call("ship", fails: failure)])
        #expect(run.failure?.code == "call.failed" && run.failure?.message.contains("no-truck") == true)
        #expect(run.failure?.message.contains("none is left") == false, "the called job may be hidden, or be erased")
        await #expect(throws: FleetClientError.self) { try await alone.run(Order(), script: [approved]) }
    }

    @Test("The steps in memory answer as the ledger does", arguments: [true, false])
    func conformance(isRepeatable: Bool) async throws {
        func record(_ output: String) -> StepWrite { .record(output: output, took: .zero) }
        func text(bytes: Int) -> String { "\"\(String(repeating: "x", count: bytes - 2))\"" }
        func call(_ members: String) -> StepWrite { .call(document: #"{"type":"test.order.v1",\#(members)}"#) }
        let bytesMax = SharedSettings().outputBytesMax
        var writes: [(String, StepWrite)] = [
            ("a", record("1")), ("a", record("1")), ("a", record("2")), ("a", .start()), ("a", .forget()),
            ("a", .sleep(.zero)), ("b", .forget()), ("b", .start()), ("b", .start()), ("b", .forget()), ("b", .start()),
            ("b", record("3")), ("", .start()), ("x/y", .start()), ("\u{E9}", record("4")), ("e\u{301}", record("5")),
            ("now", .sleep(.zero)), ("later", .sleep(.days(1))), ("later", .sleep(.zero)), ("later", record("6")),
            ("past", .sleep(.seconds(-1))), ("far", .sleep(.days(3_661))), ("one", .signal("go", within: nil)),
            ("one", .signal("go", within: nil)), ("two", .signal("go", within: .zero)),
            ("three", .signal("go", within: nil)), ("three", .signal("go", within: .zero)),
            ("bad", .signal("x/y", within: nil)), ("self", call(#""payload":{"days":3}"#)),
            ("cycle", call(#""key":"k","payload":{}"#)), ("child", call(#""payload":{}"#)),
            ("child", call(#""payload":{}"#)), ("large", record(text(bytes: bytesMax + 1))),
            ("busy", .fail(JobFailure(.transient, code: "c", message: "m"))),
            ("busy", .fail(JobFailure(.transient, code: "c", message: "m"))),
            ("refused", .fail(JobFailure(.permanent, code: "c", message: "m"))), ("refused", .start()),
            ("once", .start()), ("once", .fail(JobFailure(.transient, code: "c", message: "m"))), ("unknown", .skip),
        ]
        if isRepeatable {
            writes += [
                ("race", .first(steps: ["later", "three"])), ("race", .first(steps: ["later", "now"])),
                ("later", .sleep(.zero)),
                ("group", .stop(branch: 1, steps: ["three"])), ("three", .signal("go", within: nil)),
            ]
        }
        writes += (0...StepLimit.totalBytes / bytesMax).map { ("part-\($0)", record(text(bytes: bytesMax))) }
        let (began, done) = (Gate(), Gate())
        let definition = JobDefinition(Order.self, isRepeatable: isRepeatable) { (_, _) -> String in
            began.open()
            try await done.pass()
            return ""
        }
        try await TestFleet.use(definitions: [definition]) { fleet in
            defer { done.open() }
            let job = try Job(Order(), key: "k")
            try await fleet.enqueue([job])
            try await began.pass()
            _ = try await fleet.store.signal(SignalMessage("go", to: job.identity, payload: RawJSON("7")))
            let (ledger, claim) = (StepStore(fleet.store), ClaimID(job.identity, token: 1))
            var memory = InMemorySteps(job, isRepeatable: isRepeatable, script: [try .signal(JobSignal<Int>("go"), 7)])
            for (index, (name, write)) in writes.enumerated() {
                let isEqual =
                    try await ledger.write(write, step: name, of: claim) == memory.write(write, step: name, token: 1)
                #expect(isEqual, "write \(index), of the step '\(name)'")
            }
            let isEqual =
                try await ledger.recordedSteps(of: job.identity).mapValues(\.answer)
                == memory.recorded.mapValues(\.answer)
            #expect(isEqual)
            #expect(try await ledger.write(.start(), step: "z", of: ClaimID(job.identity, token: 2)) == .stale)
            #expect(try memory.write(.start(), step: "z", token: 2) == .stale)

            memory = InMemorySteps(job, isRepeatable: isRepeatable)
            for number in 1...StepLimit.steps { _ = try memory.write(.start(), step: "\(number)", token: 1) }
            try await fleet.store.pool.script(
                "select fixture.set_step_usage(new_steps => \(StepLimit.steps), keys => '{k}')")
            let refusal = try memory.write(.start(), step: "z", token: 1)
            #expect(try await ledger.write(.start(), step: "z", of: claim) == refusal && refusal != .started)
        }
    }
}
