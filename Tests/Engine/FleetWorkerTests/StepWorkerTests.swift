import FleetBroker
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing

@Suite("Steps and waits, with Swift workers", .timeLimit(.minutes(30)))
struct StepWorkerTests {
    private struct Order: JobParameters {
        typealias Output = String
        static let type: JobType = "test.order.v1"
        static let approved = JobSignal<Approval>("approved")
        var price = 5
    }

    private struct Approval: Codable { var by: String }

    private struct Ship: JobParameters {
        typealias Output = String
        static let type: JobType = "test.ship.v1"
        var text: String

        init(_ order: Order, _ payment: Int, _ approval: Approval) { text = "\(order.price) \(payment) \(approval.by)" }
    }

    private struct Bank {
        let charges = ObservedValue(0)

        func charge(_ order: Order) async throws -> Int {
            charges.update { $0 += 1 }
            return order.price * 100
        }
    }

    private static let ship = JobDefinition(Ship.self) { (ship: Ship, _: JobContext) -> String in
        if ship.text.hasPrefix("0") { throw JobFailure(.permanent, code: "ship.empty", message: "nothing to ship") }
        return ship.text
    }

    private static func awaitWait(_ step: String, of key: String, in fleet: TestFleet) async throws {
        let statement = PostgresStatement(
            name: "test-awaited-step",
            sql: """
                select count(*) from gaia.job j join gaia.step s using (subsystem, key)
                where key = $1 and s.name = $2 and j.state = 'scheduled' and s.awaited_by = j.token
                """)
        try await eventually("\(key) to wait in \(step)") {
            try await fleet.store.pool.execute(statement, [.text(key), .text(step)]).first?.get(0, as: Int64.self) == 1
        }
    }

    @Test("A step and a call can return what a job can, and a step with more is done without its result")
    func largeResults() async throws {
        let ship = JobDefinition(Ship.self) { (_: Ship, _: JobContext) -> String in
            String(repeating: "x", count: 1_999_998)
        }
        let order = JobDefinition(Returning<Order, Bool>.self) { (job, context) async throws -> Bool in
            let order = job.base
            let text: String = try await context.step("ask", isRepeatable: context.key != "once") { () -> String in
                String(repeating: "x", count: order.price)
            }
            let label: String = try await context.call("ship", Ship(order, 1, Approval(by: "ada")))
            return text.utf8.count == label.utf8.count
        }
        try await TestFleet.use(
            dispatchers: 1, definitions: [order, ship], configure: { $0.outputBytesMax = 2_000_000 }
        ) { fleet in
            try await fleet.enqueue([Job(Order(price: 1_999_998), key: "fits")])
            let fitting = try await fleet.mailbox.result(of: "fits")
            #expect(fitting.outcome == "succeeded")
            for key in ["large", "once"] {
                try await fleet.enqueue([Job(Order(price: 1_999_999), key: key, replyTo: fleet.mailbox.replyQueue)])
                let reply = try await fleet.mailbox.reply(key)
                #expect(reply.outcome == "discarded" && reply.errorCode == "step.unstorable")
                #expect(reply.document["data"]?["error"]?["message"]?.string?.contains("limits.output_bytes") == true)
            }
        }
    }

