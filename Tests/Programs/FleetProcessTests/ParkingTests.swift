import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import TestSupport
import Testing

private struct Added: JobParameters {
    static let type: JobType = "test.added.v1"
    static let definition = JobDefinition(Added.self) { (_: Added, _: JobContext) async throws -> Void in }
}

/// ``Work`` in a later release, which allows negative numbers.
private struct WiderWork: JobParameters {
    static let type = Work.type
    static let schema = JSONSchema.object(
        [
            "text": .string(values: ["a", "abcd"], lengthMax: 3), "number": .integer(min: -9, max: 9),
            "flags": .array(of: .boolean()),
        ], required: ["text"], additional: false)
    static let definition = JobDefinition(WiderWork.self) { (_: WiderWork, _: JobContext) async throws -> Void in }

    var text: String
    var number: Int?
}

/// ``Work`` in an earlier release, whose schema says that the number is positive.
private struct NarrowWork: JobParameters {
    static let type = Work.type
    static let schema = JSONSchema.object(["number": .integer(min: 0)], additional: true)
    static let definition = JobDefinition(NarrowWork.self) { (_: NarrowWork, _: JobContext) async throws -> Void in }

    var number: UInt
}

@Suite("Parking jobs for another release", .wholeProduct, .timeLimit(.minutes(30)))
struct ParkingTests {
    private let old = [Work.definition(Recorder())]

    private func job(_ type: JobType, _ key: String, _ payload: String = "{}") -> Job {
        Job(type: type, key: key, payload: Array(payload.utf8))
    }

    /// A worker that holds a lease but never gets a job, like one that is busy.
    private func register(_ fleet: TestFleet, _ definitions: [JobDefinition]) async throws -> WorkerEpoch {
        let registration = WorkerRegistration(
            name: "busy", host: "h", processID: 1, subsystems: ["test"], slots: 1, release: "2",
            definitions: definitions)
        return try await fleet.store.register(registration, lease: .seconds(3_600))
    }

