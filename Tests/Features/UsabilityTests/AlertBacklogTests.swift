import FeatureTestKit
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import PostgresClient
import Synchronization
import TestSupport
import Testing

@testable import UsabilityFeature

@Suite("Alerts behind a backlog of events", .wholeProduct, .timeLimit(.minutes(30)))
struct AlertBacklogTests {
    private static let enqueue = PostgresStatement(
        name: "test-enqueue-batch", sql: "select gaia.enqueue_known('usability.record.v1', $1::jsonb, $2)")

    @Test("A struggle and a request for help pass the batches of others, and old events wait for new ones")
    func order() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let school = TestSchool(store: UsabilityStore(pool: fleet.store.pool))
            try await school.store.setClass("7b", teacher: "kim")
            func send(_ key: String, _ events: [LearnerEvent]) async throws {
                let payload = try PayloadCoding.encode(RecordParameters(app: "test", events: events))
                try await fleet.store.pool.execute(Self.enqueue, [.text(payload), .text(key)])
            }
            func mixed(_ number: Int) -> [LearnerEvent] {
                ["8a", "8b"].flatMap { school.events(.attempt, "l\(number)", times: 15, in: $0) }
            }
            let batches = 3 * UsabilitySubsystem.slotsMax
            for number in 0..<batches {
                try await send("old-\(number)", school.events(.attempt, "ben", ago: 3_600))
                try await send("bulk-\(number)", mixed(number))
            }
            try await send("struggle", school.events(.error, "ada", times: 5))
            try await send("help", mixed(batches) + school.events(.help, "cy"))
            let environment = fleet.place.environment.merging(["GAIA_WORKER_SUBSYSTEMS": "usability"]) { $1 }
            try await ProgramGroup.use(environment: environment) { programs in
                let jobs = "from gaia.job where type = 'usability.record.v1'"
                _ = try await programs.serve("dispatcher", "leader")
                try await eventually("all batches to wait in the backlog") {
                    try await school.rows("select from gaia.backlog where type = 'usability.record.v1'").count
                        == 2 * batches + 2
                }
                _ = try await programs.serve("worker", "w")
                try await eventually("all batches to be stored") {
                    try await school.rows("select \(jobs) and state <> 'succeeded'").isEmpty
                }
                let starts = try await school.rows(
                    "select key \(jobs) order by started_at, key like 'old-%', key like 'bulk-%'")
                #expect(Set(starts.prefix(2)) == ["help", "struggle"])
                #expect(starts.suffix(batches - UsabilitySubsystem.slotsMax).allSatisfy { $0.hasPrefix("old-") })
                #expect(try await school.alerts() == ["ada,open", "cy,open"])
            }
        }
    }

    @Test("A batch gets into the backlog whatever its events are, and keeps its own subject")
    func lanes() async throws {
        try await Ledger.with { ledger in
            func many(_ json: String) -> String { repeatElement(json, count: 50_000).joined(separator: ",") }
            let cases = [
                (#"{"app":"a","events":[{"class":"7b","at":"2001-01-01T00:00:00Z"}]}"#, nil, "class 7b,-2"),
                (#"{"app":"a","events":[{"class":"7b","at":"noon"}]}"#, "mina", "mina,0"),
                (#"{"app":"a","events":[{"class":"7b","at":"noon"},{"class":"7c"}]}"#, nil, "app a,0"),
                (
                    #"{"app":"a","events":[{"answer":"\u0000","at":"now","class":7,"kind":"help"}]}"#, nil,
                    "class 7, help,0"
                ),
                (#"{"app":"a","events":[7]}"#, nil, ",-2"),
                // A comparison of JSON values would take minutes for these, and gigabytes.
                (
                    #"{"app":"a","events":[{"at":[\(many("1e131071"))],"class":[\(many("1"))]},{"class":"7b"}]}"#, nil,
                    "app a,0"
                ),
            ]
            let (worker, school) = (try await ledger.worker(), TestSchool(store: UsabilityStore(pool: ledger.pool)))
            for (number, (payload, subject, lane)) in cases.enumerated() {
                let job = Job(
                    type: RecordParameters.type, key: "\(number)", payload: Array(payload.utf8), subject: subject)
                _ = try await ledger.store.store([ClaimRequest(job: job, payload: payload, attemptsMax: 1)], by: worker)
                #expect(
                    try await school.rows("select subject || ',' || priority from gaia.backlog where key = '\(number)'")
                        == [lane])
            }
        }
    }

    @Test("While two batches of a lane are stored, its third gives its slot back, and those of other lanes go on")
    func turns() async throws {
        try await TestSchool.use { school in
            let turns = BatchTurns(patience: .milliseconds(1))
            func batch(_ classes: String..., app: String = "a", kind: LearnerEvent.Kind = .attempt)
                -> RecordParameters
            {
                RecordParameters(app: app, events: classes.flatMap { school.events(kind, "ada", in: $0) })
            }
            let mixed = batch("7b", "7c")
            let others = [batch("7b"), batch("7b", "7c", app: "b"), batch("7b", "7c", kind: .help)]
            try await turns.take(for: mixed) {
                try await turns.take(for: mixed) {
                    for other in others { try await turns.take(for: other) {} }
                    await #expect(throws: JobSnooze.self) { try await turns.take(for: mixed) {} }
                }
                try await turns.take(for: mixed) {}
            }
        }
    }

    @Test("Each waiting batch gets a turn, and never more than two at once")
    func manyTurns() async throws {
        let (turns, batch) = (BatchTurns(patience: noTimeLimit), RecordParameters(app: "a", events: []))
        let storing = Mutex(0)
        try await withThrowingTaskGroup(of: Int.self) { group in
            for _ in 0..<100 {
                group.addTask { @Sendable in
                    try await turns.take(for: batch) {
                        storing.withLock { $0 += 1 }
                        await Task.yield()
                        return storing.withLock {
                            $0 -= 1
                            return $0 + 1
                        }
                    }
                }
            }
            for try await atOnce in group { #expect(atOnce <= 2) }
        }
    }
}
