import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import TestSupport
import Testing

private struct First: JobParameters {
    static let type: JobType = "test.order.v1"
    static let definition = JobDefinition(First.self) { (_: First, _: JobContext) async throws -> Void in }

    var count: Int
}

private struct Careless: JobParameters {
    static let type = First.type
    static let definition = JobDefinition(Careless.self) { (_: Careless, _: JobContext) async throws -> Void in }

    var count: Int
    var isGift = true
}

private struct Careful: JobParameters {
    static let type = First.type
    static let defaults: JSONLiteral = ["isGift": true]
    static let definition = JobDefinition(Careful.self) { (order: Careful, _: JobContext) async throws -> Void in
        if !order.isGift { throw JobFailure(.permanent, code: "no-default", message: "") }
    }

    var count: Int
    var isGift = true
}

/// The check at the start lets a lower limit pass, because no job may need the higher one.
private struct Smaller: JobParameters {
    static let type = First.type
    static let schema = JSONSchema.object(["count": .integer(max: 127)], required: ["count"])
    static let definition = JobDefinition(Smaller.self) { (_: Smaller, _: JobContext) async throws -> Void in }

    var count: Int8
}

/// Its schema is that of ``First``, so only a payload shows the change.
private struct Hidden: JobParameters {
    static let type = First.type
    static let definition = JobDefinition(Hidden.self) { (_: Hidden, _: JobContext) async throws -> Void in }

    var count: Int8
}

@Suite("A deploy that changes a type", .wholeProduct, .timeLimit(.minutes(30)))
struct ChangedTypeTests {
    private func send(count: Int, key: String, to fleet: TestFleet) async throws {
        try await fleet.enqueue([Job(type: First.type, key: key, payload: Array(#"{"count": \#(count)}"#.utf8))])
    }

    private func start(_ definition: JobDefinition, in fleet: TestFleet) async throws {
        let configuration = WorkerConfiguration(
            amqp: fleet.place.amqp, database: fleet.place.database, name: "new", host: "test")
        try await Worker(configuration, definitions: [definition], subsystems: [], logger: testLogger) {}.run()
    }

    @Test("A worker with a new required member does not start, and one with a default runs the jobs that wait")
    func newMember() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.addWorker([First.definition]).stop()
            try await send(count: 1, key: "k", to: fleet)
            let error = await #expect(throws: UnfitType.self) { try await start(Careless.definition, in: fleet) }
            #expect(error?.description.contains("'isGift' is new and required") == true)
            #expect(try await fleet.store.schemaHistory(of: [First.type.name])[First.type.name]?.count == 1)

            try await fleet.addWorker([Careful.definition])
            let result = try await fleet.mailbox.result(of: "k")
            #expect(result.outcome == "succeeded" && result.attempt == 1)
        }
    }

    @Test("A worker with a new required member starts if the type has no job and no other worker")
    func idleType() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let old = try await fleet.addWorker([First.definition])
            await #expect(throws: UnfitType.self) { try await start(Careless.definition, in: fleet) }
            try await old.stop()
            try await fleet.addWorker([Careless.definition])
        }
    }

    @Test("A job whose recorded result does not fit the new code waits, and goes on after a rollback")
    func recordedResult() async throws {
        @Sendable func definition<Value: Codable & Sendable>(_ value: Value) -> JobDefinition {
            JobDefinition(First.self) { (_: First, context: JobContext) async throws -> Void in
                _ = try await context.step("load") { value }
                try await context.signal(JobSignal<Void>("go"))
            }
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            func reach(_ state: String) async throws {
                try await eventually("the state \(state)") { () async throws -> Bool in
                    try await fleet.store.job("k", subsystem: "test", for: .trusted).first?.state == state
                }
            }
            let old = try await fleet.addWorker([definition(First(count: 1))])
            try await send(count: 1, key: "k", to: fleet)
            try await reach("scheduled")
            try await old.stop()

            let new = try await fleet.addWorker([definition(Careless(count: 1))])
            try await fleet.store.pool.script("select gaia.signal('test/k', 'go', 'null')")
            try await reach("indeterminate")
            let stopped = try await fleet.store.stoppedJob(JobIdentity(subsystem: "test", key: "k"))
            #expect(stopped?.code == "step.undecodable" && stopped?.step == "load" && stopped?.objection == nil)
            try await new.stop()

            try await fleet.addWorker([definition(First(count: 1))])
            try await fleet.store.pool.script("select gaia.retry('test', 'k')")
            try await reach("succeeded")
        }
    }

    @Test("A release that has run before can start again, and so can any after the type was removed")
    func rollback() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            for definition in [Careless.definition, First.definition, Careless.definition] {
                try await fleet.addWorker([definition]).stop()
            }
            let history = try await fleet.store.schemaHistory(of: [First.type.name])[First.type.name]
            #expect(history == [Careless.definition, First.definition].map { JobTypeRecord($0).schema })
            #expect(try await fleet.store.forget(type: First.type.name))
            try await fleet.addWorker([First.definition]).stop()
            #expect(try await fleet.store.forget(type: First.type.name))
            try await fleet.addWorker([Careless.definition])
        }
    }

    @Test(
        "After a change that no schema shows, a job from before it is parked, and a new one is refused at once", .long)
    func hiddenChange() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            func enqueue(_ key: String) async throws {
                try await fleet.store.pool.script(
                    #"select gaia.enqueue('test.order.v1', '{"count": 1000}', '\#(key)')"#)
            }
            try await fleet.addWorker([First.definition]).stop()
            try await enqueue("old")
            let worker = try await fleet.addWorker([Hidden.definition]) { $0.park = .seconds(1) }
            try await eventually("it to be parked beyond worker.park_s") { worker.counters[.parked] >= 5 }
            try await eventually("the alarm") { () async throws -> Bool in
                let run = try await Program.run(
                    try Program.gaia, ["status", "--quick", "--json"], environment: fleet.place.environment)
                return run.output.contains("no worker can decode them, such as old")
            }
            try await enqueue("new")
            #expect(try await fleet.mailbox.result(of: "new").errorCode == "invalid-parameters")
            try await worker.stop()

            try await fleet.addWorker([First.definition])
            let result = try await fleet.mailbox.result(of: "old")
            #expect(result.outcome == "succeeded" && result.attempt == 1)
        }
    }

    @Test("A job that only an earlier release can decode waits with an alarm, and runs after a rollback", .long)
    func waiting() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.addWorker([First.definition]).stop()
            try await send(count: 1_000, key: "k", to: fleet)
            let worker = try await fleet.addWorker([Smaller.definition]) { $0.park = .seconds(1) }
            try await eventually("it to be parked beyond worker.park_s") { worker.counters[.parked] >= 5 }
            try await eventually("the alarm") { () async throws -> Bool in
                let run = try await Program.run(
                    try Program.gaia, ["status", "--quick", "--json"], environment: fleet.place.environment)
                return run.output.contains("no worker can decode them, such as k")
            }
            #expect(worker.counters[.rejected] == 0)
            try await worker.stop()

            try await fleet.addWorker([First.definition])
            let result = try await fleet.mailbox.result(of: "k")
            #expect(result.outcome == "succeeded" && result.attempt == 1)
        }
    }
}
