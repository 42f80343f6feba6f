import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import Glibc
import PostgresClient
import TestSupport
import Testing

/// ``Work`` in an earlier release, whose schema says that the number is below 10.
private struct SmallWork: JobParameters {
    static let type = Work.type
    static let schema = JSONSchema.object(["number": .integer(max: 9)], additional: true)
    static let definition = JobDefinition(SmallWork.self) { (_: SmallWork, _: JobContext) async throws -> Void in }

    var number: Int8
}

extension TestFleet {
    fileprivate func count(_ rows: String) async throws -> Int64 {
        let statement = PostgresStatement(name: "test-\(rows.hashValue)", sql: "select count(*) from \(rows)")
        return try await store.pool.execute(statement).single().get(0)
    }

    fileprivate func awaitBacklog(_ count: Int64, where condition: String = "true") async throws {
        try await eventually("\(count) rows in the backlog where \(condition)") {
            try await self.count("gaia.backlog where \(condition)") == count
        }
    }

    fileprivate func awaitResults(_ count: Int) async throws {
        try await mailbox.wait(for: "\(count) results") { Set($0.results.compactMap(\.key)).count >= count }
    }
}

@Suite("Swift workers in the mode fair", .wholeProduct, .timeLimit(.minutes(30)))
struct FairModeTests {
    private let recorder = Recorder()
    private let gate = Gate()

    private var keys: [String] { recorder.runs.map(\.context.key) }

    /// The text of a job says what its handler does.
    private var definitions: [JobDefinition] {
        let definition = Work.definition(recorder) { [gate, recorder] work, context in
            switch work.text {
            case "wait": try await gate.pass()
            case "retry" where context.attempt == 1: throw JobFailure(.transient, code: "busy", message: "")
            case "fail" where recorder.runs(of: context.key).count == 1:
                throw JobFailure(.permanent, code: "broken", message: "")
            default: break
            }
            return context.key
        }
        return [definition]
    }

    private func job(
        _ key: String, _ text: String = "", subject: String? = nil, priority: Int = 0, group: JobGroup? = nil
    ) throws -> Job {
        var job = try Job(Work(text), key: key, replyTo: "reply", subject: subject)
        (job.priority, job.group) = (priority, group)
        return job
    }

