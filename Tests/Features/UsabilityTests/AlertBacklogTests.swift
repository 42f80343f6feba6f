import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@testable import UsabilityFeature

@Suite("Alerts behind a backlog of events", .timeLimit(.minutes(30)))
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
            let cases = [
                (#"{"app":"a","events":[{"class":"7b","at":"2001-01-01T00:00:00Z"}]}"#, nil, "class 7b,-1"),
                (#"{"app":"a","events":[{"class":"7b","at":"noon"}]}"#, "mina", "mina,0"),
                (#"{"app":"a","events":[{"class":"7b","at":"noon"},{"class":"7c"}]}"#, nil, "app a,0"),
                (#"{"app":"a","events":[{"class":"\u0000"}]}"#, nil, ",0"),
                (#"{"app":"a","events":[7]}"#, nil, ",-1"),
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

    @Test("While two large batches of a class are stored, its third waits, and that of another class does not")
    func turns() async throws {
        try await TestSchool.use { school in
            let turns = BatchTurns()
            func batch(_ classID: String) -> RecordParameters {
                RecordParameters(app: "test", events: school.events(.attempt, "ada", times: 30, in: classID))
            }
            let (same, other) = (batch("7b"), batch("7c"))
            try await turns.take(for: same) {
                try await turns.take(for: same) {
                    try await turns.take(for: other) {}
                    // A cancelled task gets a free turn, but does not wait for one.
                    let third = Task {
                        withUnsafeCurrentTask { $0?.cancel() }
                        try await turns.take(for: same) {}
                    }
                    await #expect(throws: CancellationError.self) { try await third.value }
                }
            }
            try await turns.take(for: same) {}
        }
    }
}
