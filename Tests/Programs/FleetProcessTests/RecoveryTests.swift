import FeatureTestKit
import FleetBroker
import FleetChaos
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import TestSupport
import Testing

extension TestFleet {
    /// Enqueues jobs by SQL with the keys PREFIX-1, PREFIX-2, …
    fileprivate func enqueueBySQL(_ prefix: String, _ count: Int, delay: String = "0") async throws {
        // The pool's connections may be from before a failover.
        try await place.withPool { pool in
            try await pool.script(
                """
                select gaia.enqueue('test.work.v1', '{"text": "\(prefix)"}', '\(prefix)-' || n, '\(delay)')
                from generate_series(1, \(count)) n
                """)
        }
    }

    fileprivate func awaitJobs(_ wanted: [JobState: Int]) async throws {
        try await eventually("the ledger to have \(wanted)") {
            try await self.place.withStore { try await $0.counts(subsystem: "test") }.mapValues(\.jobs) == wanted
        }
    }

    fileprivate func gaia(_ arguments: String...) async throws -> (status: ChildProcess.ExitStatus, output: String) {
        try await Program.run(try Program.gaia, arguments, environment: place.environment)
    }
}

/// Messages that are lost, and messages that are only slow.
@Suite("Comparing the ledger with the broker", .wholeProduct, .timeLimit(.minutes(30)))
struct ComparisonTests {
    @Test("Lost jobs are found in a queue that is never empty, and no other job is published again", .long)
    func busyQueue() async throws {
        let (recorder, turns) = (Recorder(), ObservedValue(0))
        // One job at a time, and only when the test has published another.
        let slow = Work.definition(recorder, timeout: .seconds(3_600)) { _, _ in
            let mine = recorder.runs.count
            try await turns.wait(for: "its turn", within: testTimeout) { $0 >= mine }
            return ""
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { (fleet: TestFleet) async throws -> Void in
            try await fleet.enqueueBySQL("lost", 10)
            try await fleet.awaitJobs([.queued: 10])
            _ = try await fleet.store.pause("test", reason: "")
            // Without a dispatcher, so that nobody sees the empty queue.
            try await fleet.stopMembers()
            try await fleet.place.withBroker { try await $0.purge("gaia.jobs.test") }
            try await fleet.enqueue((1...80).map { try Job(Work(), key: "plain-\($0)") })
            try await fleet.addDispatcher()
            try await fleet.enqueueBySQL("backlog", 80)
            try await fleet.awaitJobs([.queued: 90])
            _ = try await fleet.store.resume("test")
            let worker = try await fleet.addWorker([slow]) { $0.slotsDefault = 1 }
            try await eventually("the lost jobs to be found") {
                let turn = turns.value + 1
                try await fleet.enqueue(Work(), key: "more-\(turn)")
                turns.update { $0 = turn }
                try await recorder.wait(for: "the next job") { $0.count > turn }
                return try await fleet.store.overview().lostMessages > 0
            }
            let more = turns.value
            turns.update { $0 = .max }
            try await fleet.awaitJobs([.succeeded: 170 + more])
            #expect(try await fleet.store.overview().lostMessages == 10)
            #expect(worker.counters[.repeated] + worker.counters[.parked] == 0)
            #expect(try await fleet.gaia("status").output.contains("10 jobs without a message"))
        }
    }

    @Test("Jobs that a busy worker holds are not lost, although their queue is empty", .long)
    func prefetched() async throws {
        let gate = Gate()
        let waiting = Work.definition(Recorder(), timeout: .seconds(3_600)) { _, _ in
            try await gate.pass(within: testTimeout * 3)
            return ""
        }
        try await TestFleet.use(dispatchers: 1, definitions: [waiting], configure: { $0.slotsDefault = 1 }) {
            (fleet: TestFleet) async throws -> Void in
            try await fleet.enqueueBySQL("k", 20)
            try await fleet.awaitJobs([.queued: 19, .running: 1])
            // A message that is still on its way to the worker would count as lost.
            try await eventually("the worker to hold the others") { () async throws -> Bool in
                try await fleet.store.askForReports()
                let waiting = try await fleet.store.workers().first?.load.first?.waiting ?? 0
                return waiting >= 19
            }
            let checked = PostgresStatement(
                name: "test-checked",
                sql: "select from gaia.queue where checked_until > (select max(created_at) from gaia.job)")
            try await eventually("the leader to check the queue") { () async throws -> Bool in
                try await !fleet.store.pool.execute(checked).isEmpty
            }
            var findings: [String: QueueFindings] = [:]
            _ = try await fleet.store.compare(pages: 0..<10_000, wait: .zero, into: &findings)
            #expect(findings.values.allSatisfy { $0.lost == 0 })
            gate.open()
            try await fleet.awaitJobs([.succeeded: 20])
            #expect(try await fleet.store.overview().lostMessages == 0)
        }
    }

    @Test("Without a leader, explain says that lost jobs are not replaced, and the next leader replaces them", .long)
    func withoutLeader() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { (fleet: TestFleet) async throws -> Void in
            try await fleet.enqueueBySQL("k", 3)
            try await fleet.awaitJobs([.queued: 3])
            try await fleet.stopMembers()
            try await fleet.place.withBroker { try await $0.purge("gaia.jobs.test") }
            try await fleet.addWorker([Work.definition(Recorder())])
            try await eventually("the worker to consume") {
                try await fleet.place.withBroker { try await $0.queueStatus("gaia.jobs.test") }?.consumers == 1
            }
            let run = try await fleet.gaia("job", "explain", "k-1")
            #expect(run.output.contains("a lost message is not replaced"), "\(run)")
            try await fleet.addDispatcher()
            try await fleet.awaitJobs([.succeeded: 3])
        }
    }