    @Test("The example of docs/how-to/steps.md charges once, and uses one attempt", arguments: [false, true])
    func example(isFair: Bool) async throws {
        let bank = Bank()
        let order = JobDefinition(Order.self) { order, context in
            let payment = try await context.step("charge", isRepeatable: false) { try await bank.charge(order) }
            let approval = try await context.signal(Order.approved, within: .days(3))
            try await context.sleep("cool-off", for: .hours(24))
            return try await context.call("ship", Ship(order, payment, approval))
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order, Self.ship]) { fleet in
            if isFair { try await fleet.store.setMode(.fair, of: "test") }
            let job = try Job(Order(), key: "k", replyTo: fleet.mailbox.replyQueue)
            try await fleet.enqueue([job])
            try await Self.awaitWait("approved", of: "k", in: fleet)
            try await fleet.enqueue([Job(Order(), key: "k", replyTo: fleet.mailbox.replyQueue, correlationID: "again")])
            try await fleet.store.pool.script(#"select gaia.signal('test/k', 'approved', '{"by": "ada"}')"#)
            try await Self.awaitWait("cool-off", of: "k", in: fleet)
            try await fleet.store.pool.script(
                "select fixture.expire('step wait', '{cool-off}'); select gaia.wake_later('test', 'k')")
            for id in ["k", "again"] {
                let reply = try await fleet.mailbox.reply(id)
                #expect((reply.outcome, reply.attempt, reply.output?.string) == ("succeeded", 1, "5 500 ada"))
            }
            try await fleet.mailbox.wait(for: "an event for each wait") { contents in
                contents.events.count { $0.type == "gaia.job.suspended" } >= 2
            }
            #expect(bank.charges.value == 1)
            #expect(try await fleet.job("k")?.errors == "[]")
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test(
        "One slot is enough for concurrent calls, and a caller can catch the failure of one", .long,
        arguments: [false, true])
    func calls(isFair: Bool) async throws {
        let caller = Work.definition(Recorder()) { _, context in
            let answers: [String] = try await context.all("ships", Array(0..<20)) {
                (price: Int) async throws -> String in
                do {
                    return try await context.call("ship-\(price)", Ship(Order(price: price), 0, Approval(by: "a")))
                } catch StepError.callFailed(_, .discarded, let code, _) { return code }
            }
            return "\(Set(answers).count) \(answers.max() ?? "")"
        }
        try await TestFleet.use(dispatchers: 1, definitions: [caller, Self.ship], configure: { $0.slotsDefault = 1 }) {
            fleet in
            if isFair { try await fleet.store.setMode(.fair, of: "test") }
            try await fleet.enqueue(Work(), key: "k")
            let reply = try await fleet.mailbox.reply("k")
            #expect((reply.attempt, reply.output?["text"]?.string) == (1, "20 ship.empty"))
        }
    }

    @Test("A job that waits keeps its group waiting, and a signal during a pause takes effect after it", .long)
    func groupAndPause() async throws {
        let recorder = Recorder()
        let waiting = Work.definition(recorder) { work, context in
            work.text == "wait" ? try await context.signal(JobSignal<String>("go")) : ""
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.store.setMode(.fair, of: "test")
            let first = try await fleet.addWorker([waiting])
            var jobs = try [Job(Work("wait"), key: "a"), Job(Work(), key: "b")]
            for index in jobs.indices { jobs[index].group = JobGroup("g") }
            try await fleet.enqueue(jobs)
            try await Self.awaitWait("go", of: "a", in: fleet)
            try await first.stop()
            #expect((first.counters[.suspended], first.counters[.retried]) == (1, 0))

            _ = try await fleet.store.pause("test", reason: "")
            try await fleet.addWorker([waiting])
            try await fleet.store.pool.script(#"select gaia.signal('test/a', 'go', '"x"')"#)
            try await eventually("the job to be in the backlog") { try await fleet.job("a")?.state == "queued" }
            #expect(recorder.runs.count == 1)
            _ = try await fleet.store.resume("test")
            _ = try await fleet.mailbox.result(of: "b")
            #expect(recorder.runs.map(\.context.key) == ["a", "a", "b"])
        }
    }

    @Test("A timeout inside an at-most-once step makes the job indeterminate")
    func timeout() async throws {
        let never = Gate()
        let stuck = Work.definition(Recorder(), timeout: .seconds(5)) { _, context in
            try await context.step("charge", isRepeatable: false) { try await never.pass() }
            return ""
        }
        try await TestFleet.use(dispatchers: 1, definitions: [stuck]) { fleet in
            defer { never.open() }
            try await fleet.enqueue(Work(), key: "k")
            let reply = try await fleet.mailbox.reply("k")
            #expect((reply.outcome, reply.errorCode) == ("indeterminate", "step.indeterminate"))
        }
    }

    @Test(
        "The ledger decides whether an at-most-once step has a result, also if the worker has not heard of it",
        arguments: [("record", #""paid""#, 1), ("forget", "1", 2)])
    func unheardWrite(verb: String, value: String, charges: Int) async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let (bank, pool) = (Bank(), fleet.store.pool)
            let charging = Work.definition(Recorder()) { _, context in
                try await context.step("charge", isRepeatable: false) {
                    _ = try await bank.charge(Order())
                    if bank.charges.value > 1 { return "paid" }
                    // Simulates a write that commits after the worker has timed out.
                    try await pool.script(
                        #"select gaia.write_step('test', 'k', \#(context.token), '\#(verb)', 'charge', '\#(value)', 0, false)"#
                    )
                    throw ClaimLost("the database does not answer")
                }
            }
            try await fleet.addWorker([charging])
            try await fleet.enqueue(Work(), key: "k")
            let reply = try await fleet.mailbox.reply("k")
            #expect((reply.outcome, reply.attempt, bank.charges.value) == ("succeeded", 1, charges))
        }
    }

    @Test("A result is recorded although the job's row was locked for longer than a statement waits", .long)
    func lockedRow() async throws {
        let (recorder, isLocked, bank) = (Recorder(), Gate(), Bank())
        let charging = Work.definition(recorder) { _, context in
            try await context.step("charge") {
                try await isLocked.pass()
                return "\(try await bank.charge(Order()))"
            }
        }
        try await TestFleet.use(definitions: [charging]) { fleet in
            try await fleet.enqueue(Work(), key: "k")
            try await recorder.awaitRun(of: "k")
            try await fleet.store.pool.withTransaction { application in
                try await application.script("select from gaia.job for update")
                isLocked.open()
                let waits = PostgresStatement(
                    name: "test-step-waits",
                    sql: """
                        select query_start::text from pg_stat_activity
                        where datname = current_database() and wait_event_type = 'Lock' and query like '%write_step%'
                        """)
                var tries: Set<String> = []
                try await eventually("a second try") {
                    for row in try await fleet.store.pool.execute(waits) { tries.insert(try row.get(0)) }
                    return tries.count >= 2
                }
            }
            #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
            #expect((bank.charges.value, recorder.runs.count) == (1, 1))
        }
    }

    @Test(
        "After a worker is killed, a release with other steps runs only those that have no result",
        arguments: [
            ("between", "succeeded", ["added", "c"]), ("inside", "succeeded", ["added", "b", "c"]),
            ("once", "indeterminate", []),
        ] as [(String, String, [String])])
    func killed(moment: String, state: String, later: [String]) async throws {
        func effects(_ process: ChildProcess) -> [String] {
            process.capturedOutput.split(separator: "\n").filter { $0.hasPrefix("effect ") }.map {
                "\($0.dropFirst(7))"
            }
        }
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.addDispatcher(subsystems: ["roll"])
            let path = try Program.path("rolling-service")
            let old = try Program.start(path, ["old-steps"], environment: fleet.place.environment)
            defer { try? old.signal(SIGKILL) }
            #expect(try await old.awaitOutput(containing: " serves ", within: testTimeout))
            try await fleet.enqueue([
                Job(type: "roll.pipeline.v1", key: "k", payload: Array(#"{"dies": "\#(moment)"}"#.utf8))
            ])
            #expect(await old.exitStatus(within: testTimeout) == .signalled(SIGKILL))

            let new = try Program.start(path, ["new-steps"], environment: fleet.place.environment)
            defer { try? new.signal(SIGKILL) }
            #expect(try await new.awaitOutput(containing: " serves ", within: testTimeout))
            let result = try await fleet.mailbox.result(of: "k")
            #expect(try await new.stop(grace: testTimeout) == .exited(0))
            #expect(result.outcome == state)
            #expect(effects(old) == ["a", "removed", "b"] && effects(new) == later)
        }
    }
}
