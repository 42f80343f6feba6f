import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Autoscaling", .wholeProduct, .timeLimit(.minutes(30)))
struct AutoscalingTests {
    private static let slots = 4

    /// The gauges `gaia_subsystem_…` of the subsystem `test`.
    private func gauges(_ leader: AdminClient) async throws -> (ready: Int, running: Int, oldest: Double)? {
        let lines = try await leader.get("/metrics").text.split(separator: "\n")
        let values = ["ready_jobs", "running_jobs", "oldest_seconds"].compactMap { name -> Double? in
            let line = lines.first { $0.hasPrefix("gaia_subsystem_\(name){subsystem=\"test\"} ") }
            return line?.split(separator: " ").last.flatMap { Double($0) }
        }
        return values.count == 3 ? (Int(values[0]), Int(values[1]), values[2]) : nil
    }

    private func jobs(_ fleet: TestFleet, where condition: String) async throws -> Int {
        let count = PostgresStatement(name: condition, sql: "select count(*) from gaia.job where \(condition)")
        return try await fleet.store.pool.execute(count).first?.get(0, as: Int.self) ?? 0
    }

    @Test(
        "A scaler follows the metrics from 0 to 10 workers and back, and every job succeeds in its first attempt",
        .long,
        arguments: [SubsystemMode.fifo, .fair])
    func scaler(mode: SubsystemMode) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.remember(subsystems: ["test"])
            _ = try await fleet.store.setMode(mode, of: "test")
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let settings = AdminClient.listening.merging(["GAIA_DISPATCHER_GRACE_MS": "60000"]) { $1 }
                let leader = try await AdminClient(of: try await programs.serve("dispatcher", "d", settings))
                try await scale(fleet, following: leader)
            }
            #expect(try await jobs(fleet, where: "state = 'succeeded' and attempt = 1") == 200)
        }
    }

    private func scale(_ fleet: TestFleet, following leader: AdminClient) async throws {
        let (recorder, short, long) = (Recorder(), Gate(), Gate())
        let definition = Work.definition(recorder, retry: RetryPolicy(backoff: .fixed(.seconds(1)), attemptsMax: 1)) {
            work, _ in
            try await (work.text == "long" ? long : short).pass(within: noTimeLimit)
            return ""
        }
        var workers: [FleetMember] = []
        func resize(for jobs: Int) async throws {
            let target = min(10, (jobs + Self.slots - 1) / Self.slots)
            while workers.count < target {
                // Without time to drain, a worker that is removed interrupts its jobs.
                workers.append(
                    try await fleet.addWorker([definition]) {
                        ($0.slotsDefault, $0.drain, $0.database.poolSize) = (Self.slots, .zero, 1)
                    })
            }
            while workers.count > target { try await workers.removeFirst().stop() }
        }
        func follow(until wanted: Int, ready: Int, running: Int) async throws {
            try await eventually("\(wanted) workers, \(ready) ready jobs and \(running) that run") { () -> Bool in
                guard let now = try await gauges(leader) else { return false }
                try await resize(for: now.ready + now.running)
                return (workers.count, now.ready, now.running) == (wanted, ready, running)
            }
        }
        // They were published an hour ago.
        let messages = try (0..<200).map { number in
            let job = try Job(Work(number < 3 ? "long" : "short"), key: "job-\(number)")
            return job.message(publishedAt: WallClock.milliseconds - 3_600_000)
        }
        try await fleet.publish(messages)
        // The next measurement can miss a queue that answers late, so the scaler acts on this one.
        try await eventually("all jobs to count") { () async throws -> Bool in
            guard let now = try await gauges(leader), now.ready == 200, now.running == 0 else { return false }
            try await resize(for: now.ready)
            return true
        }
        #expect(workers.count == 10)
        try await eventually("the workers to report their jobs") { () -> Bool in
            guard let now = try await gauges(leader) else { return false }
            return now.running > 0 && now.ready + now.running == 200 && now.oldest >= 3_600
        }
        short.open()
        try await follow(until: 1, ready: 0, running: 3)
        #expect(recorder.runs.contains { $0.end == .cancelled }, "the scaler has stopped a busy worker")
        long.open()
        try await eventually("all jobs to end") { () -> Bool in
            try await follow(until: 0, ready: 0, running: 0)
            return try await jobs(fleet, where: "finished_at is not null") == 200
        }
    }
}