    @Test("A leader that loses the broker is deposed only if a follower has one")
    func leaderWithoutBroker() async throws {
        try await TestFleet.use(definitions: [Work.definition(Recorder())]) { (fleet: TestFleet) async throws -> Void in
            let port = try #require(URLComponents(string: fleet.place.amqpURL)?.port)
            let links = [try await FaultyLink.start(to: port), try await FaultyLink.start(to: port)]
            try await ProgramGroup.use(environment: fleet.place.environment) {
                (programs: ProgramGroup) async throws -> Void in
                var processes: [ChildProcess] = []
                for (name, link) in zip(["one", "two"], links) {
                    let url = fleet.place.amqpURL.replacing(":\(port)/", with: ":\(link.port)/")
                    let settings = AdminClient.listening.merging(["GAIA_AMQP_URL": url]) { $1 }
                    processes.append(try await programs.serve("dispatcher", name, settings))
                    try await eventually("a leader") { try await fleet.store.leader()?.leads == true }
                }
                links[1].setDown(true)
                let follower = try await AdminClient(of: processes[1])
                try await eventually("the follower to notice") { () async throws -> Bool in
                    let lines = try await follower.get("/metrics").text.split(separator: "\n")
                    let line = lines.first { $0.hasPrefix("gaia_broker_link_up") && $0.contains(#"role="publish""#) }
                    return line?.split(separator: " ").last.flatMap { Double($0) } == 0
                }
                // On a busy machine the lead can have changed before.
                try await eventually("the first to lead") { try await fleet.store.leader()?.name == "one" }
                let before = processes.map { $0.capturedOutput.ranges(of: "has lost the broker").count }
                links[0].setDown(true)
                try await fleet.enqueueBySQL("k", 5)
                let renewed = PostgresStatement(
                    name: "test-renewed",
                    sql:
                        "select from gaia.leader where renewed_at > (select max(created_at) from gaia.job) + interval '4 seconds'"
                )
                try await eventually("the leader to outlast its grace period") {
                    try await !fleet.store.pool.execute(renewed).isEmpty
                }
                let after = processes.map { $0.capturedOutput.ranges(of: "has lost the broker").count }
                #expect(after == before)
                links[1].setDown(false)
                try await fleet.awaitJobs([.succeeded: 5])
                try await eventually("the other to lead") { try await fleet.store.leader()?.name == "two" }
            }
            for link in links { try await link.close() }
        }
    }
}

/// A private broker and database that lose what they have confirmed.
@Suite("Restores, failovers and lost disks", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct RecoveryTests {
    private static let starting = Task { try await TestStack.start("recovery") }

    private func use(_ body: (PrivateDatabase, Stack, TestFleet) async throws -> Void) async throws {
        let stack = try await Self.starting.value
        let servers = try #require(stack.own)
        try await Isolated.use(on: stack) { place in
            try await TestFleet.use(place, workers: 0, dispatchers: 1) { fleet in
                try await eventually("a leader") { try await fleet.store.leader()?.leads == true }
                try await body(servers.database, servers, fleet)
            }
        }
    }

    /// Each job waits until the test has added its key, or the beginning of its key, to `open`.
    private func gated(_ recorder: Recorder, _ open: ObservedValue<Set<String>>) -> JobDefinition {
        Work.definition(recorder, timeout: .seconds(3_600)) { work, context in
            func wait() async throws {
                try await open.wait(for: "its turn", within: testTimeout * 5) { $0.contains(work.text) }
            }
            guard work.text.hasPrefix("locking") else {
                try await wait()
                return ""
            }
            return try await context.withLock(work.text, within: testTimeout) { lock in
                try await context.limits.withPermit(work.text, within: testTimeout) { try await wait() }
                return "\(lock.token)"
            }
        }
    }

    @Test("After the documented restore all jobs of the backup run, with tokens that are higher each time")
    func restore() async throws {
        try await use { database, _, fleet in
            let (recorder, open) = (Recorder(), ObservedValue<Set<String>>([]))
            try await fleet.addWorker([gated(recorder, open)]) { $0.slotsDefault = 2 }
            try await fleet.enqueueBySQL("k", 20)
            try await fleet.enqueueBySQL("delayed", 1, delay: "1 hour")
            try await fleet.awaitJobs([.queued: 18, .running: 2, .scheduled: 1])
            let dump = try await database.dump(database: fleet.place.name)
            open.update { $0 = ["k", "delayed"] }
            try await fleet.awaitJobs([.succeeded: 20, .scheduled: 1])
            for _ in 0..<2 {
                try await fleet.stopMembers()
                let (runs, highest) = (recorder.runs.count, recorder.runs.map(\.context.token).max() ?? 0)
                try await database.restore(dump)
                try await fleet.place.withBroker { try await $0.purge("gaia.jobs.test") }
                _ = try await fleet.place.withStore {
                    try await $0.runNow(JobIdentity(subsystem: "test", key: "delayed-1"))
                }
                try await fleet.addDispatcher()
                try await eventually("the delayed job to fill the queue") {
                    try await fleet.place.ready(in: "gaia.jobs.test") ?? 0 > 0
                }
                try await fleet.addWorker([gated(recorder, open)])
                try await fleet.awaitJobs([.succeeded: 21])
                #expect(
                    recorder.runs.dropFirst(runs).map { $0.context.token > highest }
                        == Array(repeating: true, count: 21))
            }
            let status = try await fleet.gaia("status").output
            #expect(status.contains("was restored from a backup") && status.contains("Commits since 20"), "\(status)")
        }
    }

    @Test("After a failover that loses commits, every job ends, and no token is issued twice")
    func failover() async throws {
        try await use { database, _, fleet in
            let (recorder, open) = (Recorder(), ObservedValue<Set<String>>([]))
            try await fleet.store.setLimit("locking", rate: nil, concurrency: 1)
            // The lease outlasts the failover.
            try await fleet.addWorker([gated(recorder, open)]) { ($0.slotsDefault, $0.lease) = (4, .seconds(3_600)) }
            for prefix in ["survives", "locking"] { try await fleet.enqueueBySQL(prefix, 1) }
            try await eventually("the permit to be taken") {
                try await !fleet.store.pool.execute(
                    PostgresStatement(name: "permits", sql: "select from gaia.limit_permit")
                ).isEmpty
            }
            try await fleet.enqueueBySQL("done", 10)
            try await fleet.awaitJobs([.running: 4, .queued: 8])
            try await database.withStandby(.asynchronous) { standby in
                try await standby.stopReplication()
                open.update { $0 = ["done", "locking"] }
                try await fleet.enqueue(Work("forgotten"), key: "forgotten")
                try await fleet.awaitJobs([.running: 2, .succeeded: 11])
                // The worker must have got the answers too, or it would repeat its statements after the failover.
                try await recorder.awaitRun(of: "forgotten")
                try await fleet.mailbox.wait(for: "the results") { Set($0.results.map(\.key)).count == 11 }
                try database.kill()
                try await standby.promote()
            }
            try await recorder.wait(for: "the job without a claim to run again") {
                $0.count { $0.work.text == "forgotten" } == 2
            }
            #expect(recorder.runs(of: "forgotten").first?.end == .cancelled)
            // The ledger still has the lock and the permit of this job.
            try await fleet.awaitJobs([.running: 2, .succeeded: 11])
            open.update { $0.formUnion(["survives", "forgotten"]) }
            try await fleet.awaitJobs([.succeeded: 13])
            #expect(recorder.runs(of: "survives-1").map(\.end) == [.returned])
            for (key, runs) in Dictionary(grouping: recorder.runs, by: \.context.key) where key != "survives-1" {
                #expect(runs.map { $0.context.token > 1 << 50 } == [false, true], "\(key)")
            }
            #expect(try await fleet.gaia("status").output.contains("failed over"))
        }
    }

    @Test("Handlers that run on through a failover store again the children that it has lost")
    func lostChildren() async throws {
        try await use { database, _, fleet in
            let (recorder, enqueued, mayEnqueue, mayEnd) = (Recorder(), ObservedValue(0), Gate(), Gate())
            let definition = Work.definition(recorder, timeout: .seconds(3_600)) { work, context in
                guard work.text != "child" else { return "" }
                @Sendable func enqueueAndWait() async throws -> Bool {
                    try await mayEnqueue.pass(within: testTimeout)
                    let total = try Job(Work("child"), key: "\(work.text)/total")
                    try await context.enqueue([total], after: [Upstream(context.identity.description)])
                    enqueued.update { $0 += 1 }
                    try await mayEnd.pass(within: testTimeout * 5)
                    return true
                }
                guard work.text == "step" else {
                    _ = try await enqueueAndWait()
                    let parts = work.text == "more" ? [try Job(Work("child"), key: "more/part")] : []
                    try await context.enqueue(parts, before: "test/more/total")
                    return ""
                }
                // The next attempt skips this step, so the child must be there when the step is recorded.
                _ = try await context.step("plan", enqueueAndWait)
                if recorder.runs(of: context.key).count == 1 { throw JobFailure(.transient, code: "x", message: "x") }
                return ""
            }
            try await fleet.addWorker([definition]) { ($0.slotsDefault, $0.lease) = (4, .seconds(3_600)) }
            for name in ["ends", "more", "step"] { try await fleet.enqueueBySQL(name, 1) }
            try await fleet.awaitJobs([.running: 3])
            try await database.withStandby(.asynchronous) { standby in
                try await standby.stopReplication()
                mayEnqueue.open()
                try await enqueued.wait(for: "the children", within: testTimeout) { $0 == 3 }
                try database.kill()
                try await standby.promote()
            }
            try await fleet.awaitJobs([.running: 3])
            mayEnd.open()
            try await fleet.awaitJobs([.succeeded: 7])
            #expect(["ends-1", "more-1", "step-1"].map { recorder.runs(of: $0).count } == [1, 1, 2])
            let order = recorder.runs.map(\.context.key).filter { $0.hasPrefix("more/") }
            #expect(order == ["more/part", "more/total"])
        }
    }

    @Test(
        "A long job that a restore has lost runs again if its worker lives, and is listed if it does not", .long,
        arguments: [false, true])
    func lostLongJobs(isFair: Bool) async throws {
        try await use { database, _, fleet in
            let (recorder, open) = (Recorder(), ObservedValue<Set<String>>([]))
            if isFair { try await fleet.store.setMode(.fair, of: "test") }
            let dump = try await database.dump(database: fleet.place.name)
            func runWithoutMessage(_ name: String) async throws {
                let notes = try await fleet.place.ready(in: FleetBroker.longJobsQueue) ?? 0
                try await fleet.enqueue(Work(name), key: name)
                try await recorder.awaitRun(of: name)
                try await eventually("a note") {
                    try await fleet.place.ready(in: FleetBroker.longJobsQueue) ?? 0 > notes
                }
                if isFair { return }
                let sql = "select from gaia.scheduled_job where key = '\(name)' and reason = 'recheck'"
                try await eventually("the ledger to take the place of the message") {
                    try await fleet.place.withPool { try await !$0.execute(.init(name: name, sql: sql)).isEmpty }
                }
            }
            func addWorker() async throws {
                try await fleet.addWorker([gated(recorder, open)]) {
                    ($0.handOver, $0.drain) = (.milliseconds(100), .zero)
                }
            }
            try await addWorker()
            for name in ["ended", "orphan"] { try await runWithoutMessage(name) }
            open.update { $0 = ["ended"] }
            try await fleet.awaitJobs([.succeeded: 1, .running: 1])
            // The ledger takes the job back, and the worker forgets it.
            try await fleet.stopMembers()
            try await fleet.place.withBroker { try await $0.purge("gaia.jobs.test") }
            try await fleet.store.pool.script("select fixture.lose_backlog_rows()")
            try await addWorker()
            try await runWithoutMessage("known")

            try await database.restore(dump)
            try await fleet.addDispatcher()
            try await recorder.wait(for: "the job to run again") { $0.count { $0.work.text == "known" } == 2 }
            open.update { $0 = ["known", "orphan"] }
            try await fleet.awaitJobs([.succeeded: 1])
            try await eventually("the alarm") { try await fleet.gaia("status").output.contains("gaia job lost") }
            let lost = try await fleet.gaia("job", "lost").output
            #expect(lost.contains("test/orphan") && !lost.contains("known") && !lost.contains("test/ended"), "\(lost)")

            try await fleet.enqueue(Work("orphan"), key: "orphan")
            try await fleet.awaitJobs([.succeeded: 2])
            let rest = try await fleet.gaia("job", "lost").output
            #expect(rest.contains("no lost jobs"), "\(rest)")
        }
    }

    @Test("A switch to a synchronous standby cancels no job, and a restart raises no alarm")
    func plannedSwitch() async throws {
        try await use { database, _, fleet in
            let (recorder, open) = (Recorder(), ObservedValue<Set<String>>([]))
            try await fleet.addWorker([gated(recorder, open)]) { $0.lease = .seconds(3_600) }
            for prefix in ["k", "locking"] { try await fleet.enqueueBySQL(prefix, 1) }
            try await fleet.awaitJobs([.running: 2])
            func awaitChange(_ count: Int) async throws {
                let rows = PostgresStatement(name: "changes", sql: "select from gaia.timeline")
                try await eventually("the leader to notice") {
                    try await fleet.place.withPool { try await $0.execute(rows).count } == count
                }
            }
            try await database.restart()
            try await awaitChange(2)
            #expect(try await fleet.place.withStore { try await $0.overview().timelineChange } == nil)
            try await database.withStandby(.synchronous) { try await $0.promote() }
            try await awaitChange(3)
            try await fleet.enqueueBySQL("after", 1)
            try await recorder.awaitRun(of: "after-1")
            let rechecks = PostgresStatement(
                name: "rechecks", sql: "select from gaia.scheduled_job where reason = 'recheck'")
            try await eventually("the claims to be rechecked") {
                try await fleet.place.withPool { try await $0.execute(rechecks).count } >= 2
            }
            open.update { $0 = ["k", "locking", "after"] }
            try await fleet.awaitJobs([.succeeded: 3])
            #expect(recorder.runs.map(\.end) == [.returned, .returned, .returned])
        }
    }

    @Test("After the broker has lost its disk, the jobs in the ledger run, also if new jobs fill the queue first")
    func brokerDisk() async throws {
        try await use { _, servers, fleet in
            try await fleet.enqueueBySQL("before", 30)
            try await fleet.awaitJobs([.queued: 30])
            try await servers.broker.killAndWipeDisk()
            try await fleet.enqueueBySQL("meanwhile", 10)
            try await servers.broker.startAgain()
            try await fleet.awaitJobs([.queued: 40])
            let recorder = Recorder()
            try await fleet.addWorker([Work.definition(recorder)])
            try await fleet.awaitJobs([.succeeded: 40])
            #expect(recorder.runs.count == 40)
        }
    }
}