    @Test("1,000 jobs of a new type succeed in their first attempt, with one old and one new worker", .long)
    func newType() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let first = try await fleet.addWorker(old)
            try await fleet.addWorker(old + [Added.definition])
            try await eventually("both workers to consume") {
                try await fleet.place.withBroker { try await $0.queueStatus("gaia.jobs.test") }?.consumers == 2
            }
            try await fleet.enqueue((0..<1_000).map { job(Added.type, "k\($0)") })
            let results = try await fleet.mailbox.wait(for: "all results", within: testTimeout * 4) {
                $0.results.count >= 1_000
            }.results
            #expect(Set(results.compactMap(\.key)).count == 1_000)
            #expect(results.allSatisfy { $0.outcome == "succeeded" && $0.attempt == 1 })
            #expect(first.counters[.parked] > 0 && first.counters[.claimed] == 0)
            #expect(try await fleet.leftover(in: FleetBroker.deadQueue) == 0)
        }
    }

    @Test("A job of a new type waits in the ledger for a worker that starts later, and keeps its options")
    func waiting() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            try await fleet.store.remember([Added.definition])
            try await fleet.enqueue([
                Job(
                    type: Added.type, key: "k", payload: Array("{}".utf8), replyTo: fleet.mailbox.replyQueue,
                    attemptsMax: 1)
            ])
            try await eventually("it to be stored") { try await fleet.job("k")?.state == "queued" }
            let explained = try await Program.run(
                try Program.gaia, ["job", "explain", "k"], environment: fleet.place.environment)
            #expect(explained.output.contains("test.added.v1"), "\(explained.output)")
            try await worker.stop()
            #expect(try await fleet.leftover() == 0)

            try await fleet.addWorker([Added.definition])
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
            let record = try #require(try await fleet.job("k"))
            #expect(record.attemptsMax == 1)
        }
    }

    @Test("When its time is over, a job with a payload of another release is discarded")
    func timeIsOver() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let worker = try await fleet.addWorker(old) { $0.park = .seconds(1) }
            try await fleet.store.remember([WiderWork.definition])
            let payload = #"{"text": "a", "number": -1}"#
            try await fleet.enqueue([job(Work.type, "message", payload)])
            try await fleet.store.pool.script("select gaia.enqueue('test.work.v1', '\(payload)', 'stored')")
            for key in ["message", "stored"] {
                #expect(try await fleet.mailbox.result(of: key).errorCode == "invalid-parameters")
                #expect(
                    try await fleet.job(key)?.errors.contains("no worker of another release took it within 1 s") == true
                )
            }
            #expect(worker.counters[.parked] >= 4)
        }
    }

    @Test("The limit does not hold for a payload that only a live worker's schema allows", .long)
    func withoutLimit() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker([NarrowWork.definition]) { $0.park = .seconds(1) }
            let busy = try await register(fleet, [WiderWork.definition])
            try await fleet.enqueue([job(Work.type, "wider", #"{"text": "a", "number": -1}"#)])
            try await eventually("it to be parked beyond the limit") { worker.counters[.parked] >= 5 }
            #expect(worker.counters[.rejected] == 0)
            try await fleet.store.release(busy)
            #expect(try await fleet.mailbox.result(of: "wider").errorCode == "invalid-parameters")
        }
    }

    @Test("A payload that only the new release accepts succeeds there")
    func newPayload() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            _ = try await register(fleet, [WiderWork.definition])
            let payload = #"{"text": "a", "number": -1, "flags": null}"#
            try await fleet.enqueue((0..<10).map { job(Work.type, "k\($0)", payload) })
            try await eventually("them to be parked") { worker.counters[.parked] >= 10 }
            try await fleet.addWorker([WiderWork.definition])
            let results = try await fleet.mailbox.wait(for: "all results") { $0.results.count >= 10 }.results
            #expect(results.allSatisfy { $0.outcome == "succeeded" && $0.attempt == 1 })
        }
    }

    @Test(
        "The fleet reports the schema of a live worker, although an old worker has started after it and is gone", .long)
    func schemaOfLiveWorker() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            func schema() async throws -> String? {
                try await fleet.store.jobTypes().first { $0.type == Work.type }?.schema
            }
            try await fleet.addWorker([WiderWork.definition])
            let restarted = try await fleet.addWorker(old)
            #expect(try await schema() == JobTypeRecord(old[0]).schema)
            try await restarted.stop()
            // A worker that stops waits only briefly for the release of its lease.
            try await eventually("the schema of the live worker") {
                try await schema() == JobTypeRecord(WiderWork.definition).schema
            }
        }
    }

    @Test("What no release can run is dead-lettered at once, also during a deploy")
    func plainlyWrong() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            let elsewhere = Added.definition.renamed("other.added.v1")
            _ = try await register(fleet, [WiderWork.definition, elsewhere])
            let payloads = [
                #"{"text": 5}"#, #"{"number": -1}"#, #"{"text": null}"#, #"{"text": "b", "number": -1}"#,
                #"{"text": "abcd", "number": -1}"#, #"{"text": "a", "number": -10}"#, #"{"text": "a", "number": -1.5}"#,
                #"{"text": "a", "number": -1, "flags": [1]}"#, #"{"text": "a", "number": -1, "more": 1}"#, "[]", "{",
            ]
            var messages: [AMQPMessage] = payloads.enumerated().map { job(Work.type, "k\($0)", $1).message() }
            messages.append(job("test.wrok.v1", "misspelt").message())
            var misrouted = job(elsewhere.type, "misrouted").message()
            misrouted.routingKey = Work.type.name
            messages.append(misrouted)
            try await fleet.publish(messages)
            _ = try await fleet.dead(messages.count)
            #expect(worker.counters[.parked] == 0)
        }
    }

    @Test("With equal schemas, an invalid payload is parked only if the releases differ", .long)
    func equalSchemas() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old) { $0.release = "1" }
            // Other types alone do not make it another release.
            let same = WorkerRegistration(
                name: "same", host: "h", processID: 1, subsystems: ["test"], slots: 1, release: "1",
                definitions: old + [Added.definition])
            _ = try await fleet.store.register(same, lease: .seconds(3_600))
            try await fleet.enqueue(Work(number: -1), key: "refused")
            _ = try await fleet.dead(1)
            #expect(worker.counters[.parked] == 0)

            let other = try await register(fleet, old)
            try await fleet.enqueue(Work(number: -1), key: "parked")
            try await eventually("it to be parked") { worker.counters[.parked] > 0 }
            try await fleet.store.release(other)
            #expect(try await fleet.mailbox.result(of: "parked").errorCode == "invalid-parameters")
        }
    }
}
