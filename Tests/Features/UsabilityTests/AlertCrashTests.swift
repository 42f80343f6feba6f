import FeatureTestKit
import FleetModel
import FleetStack
import FleetTestKit
import Glibc
import TestSupport
import Testing

@testable import UsabilityFeature

/// Real processes are killed at each step from a batch to the event about its alert.
@Suite("Alerts and crashes", .wholeProduct, .timeLimit(.minutes(30)))
struct AlertCrashTests {
    private static let settings = ["GAIA_WORKER_SUBSYSTEMS": "usability"]

    /// Makes a process wait at a trigger, and kills it there.
    private func kill(
        _ process: ChildProcess, at trigger: String, _ school: TestSchool, after start: () async throws -> Void
    ) async throws {
        try await school.run(
            """
            create function stop() returns trigger language plpgsql as 'begin perform pg_advisory_xact_lock(25); return null; end';
            create constraint trigger stop after \(trigger) for each row execute function stop()
            """)
        // The processes also wait for advisory locks of each other.
        let waiting = """
            from pg_locks
            where locktype = 'advisory' and not granted and classid = 0 and objid = 25
            and database = (select oid from pg_database where datname = current_database())
            """
        try await school.store.pool.withTransaction { session in
            try await session.script("select pg_advisory_xact_lock(25)")
            try await start()
            try await eventually("the trigger after \(trigger)") { try await !school.rows("select \(waiting)").isEmpty }
            try process.signal(SIGKILL)
            #expect(await process.exitStatus(within: testTimeout) == .signalled(SIGKILL))
            // A single statement would still commit.
            if trigger.hasPrefix("delete") {
                try await school.rows("select pg_terminate_backend(pid, 30000) \(waiting)")
            }
        }
        try await school.run("drop function stop cascade")
    }

    @Test("Wherever a worker or the leader is killed, an episode has one alert, and its event has one id")
    func steps() async throws {
        let faults = ["claiming:l0", "running:l1", "completed:l2", "published:usability/l3/succeeded"]
        // After the events are stored, after the alert, and during the commit.
        let triggers = [
            "insert on usability.progress", "insert on gaia.outbox", "insert on usability.alert initially deferred",
        ]
        try await TestFleet.use(workers: 0) { fleet in
            let school = TestSchool(store: UsabilityStore(pool: fleet.store.pool))
            try await school.store.setClass(
                "7b", teacher: "kim", alertsMax: 100, escalateAfterSeconds: 3_600, budget: 100)
            func send(_ learner: String) async throws {
                let batch = RecordParameters(app: "test", events: school.events(.error, learner, times: 5))
                try await fleet.enqueue([Job(batch, key: learner)])
            }
            try await ProgramGroup.use(environment: fleet.place.environment.merging(Self.settings) { $1 }) { programs in
                let leader = try await programs.serve("dispatcher", "leader")
                for (index, step) in (faults + triggers + [""]).enumerated() {
                    let isFault = faults.contains(step)
                    let worker = try await programs.serve(
                        "worker", "w\(index)", isFault ? ["GAIA_FAULT_POINT": step] : [:])
                    if index > 0 { #expect(try await fleet.mailbox.result(of: "l\(index - 1)").outcome == "succeeded") }
                    try await eventually("an empty outbox") { try await school.rows("select from gaia.outbox").isEmpty }
                    if isFault {
                        try await send("l\(index)")
                        #expect(await worker.exitStatus(within: testTimeout) == .signalled(SIGKILL))
                    } else if !step.isEmpty {
                        try await kill(worker, at: step, school) { try await send("l\(index)") }
                    }
                }
                try await kill(leader, at: "delete on gaia.outbox", school) { try await send("l7") }
                _ = try await programs.serve("dispatcher", "next")
                // The last event is published by both leaders.
                let events = try await fleet.mailbox.wait(for: "all events") {
                    $0.events.count { $0.type == "gaia.alert.open" } >= 9
                }.events.filter { $0.type == "gaia.alert.open" }
                #expect(Set(events.map(\.id)).count == 8)
                #expect(try await school.alerts() == (0...7).map { "l\($0),open" })
                #expect(try await school.rows("select count(*) from usability.event") == ["40"])
                try await eventually("a review") {
                    try await !school.rows(
                        "select from gaia.job where type = 'usability.review.v1' and state = 'succeeded'"
                    ).isEmpty
                }
            }
        }
    }
}
