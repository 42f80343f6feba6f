import AMQPClient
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
    static let schema = JSONSchema.object(["number": .integer(min: 0)])
    static let definition = JobDefinition(NarrowWork.self) { (_: NarrowWork, _: JobContext) async throws -> Void in }

    var number: UInt
}

@Suite("Parking jobs for another release", .timeLimit(.minutes(30)))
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
            #expect(first.counters.values.parked > 0 && first.counters.values.claimed == 0)
            #expect(try await fleet.leftover(in: FleetBroker.deadQueue) == 0)
        }
    }

    @Test("A job waits for a worker that starts later, comes back at most once a second, and keeps its options")
    func waiting() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            try await fleet.store.remember([Added.definition])
            let began = ContinuousClock.now
            try await fleet.enqueue([
                Job(
                    type: Added.type, key: "k", payload: Array("{}".utf8), replyTo: fleet.mailbox.replyQueue,
                    attemptsMax: 1)
            ])
            try await eventually("it to be parked three times") { worker.counters.values.parked >= 3 }
            #expect(ContinuousClock.now - began > .milliseconds(1_900))
            try await eventually("gaia job explain to mention it") {
                let run = try await Program.run(
                    try Program.gaia, ["job", "explain", "k"], environment: fleet.place.environment)
                return run.output.contains("It may be parked")
            }
            try await worker.stop()

            let queue = FleetBroker.jobsQueue("test")
            let back = try await fleet.place.take(1, from: queue)[0]
            #expect(back.properties.expiration == nil, "it would expire in its own queue")
            try await fleet.addWorker([Added.definition])
            try await fleet.publish([
                AMQPMessage(
                    exchange: back.exchange, routingKey: back.routingKey, properties: back.properties, body: back.body)
            ])
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
            let record = try #require(try await fleet.job("k"))
            #expect(record.attemptsMax == 1)
        }
    }

    @Test("When its time is over, a message is dead-lettered, and a job in the ledger is discarded")
    func timeIsOver() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let worker = try await fleet.addWorker(old) { $0.park = .seconds(2) }
            try await fleet.store.remember([Added.definition])
            let began = ContinuousClock.now
            try await fleet.enqueue([job(Added.type, "message")])
            try await fleet.store.pool.script("select gaia.enqueue('test.added.v1', '{}', 'stored')")
            let dead = DeadLetter(try await fleet.dead(1)[0])
            #expect(ContinuousClock.now - began > .milliseconds(1_900) && worker.counters.values.parked > 0)
            #expect(dead.key == "message" && dead.reason == "unknown-type")
            #expect(dead.explanation.hasPrefix("no worker of another release took it within 2 s"))
            let again = try #require(dead.original)
            #expect(again.properties.headers[JobHeader.parkedAt] == nil, "a retry waits again")
            #expect(try await fleet.mailbox.result(of: "stored").errorCode == "unknown-type")
        }
    }

    @Test("The limit is 15 minutes, but does not hold while a live worker has the type", .long)
    func limit() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            try await fleet.store.remember([Added.definition])
            func publish(_ key: String, parkedMinutes: Int64) async throws {
                var message = job(Added.type, key).message()
                message.properties.headers[JobHeader.parkedAt] = .int(WallClock.milliseconds - parkedMinutes * 60_000)
                try await fleet.publish([message])
            }
            try await publish("late", parkedMinutes: 15)
            #expect(try await fleet.dead(1)[0].properties.messageID == "late")
            #expect(worker.counters.values.parked == 0)

            let busy = try await register(fleet, [Added.definition])
            try await publish("wanted", parkedMinutes: 60)
            try await eventually("it to be parked") { worker.counters.values.parked > 0 }
            try await fleet.store.release(busy)
            #expect(try await fleet.dead(1)[0].properties.messageID == "wanted")
        }
    }

    @Test("The limit does not hold for a paused type, nor for a payload that only a live worker's schema allows", .long)
    func withoutLimit() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker([NarrowWork.definition])
            try await fleet.store.remember([Added.definition])
            try await fleet.store.pool.script("insert into gaia.pause (scope, reason) values ('test.added.v1', '')")
            _ = try await register(fleet, [WiderWork.definition])
            var messages = [
                job(Added.type, "paused").message(), job(Work.type, "wider", #"{"text": "a", "number": -1}"#).message(),
            ]
            for index in messages.indices {
                messages[index].properties.headers[JobHeader.parkedAt] = .int(WallClock.milliseconds - 3_600_000)
            }
            try await fleet.publish(messages)
            try await eventually("both to be handled") {
                worker.counters.values.parked + worker.counters.values.rejected >= 2
            }
            #expect(worker.counters.values.rejected == 0)
        }
    }

    @Test("A full job queue does not delay the parked jobs of another subsystem", .long)
    func fullQueue() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            func parked(_ type: JobType, _ key: String) -> AMQPMessage {
                var message = job(type, key).message()
                (message.exchange, message.properties.expiration) = (FleetBroker.parkedExchange, "1")
                return message
            }
            var topology = FleetBroker.topology(subsystems: ["full", "test"])
            let full = try #require(topology.queues.firstIndex { $0.name == FleetBroker.jobsQueue("full") })
            topology.queues[full].arguments["x-max-length"] = .int(1)
            try await fleet.place.withBroker { [topology] in try await $0.declare(topology) }
            // The broker stops returning messages when 32 of them are rejected.
            try await fleet.publish((0..<200).map { parked("full.work.v1", "full-\($0)") })
            try await fleet.publish([parked(Added.type, "k")])
            #expect(try await fleet.place.take(1, from: FleetBroker.jobsQueue("test"))[0].properties.messageID == "k")
        }
    }

    @Test("The header CC does not make more copies of a parked message")
    func copies() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            try await fleet.store.remember([Added.definition])
            var message = job(Added.type, "k").message()
            message.properties.headers["CC"] = .array([.string(Added.type.name), .string("nowhere")])
            try await fleet.publish([message])
            try await eventually("it to be parked") { worker.counters.values.parked > 0 }
            try await worker.stop()
            #expect(
                try await fleet.place.take(1, from: FleetBroker.jobsQueue("test"))[0].properties.headers["CC"] == nil)
        }
    }

    @Test("A payload that only the new release accepts succeeds there")
    func newPayload() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let worker = try await fleet.addWorker(old)
            _ = try await register(fleet, [WiderWork.definition])
            let payload = #"{"text": "a", "number": -1, "flags": null}"#
            try await fleet.enqueue((0..<10).map { job(Work.type, "k\($0)", payload) })
            try await eventually("them to be parked") { worker.counters.values.parked >= 10 }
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
            #expect(worker.counters.values.parked == 0)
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
            #expect(worker.counters.values.parked == 0)

            let other = try await register(fleet, old)
            try await fleet.enqueue(Work(number: -1), key: "parked")
            try await eventually("it to be parked") { worker.counters.values.parked > 0 }
            try await fleet.store.release(other)
            #expect(try await fleet.dead(1)[0].properties.messageID == "parked")
        }
    }
}
