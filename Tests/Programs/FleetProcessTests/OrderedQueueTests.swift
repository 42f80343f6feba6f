import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetChaos
import FleetDispatcher
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import TestSupport
import Testing

@Suite("Jobs with a group, from gaia.ordered to the backlog", .wholeProduct, .timeLimit(.minutes(30)))
struct OrderedQueueTests {
    /// Its key is GROUP-NUMBER.
    private static func job(_ group: String, _ number: Int, replyTo: String? = nil, id: String? = nil) throws -> Job {
        var job = try Job(Work(group, number: number), key: "\(group)-\(number)", replyTo: replyTo, correlationID: id)
        job.group = JobGroup(group)
        return job
    }

    private static func jobs(_ groups: [String], _ numbers: Range<Int>) throws -> [Job] {
        try numbers.flatMap { number in try groups.map { try job($0, number) } }
    }

    private static func numbers(of group: String, _ recorder: Recorder) -> [Int] {
        recorder.runs.filter { $0.work.text == group }.compactMap(\.work.number)
    }

    /// Takes the key of a job in a transaction that stays open.
    private static func begin(with key: String) -> String {
        "begin; select gaia.enqueue('test.work.v1', '{\"text\": \"other\"}', '\(key)')"
    }

    @Test("Groups keep their order with two dispatchers and three workers, also across retries")
    func order() async throws {
        let (recorder, groups) = (Recorder(), (0..<20).map { "g\($0)" })
        let flaky = Work.definition(recorder) { work, context in
            if work.number == 7, context.attempt == 1 { throw JobFailure(.transient, code: "busy", message: "busy") }
            return ""
        }
        try await TestFleet.use(workers: 3, dispatchers: 2, definitions: [flaky]) { fleet in
            try await fleet.store.setMode(.fair, of: "test")
            // More than a dispatcher takes at once.
            try await fleet.enqueue(Self.jobs(groups, 0..<30))
            try await fleet.mailbox.wait(for: "all results") { Set($0.results.map(\.key)).count == 600 }
            for group in groups { #expect(Self.numbers(of: group, recorder) == Array(0...7) + Array(7..<30)) }
            #expect(try await fleet.leftover(in: FleetBroker.orderedQueue) == 0)
        }
    }

    @Test("A key in an open transaction stops only its group, and a killed dispatcher changes no order")
    func killedDispatcher() async throws {
        let recorder = Recorder()
        try await TestFleet.use(workers: 2, definitions: [Work.definition(recorder)]) {
            (fleet: TestFleet) async throws -> Void in
            try await fleet.store.setMode(.fair, of: "test")
            try await ProgramGroup.use(environment: fleet.place.environment) {
                (programs: ProgramGroup) async throws -> Void in
                let first = try await programs.serve("dispatcher", "one")
                try await fleet.store.pool.withConnection { application in
                    try await application.script(Self.begin(with: "held-1"))
                    try await fleet.enqueue(Self.jobs(["held", "a", "b"], 0..<10))
                    for key in ["held-0", "a-9", "b-9"] { _ = try await fleet.mailbox.result(of: key) }
                    _ = try await programs.serve("dispatcher", "two")
                    try await fleet.enqueue(Self.jobs(["held", "a", "b"], 10..<20))
                    try first.signal(SIGKILL)
                    try await fleet.enqueue(Self.jobs(["held", "a", "b"], 20..<30))
                    for key in ["a-29", "b-29"] { _ = try await fleet.mailbox.result(of: key) }
                    #expect(Self.numbers(of: "held", recorder) == [0])
                    try await application.script("rollback")
                }
                _ = try await fleet.mailbox.result(of: "held-29")
            }
            for group in ["held", "a", "b"] { #expect(Self.numbers(of: group, recorder) == Array(0..<30)) }
        }
    }

    @Test("The job of a killed worker runs again before the rest of its group")
    func killedWorker() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { (fleet: TestFleet) async throws -> Void in
            try await fleet.store.setMode(.fair, of: "test")
            try await fleet.enqueue(Self.jobs(["g"], 0..<3))
            try await eventually("the jobs to be staged") { try await fleet.job("g-2")?.state == "queued" }
            // It takes the first job, and never takes its liveness lock.
            let owner = try await fleet.store.register(
                WorkerRegistration(name: "dead", host: "here", processID: 1, subsystems: ["test"], slots: 1),
                lease: .seconds(3_600), hasLock: false)
            let pick = Pick(subsystem: "test", types: nil, owner: owner, id: "r", wanted: 1)
            #expect(try await fleet.store.pick(pick).jobs.map(\.job.key) == ["g-0"])
            // The grace period begins only now.
            try await fleet.store.pool.script("update gaia.worker set has_lock = true where name = 'dead'")
            let recorder = Recorder()
            try await fleet.addWorker([Work.definition(recorder)])
            _ = try await fleet.mailbox.result(of: "g-2")
            #expect(Self.numbers(of: "g", recorder) == [0, 1, 2])
        }
    }

    @Test("A job whose key stays in an open transaction is dead-lettered when its group would stop all others", .long)
    func fullWindow() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            try await fleet.store.setMode(.fair, of: "test")
            try await fleet.store.pool.withConnection { application in
                try await application.script(Self.begin(with: "held-0"))
                try await fleet.enqueue(Self.jobs(["held"], 0..<500) + [Self.job("other", 0)])
                #expect(try await fleet.mailbox.result(of: "other-0").outcome == "succeeded")
                let letter = DeadLetter(try await fleet.dead(1)[0])
                #expect(letter.key == "held-0" && letter.explanation.contains("open transaction"))
                try await application.script("rollback")
            }
        }
    }

    @Test("A repeat gets the result, whether its job waits or has ended, and keeps no second place")
    func repeats() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        let slow = Work.definition(recorder) { _, _ in
            try await gate.pass()
            return ""
        }
        try await TestFleet.use(dispatchers: 1, definitions: [slow]) { fleet in
            try await fleet.store.setMode(.fair, of: "test")
            try await fleet.enqueue(Self.jobs(["g"], 0..<3) + [Self.job("g", 1, replyTo: "reply", id: "early")])
            try await eventually("the repeat to wait") {
                try await !fleet.store.waiters(of: [Ledger.identity("g-1")]).isEmpty
            }
            gate.open()
            #expect(try await fleet.mailbox.reply("early").outcome == "succeeded")
            _ = try await fleet.mailbox.result(of: "g-2")
            try await fleet.store.setMode(.fifo, of: "test")
            try await fleet.enqueue([Self.job("g", 1, replyTo: "reply", id: "late")])
            #expect(try await fleet.mailbox.reply("late").outcome == "succeeded")
            #expect(Self.numbers(of: "g", recorder) == [0, 1, 2])
        }
    }

    @Test("Messages that cannot run are dead-lettered with a reason, and their group goes on")
    func refusals() async throws {
        let work = Work.definition(Recorder())
        try await TestFleet.use(dispatchers: 0, definitions: [work]) { fleet in
            // The schema of Work allows any object, so the dispatcher needs its code to check a payload.
            _ = try await fleet.addDispatcher { $0.jobCheck.add([work]) }
            try await fleet.enqueue([Self.job("g", 0, replyTo: "reply")])
            #expect(try await fleet.mailbox.reply("g-0").outcome == "rejected")
            #expect(DeadLetter(try await fleet.dead(1)[0]).explanation.contains("--mode fair"))

            try await fleet.store.setMode(.fair, of: "test")
            func job(_ key: String, _ type: JobType, _ payload: String) -> Job {
                Job(type: type, key: key, payload: Array(payload.utf8), group: JobGroup("g"))
            }
            try await fleet.enqueue([
                Self.job("g", 1), job("g-1", Work.type, #"{"text":"other"}"#), job("json", Work.type, "{"),
                job("schema", Work.type, #"{"text":1}"#), job("type", "nobody.work.v1", "{}"), Self.job("g", 2),
            ])
            #expect(try await fleet.mailbox.result(of: "g-2").outcome == "succeeded")
            #expect(
                try await fleet.dead(4).map { DeadLetter($0) }.map { "\($0.key ?? "") \($0.reason)" } == [
                    "g-1 conflict", "json invalid-json", "schema invalid-parameters", "type unknown-type",
                ])
        }
    }

    @Test("Without the broker, the leader stages jobs into the backlog and removes cancelled ones", .long)
    func withoutBroker() async throws {
        try await TestFleet.use(workers: 0) { (fleet: TestFleet) async throws -> Void in
            let port = try #require(URLComponents(string: fleet.place.amqpURL)?.port)
            let link = try await FaultyLink.start(to: port)
            let url = fleet.place.amqpURL.replacing(":\(port)/", with: ":\(link.port)/")
            try await fleet.store.remember(subsystems: ["plain"])
            try await fleet.store.setMode(.fair, of: "test")
            try await ProgramGroup.use(environment: fleet.place.environment) {
                (programs: ProgramGroup) async throws -> Void in
                _ = try await programs.serve("dispatcher", "one", ["GAIA_AMQP_URL": url])
                link.setDown(true)
                // The jobs for the broker are older, and more than a batch.
                try await fleet.store.pool.script(
                    """
                    begin;
                    select gaia.enqueue('plain.do.v1', '{}', 'p' || n), gaia.cancel('plain', 'p' || n) from generate_series(1, 600) n;
                    select gaia.enqueue('plain.do.v1', '{}', 'q' || n) from generate_series(1, 600) n;
                    commit;
                    select gaia.enqueue('test.work.v1', '{}', k, group_name => 'g') from unnest(array['b', 'a']) k
                    """)
                let ready = PostgresStatement(
                    name: "test-ready", sql: "select key from gaia.backlog where state = 'ready'")
                func awaitReady(_ key: String) async throws {
                    try await eventually("\(key) to be ready") {
                        try await fleet.store.pool.execute(ready).map { try $0.get(0, as: String.self) } == [key]
                    }
                }
                try await awaitReady("b")
                _ = try await fleet.store.cancel(Ledger.identity("b"), reason: "no")
                try await awaitReady("a")
            }
            try await link.close()
        }
    }
}
