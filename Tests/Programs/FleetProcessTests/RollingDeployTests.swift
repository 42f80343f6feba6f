import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Glibc
import PostgresClient
import TestSupport
import Testing

@Suite("A rolling deploy", .wholeProduct, .timeLimit(.minutes(30)))
struct RollingDeployTests {
    /// Sends jobs in rounds, each when a job of the last round has succeeded.
    private final class Load: Sendable {
        struct State: Sendable {
            var sent = 0
            var rounds = 0
            /// Whether it also sends what only the new release can run.
            var isNew = false
            var isOver = false
        }

        let state = ObservedValue(State())

        func send(_ jobs: [(type: JobType, kind: String)], to fleet: TestFleet) async throws {
            let first = state.value.sent
            state.update { $0.sent += jobs.count }
            try await fleet.enqueue(
                jobs.enumerated().map { index, job in
                    Job(type: job.type, key: "k\(first + index)", payload: Array(#"{"kind": "\#(job.kind)"}"#.utf8))
                })
        }

        func run(_ fleet: TestFleet) async throws {
            while !state.value.isOver {
                var jobs: [(type: JobType, kind: String)] = Array(repeating: ("roll.step.v1", "short"), count: 8)
                if state.value.isNew { jobs += [("roll.added.v1", ""), ("roll.step.v1", "added")] }
                // A number that varies, so that the broker's rotation gives every kind to every worker.
                jobs += Array(repeating: ("roll.step.v1", "short"), count: state.value.rounds % 3)
                let key = "k\(state.value.sent)"
                try await send(jobs, to: fleet)
                try await eventually("\(key) to succeed") { try await fleet.job(key)?.state == "succeeded" }
                state.update { $0.rounds += 1 }
            }
        }

        func awaitRounds(_ count: Int) async throws {
            let wanted = state.value.rounds + count
            try await eventually("\(count) more rounds of jobs") { self.state.value.rounds >= wanted }
        }
    }

    private func count(_ fleet: TestFleet, where condition: String) async throws -> Int {
        let statement = PostgresStatement(name: condition, sql: "select count(*) from gaia.job where \(condition)")
        return Int(try await fleet.store.pool.execute(statement).single().get(0, as: Int64.self))
    }

    /// The rows of the table of releases in `gaia status`, with single spaces.
    private func releases(_ fleet: TestFleet) async throws -> [String] {
        let run = try await Program.run(try Program.gaia, ["status", "--quick"], environment: fleet.place.environment)
        let lines: [String] = run.output.split(separator: "\n").map { $0.split(separator: " ").joined(separator: " ") }
        return lines.filter { $0.hasPrefix("r-old ") || $0.hasPrefix("r-new ") }
    }

    @Test("Three workers are replaced one by one under load, and every job succeeds in its first attempt", .long)
    func oneByOne() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await RestrictedUsers.use(fleet.place, subsystems: ["roll"]) { users in
                try await users.importing(users.definitions.topology)
                try await fleet.addDispatcher(subsystems: ["roll"])
                try await roll(fleet, brokerURL: try users.url(.worker))
            }
        }
    }

    private func roll(_ fleet: TestFleet, brokerURL: String) async throws {
        var children: [ChildProcess] = []
        // Only if the test fails do any still run.
        defer { for child in children { try? child.signal(SIGKILL) } }
        func start(_ release: String) async throws -> ChildProcess {
            let settings = [
                "GAIA_AMQP_URL": brokerURL, "GAIA_WORKER_RELEASE": "r-\(release)", "GAIA_WORKER_DRAIN_MS": "200",
            ]
            let child = try Program.start(
                try Program.path("rolling-service"), [release],
                environment: fleet.place.environment.merging(settings) { $1 })
            children.append(child)
            let isReady = try await child.awaitOutput(containing: " serves ", within: testTimeout)
            try #require(isReady, "\(child.capturedOutput)")
            return child
        }

        var old: [ChildProcess] = []
        for _ in 0..<3 { old.append(try await start("old")) }
        let load = Load()
        try await load.send(Array(repeating: ("roll.step.v1", "long"), count: 9), to: fleet)
        try await eventually("the long jobs to run") { try await count(fleet, where: "state = 'running'") == 9 }
        let sending = Task { try await load.run(fleet) }
        defer { sending.cancel() }

        // As Kubernetes does with maxSurge 1 and maxUnavailable 0.
        for (index, worker) in old.enumerated() {
            _ = try await start("new")
            load.state.update { $0.isNew = true }
            for reason in ["unknown-type", "invalid-parameters"] {
                let hasParked = try await worker.awaitOutput(containing: "parked (\(reason))", within: testTimeout)
                try #require(hasParked, "\(worker.capturedOutput)")
            }
            if index == 0 {
                let rows = try await releases(fleet)
                #expect(rows == ["r-old 3 roll added.v1 step.v1", "r-new 1 roll - added.v1, step.v1"])
            }
            #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            try await load.awaitRounds(3)
        }
        load.state.update { $0.isOver = true }
        try await sending.value

        let sent = load.state.value.sent
        try await eventually("all \(sent) jobs to succeed") {
            try await count(fleet, where: "state = 'succeeded'") == sent
        }
        #expect(try await count(fleet, where: "attempt <> 1") == 0)
        #expect(try await count(fleet, where: "token > 1") >= 9, "the long jobs were claimed again")
        #expect(try await fleet.place.ready(in: FleetBroker.deadQueue) == 0)
        try await eventually("only the new release to be left") { () async throws -> Bool in
            let left = try await fleet.store.releases().map { "\($0.release ?? "") \($0.workers.count) \($0.types)" }
            let rows = try await releases(fleet)
            return rows.isEmpty && left == [#"r-new 3 ["roll.added.v1", "roll.step.v1"]"#]
        }
        for worker in children.suffix(3) { #expect(try await worker.stop(grace: testTimeout) == .exited(0)) }
    }
}
