import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing

@Suite("The dispatcher", .wholeProduct, .timeLimit(.minutes(30)))
struct DispatcherTests {
    @Test("A leader that hangs is replaced although its session is open, and does not lead when it resumes")
    func hangingLeader() async throws {
        let recorder = Recorder()
        try await TestFleet.use(definitions: [Work.definition(recorder)]) { (fleet: TestFleet) async throws -> Void in
            try await ProgramGroup.use(environment: fleet.place.environment) {
                (programs: ProgramGroup) async throws -> Void in
                let processes = [
                    "one": try await programs.serve("dispatcher", "one"),
                    "two": try await programs.serve("dispatcher", "two"),
                ]
                let leader = try await eventually("a leader") {
                    try await fleet.store.leader().flatMap { $0.leads ? $0 : nil }
                }
                let first = try #require(processes[leader.name])
                #expect(try await first.pause())
                let next = try await eventually("the other to lead") {
                    try await fleet.store.leader().flatMap { $0.leads && $0.name != leader.name ? $0 : nil }
                }
                #expect(next.term > leader.term)
                try await fleet.place.withPool { pool in
                    _ = try await pool.execute(
                        PostgresStatement(
                            name: "enqueue", sql: "select gaia.enqueue('test.work.v1', '{\"text\": \"a\"}', 'k')"))
                }
                #expect(try await fleet.mailbox.result(of: "k").outcome == "succeeded")
                try first.signal(SIGCONT)
                #expect(try await first.awaitOutput(containing: "no longer leads", within: testTimeout))
                let second = try #require(processes[next.name])
                // On a busy machine the new leader can hang too, or lose the broker. Nothing else may end its term.
                try await eventually("the new term to go on") { () async throws -> Bool in
                    if let last = try await fleet.store.leader(), last.leads, last.term == next.term { return true }
                    return first.capturedOutput.contains("has not renewed term \(next.term) ")
                        || second.capturedOutput.contains("has lost the broker")
                }
                // It then waits as a standby and can lead again.
                try second.signal(SIGKILL)
                try await eventually("the first to lead again") { try await fleet.store.leader()?.name == leader.name }
            }
        }
    }
}