    private func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: "test", key: key) }

    private func withFleet(workers: Int = 1, slots: Int = 1, _ body: (TestFleet) async throws -> Void) async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            _ = try await fleet.store.setMode(.fair, of: "test")
            for _ in 0..<workers { try await fleet.addWorker(definitions) { $0.slotsDefault = slots } }
            try await body(fleet)
        }
    }

    /// Takes the only slot until the gate opens, and returns when the jobs are in the backlog.
    private func enqueueBehindGate(_ jobs: [Job], in fleet: TestFleet) async throws {
        try await fleet.enqueue([job("gate", "wait")])
        try await recorder.awaitRun(of: "gate")
        try await fleet.enqueue(jobs)
        try await fleet.awaitBacklog(Int64(jobs.count + 1))
    }

    @Test("Jobs start by priority, and in their order of arrival within a priority")
    func priorities() async throws {
        try await withFleet { fleet in
            let priorities = [0, -100, 100, 5, 0, 5]
            try await enqueueBehindGate(priorities.enumerated().map { try job("\($0)", priority: $1) }, in: fleet)
            gate.open()
            try await fleet.awaitResults(7)
            #expect(keys == ["gate", "2", "3", "5", "0", "4", "1"])
            try await fleet.awaitBacklog(0)
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test("A flood leaves the broker while all slots are busy, and a job of another subject overtakes it", .long)
    func flood() async throws {
        try await withFleet { fleet in
            let flood = try (0..<2_000).map { try job("a\($0)", subject: "a") }
            try await enqueueBehindGate(flood + [job("b", subject: "b")], in: fleet)
            gate.open()
            try await fleet.mailbox.reply("b")
            #expect(try #require(keys.firstIndex(of: "b")) < 10)
        }
    }

    @Test("A repeat of a waiting job keeps its place, and both callers get the result")
    func repeats() async throws {
        try await withFleet { fleet in
            try await enqueueBehindGate([job("1"), job("2")], in: fleet)
            try await fleet.enqueue(Work(), key: "1", correlationID: "again")
            try await eventually("the repeat to wait") { try await fleet.count("gaia.waiter") == 1 }
            gate.open()
            for id in ["1", "again", "2"] { try await fleet.mailbox.reply(id) }
            try await fleet.enqueue(Work(), key: "1", correlationID: "late")
            #expect(try await fleet.mailbox.reply("late").outcome == "succeeded")
            #expect(keys == ["gate", "1", "2"])
        }
    }

    @Test("A job with a priority is refused in the mode fifo, with the command that switches")
    func refused() async throws {
        try await TestFleet.use(definitions: definitions) { fleet in
            try await fleet.enqueue([job("k", priority: 1)])
            let letter = DeadLetter(try #require(try await fleet.dead(1).first))
            #expect(letter.explanation.contains("gaia subsystem set test --mode fair"))
            #expect(letter.explanation.contains("property 'priority'; for none, set it to 0"))
            #expect(try await fleet.job("k") == nil)
        }
    }

    @Test("Groups keep their order across retries and a deploy, and their tokens rise")
    func groups() async throws {
        try await withFleet(workers: 2, slots: 4) { fleet in
            let names = ["x", "y", "z"]
            let texts = (0..<20).map { $0 == 10 ? "wait" : $0.isMultiple(of: 3) ? "retry" : "" }
            try await fleet.enqueue(
                texts.enumerated().flatMap { number, text in
                    try names.map { try job("\($0)\(number)", text, group: JobGroup($0)) }
                })
            for name in names { try await recorder.awaitRun(of: "\(name)10") }
            try await fleet.addWorker(definitions)
            async let stopped: Void = fleet.stopFirstWorker()
            gate.open()
            try await stopped
            try await fleet.awaitResults(60)
            for name in names {
                let runs = recorder.runs.map(\.context).filter { $0.key.hasPrefix(name) }
                let numbers = runs.compactMap { Int($0.key.dropFirst()) }
                #expect(numbers == numbers.sorted() && Set(numbers).count == 20)
                #expect(zip(runs, runs.dropFirst()).allSatisfy { $0.token < $1.token })
            }
        }
    }

    @Test("A failed job blocks its group until it is retried, and no other group")
    func failures() async throws {
        try await withFleet { fleet in
            let (blocks, skips) = (JobGroup("b"), JobGroup("s", onFailure: .skip))
            try await fleet.enqueue([
                job("b1", "fail", group: blocks), job("b2", group: blocks), job("s1", "fail", group: skips),
                job("s2", group: skips),
            ])
            try await fleet.mailbox.reply("s2")
            try await fleet.awaitBacklog(1, where: "state = 'blocked'")
            #expect(!keys.contains("b2"))
            _ = try await fleet.store.retry(identity("b1"))
            try await fleet.mailbox.reply("b2")
            #expect(keys.filter { $0.hasPrefix("b") } == ["b1", "b1", "b2"])
        }
    }

    @Test("Of debounced jobs only the latest runs, and all callers get its result")
    func debounce() async throws {
        try await withFleet { fleet in
            let group = JobGroup("g", debounce: .init(quietTime: .milliseconds(50), delayMax: .seconds(60)))
            try await enqueueBehindGate(["1", "2", "3"].map { try job($0, group: group) }, in: fleet)
            try await fleet.awaitBacklog(2, where: "state = 'replaced'")
            gate.open()
            for key in ["1", "2", "3"] { #expect(try await fleet.mailbox.reply(key).output?["text"]?.string == "3") }
            #expect(keys == ["gate", "3"])
        }
    }

    @Test("Switching the mode under load loses no job and runs none twice", .long)
    func switching() async throws {
        try await withFleet(workers: 2, slots: 5) { fleet in
            for round in 0..<6 {
                try await fleet.enqueue((0..<200).map { try job("\(round)-\($0)") })
                _ = try await fleet.store.setMode(round.isMultiple(of: 2) ? .fifo : .fair, of: "test")
                try await fleet.awaitResults(round * 200 + 20)
            }
            _ = try await fleet.store.setMode(.fifo, of: "test")
            try await fleet.awaitResults(1_200)
            #expect(keys.count == 1_200)
            try await fleet.awaitBacklog(0)
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test("Paused jobs wait in the backlog, where they can be cancelled", .long, arguments: ["test", Work.type.name])
    func pause(_ scope: String) async throws {
        try await withFleet { fleet in
            _ = try await fleet.store.pause(scope, reason: "")
            try await fleet.enqueue([job("1"), job("2"), job("3", priority: 1)])
            try await fleet.awaitBacklog(3)
            _ = try await fleet.store.cancel(identity("1"), reason: "")
            #expect(try await fleet.mailbox.reply("1").outcome == "cancelled")
            #expect(keys.isEmpty)
            _ = try await fleet.store.resume(scope)
            try await fleet.mailbox.reply("2")
            #expect(keys == ["3", "2"])
            try await fleet.awaitBacklog(0)
        }
    }

    @Test("A group goes on after its running job is cancelled, or has passed its deadline", .long)
    func interrupted() async throws {
        try await withFleet { fleet in
            let group = JobGroup("g", onFailure: .skip)
            var late = try job("late", "wait", group: group)
            late.deadline = .milliseconds(200)
            try await fleet.enqueue([job("cancelled", "wait", group: group), late, job("last", group: group)])
            try await recorder.awaitRun(of: "cancelled")
            _ = try await fleet.store.cancel(identity("cancelled"), reason: "")
            for (key, state) in [("cancelled", "cancelled"), ("late", "discarded"), ("last", "succeeded")] {
                #expect(try await fleet.mailbox.reply(key).outcome == state)
            }
        }
    }

    @Test("A picked job that only another release can parse waits for it; one that none can parse is discarded", .long)
    func releases() async throws {
        try await withFleet(workers: 0) { fleet in
            // A remote worker needs no liveness lock, so the leader does not end its epoch.
            let registration = WorkerRegistration(
                name: "busy", host: "h", processID: 1, subsystems: ["test"], slots: 1, mode: .remote, release: "2",
                definitions: definitions)
            let owner = try await fleet.store.register(registration, lease: .seconds(3_600))
            let requests = [("large", #"{"number":1000,"text":""}"#), ("invalid", "[]")].map {
                key, payload in
                ClaimRequest(
                    job: Job(type: Work.type, key: key, payload: [], replyTo: "reply"), payload: payload, attemptsMax: 1
                )
            }
            _ = try await fleet.store.store(requests, by: owner)
            let old = try await fleet.addWorker([SmallWork.definition])
            #expect(try await fleet.mailbox.reply("invalid").errorCode == "invalid-parameters")
            try await eventually("the job to be parked") { old.counters[.parked] > 0 }
            try await fleet.addWorker(definitions)
            let reply = try await fleet.mailbox.reply("large")
            #expect((reply.outcome, reply.attempt) == ("succeeded", 1))
            #expect(try await fleet.leftover(in: FleetBroker.deadQueue) == 0)
        }
    }

    @Test(
        "If a worker is killed at any step of a picked job, its group keeps its order and each job has one effect",
        .serialized, arguments: ["claiming:2", "running:2", "completed:2", "published:api/2/succeeded"])
    func crash(_ fault: String) async throws {
        try await HTTPTarget.use(answer: { _ in 200 }) { target in
            try await TestFleet.use(workers: 0) { fleet in
                _ = try await fleet.store.setMode(.fair, of: "api")
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    _ = try await programs.serve("dispatcher", "dispatcher")
                    let first = try await programs.serve("worker", "first", ["GAIA_FAULT_POINT": fault])
                    let keys = ["1", "2", "3"]
                    try await fleet.enqueue(
                        keys.map {
                            Job(
                                type: "api.request.v1", key: $0, payload: target.payload, replyTo: "reply",
                                group: JobGroup("g"))
                        })
                    #expect(await first.exitStatus(within: testTimeout) == .signalled(SIGKILL))
                    _ = try await programs.serve("worker", "second")
                    for key in keys { #expect(try await fleet.mailbox.reply(key).outcome == "succeeded") }
                    #expect(target.requests.map(\.idempotencyKey) == keys)
                    try await fleet.awaitBacklog(0)
                }
            }
        }
    }
}
