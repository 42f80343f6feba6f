import AMQPClient
import ArgumentParser
import FleetHost
import FleetLab
import FleetModel
import FleetOperator
import FleetStore
import Foundation

struct LatencyBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "latency", abstract: "The time until a job runs, normally and after a failure.",
        discussion: """
            Each phase has its own servers. The numbers are the defaults of --rounds.

            result: from publish to result, one job at a time (500), and then at a steady rate. At that rate, the time begins \
            when a job was due to be published, so a delay counts for all jobs that it affects.
            floor: the steady rate, for the workers and in turns for a loop in C that has the ledger's statements, but no handlers, \
            leases or retries. It also shows their processor time and thread switches (3).
            relay: from the commit of an enqueue by SQL to the claim (500).
            rescue: from SIGKILL of a worker until another has claimed its job (50).
            failover: from SIGKILL of the leader until the next one has published a job (100).
            republish: until a job is claimed whose message is lost, while 500 to 1,000 others are in the queue (5).
            """)

    enum Phase: String, CaseIterable, ExpressibleByArgument {
        case result, floor, relay, rescue, failover, republish
    }

    @Option(parsing: .upToNextOption, help: "The phases to run.")
    var only = [Phase.result]
    @Option(help: "The number of measurements in each phase.")
    var rounds: Int?
    @Option(help: "For result and floor: the jobs per second.")
    var rate = 1_000
    @Option(help: "For result and floor: the seconds to publish at this rate.")
    var seconds = 30
    @Option(help: "For result and floor: the number of worker processes, and of loops in C.")
    var workers = 2
    @Option(help: "For republish: the number of finished jobs in the ledger.")
    var finished = 1_000_000
    @OptionGroup var output: OutputOptions

    func validate() throws { try checkCounts(rounds ?? 1, rate, seconds, workers, orZero: finished) }

    func measure(_ report: Report) async throws {
        for phase in only {
            let settings = ["GAIA_WORKER_SUBSYSTEMS": "gaia", "GAIA_RETENTION_SUCCEEDED_HOURS": "8760"]
            try await Lab.run(report, settings: phase == .republish ? settings : [:]) { lab in
                switch phase {
                case .result: try await result(lab)
                case .floor: try await floor(lab)
                case .relay: report.add("from enqueue by SQL to claim", times: try await relay(lab))
                case .rescue: report.add("from worker's kill to next claim", times: try await rescue(lab))
                case .failover: report.add("from leader's kill to publish", times: try await failover(lab))
                case .republish: report.add("from lost message to claim", times: try await republish(lab))
                }
            }
        }
    }

    private func result(_ lab: Lab) async throws {
        try await lab.start(workers: workers)
        // The first jobs prepare statements and fill caches.
        let (warmUp, singles) = (50, rounds ?? 500)
        let alone = try await lab.keepRunning([.noop], each: 1, keys: "single-") { $0 < warmUp + singles }
        lab.report.add("one job at a time", times: Array(alone[0].times.dropFirst(warmUp)))
        let times = try await lab.run(Load(count: rate * seconds, keys: "steady-"), perSecond: rate)
        lab.report.add("\(Terminal.grouped(rate)) jobs/s for \(seconds) s", times: times)
    }

    private func floor(_ lab: Lab) async throws {
        let floor = LedgerFloor(lab: lab, jobs: rate * seconds, batch: 250)
        try await inTurns(["gaia", "C"], rounds: rounds ?? 3) { name, keys in
            if name == "gaia" {
                let processes = try await lab.start(workers: workers).compactMap(lab.fleet.processID)
                try await steady(name, keys, lab) { try ThreadUsage(of: processes) }
                return try await lab.fleet.stop()
            }
            let statements = try await lab.store.floorStatements()
            try await withThrowingDiscardingTaskGroup { group in
                for _ in 0..<workers { group.addTask { try await floor.loop(statements) } }
                try await steady(name, keys, lab, usage: LedgerFloor.usage)
            }
        }
        for figure in ["p99", "processor time"] { lab.report.addRatio("gaia: \(figure)", to: "C: \(figure)") }
    }

    private func steady(_ name: String, _ keys: String, _ lab: Lab, usage: () throws -> ThreadUsage) async throws {
        _ = try await lab.run(Load(count: rate, keys: "warm-\(keys)"), perSecond: rate)
        let (count, before) = (rate * seconds, try usage())
        let times = Spread(try await lab.run(Load(count: count, keys: keys), perSecond: rate))
        let after = try usage()
        lab.report.add("\(name): p50", times.p50, "ms")
        lab.report.add("\(name): p99", times.p99, "ms")
        lab.report.add("\(name): processor time", (after.seconds - before.seconds) * 1e6 / Double(count), "µs/job")
        lab.report.add("\(name): thread switches", (after.switches - before.switches) / Double(count), "per job")
    }

    private func relay(_ lab: Lab) async throws -> [Duration] {
        try await lab.start(workers: 1)
        return try await timeRounds(rounds ?? 500) { key in
            try await lab.store.enqueueBySQL(NoopParameters(), key: key)
            return try await lab.wait(forJob: key) { $0.claimedAt != nil }
        }
    }

    private func rescue(_ lab: Lab) async throws -> [Duration] {
        try await lab.start(workers: 2)
        return try await timeRounds(rounds ?? 50) { key in
            try await lab.store.enqueueBySQL(NoopParameters(ms: 600_000), key: key)
            try await lab.wait(forJob: key) { $0.state == "running" }
            guard let first = try await lab.store.job(key, subsystem: "gaia", for: .trusted).first,
                let victim = first.worker
            else {
                throw failure("the ledger does not name the worker that runs \(key)")
            }
            try await lab.fleet.killAndWait(victim)
            let time = try await lab.wait(forJob: key) { $0.token > first.token && $0.state == "running" }
            _ = try await lab.store.cancel(JobIdentity(subsystem: "gaia", key: key), reason: "the round has ended")
            try lab.launch("worker")
            try await lab.wait(forJob: key) { $0.state == "cancelled" }
            try await lab.awaitReady(workers: 2)
            return time
        }
    }

    private func failover(_ lab: Lab) async throws -> [Duration] {
        try await lab.fleet.awaitOutput(of: lab.launch("dispatcher", count: 3), containing: "serves")
        try await lab.awaitReady(workers: 0)
        return try await timeRounds(rounds ?? 100) { key in
            guard let leader = try await lab.store.leader(), leader.leads else { throw failure("no dispatcher leads") }
            try await lab.fleet.killAndWait(leader.name)
            let time = try await ContinuousClock().measure {
                try await lab.store.enqueueBySQL(NoopParameters(), key: key)
                try await lab.wait(forJob: key) { $0.state != "scheduled" }
            }
            try await lab.fleet.awaitOutput(of: lab.launch("dispatcher"), containing: "serves")
            return time
        }
    }

    /// The leader gets no hint of the loss.
    private func republish(_ lab: Lab) async throws -> [Duration] {
        try await lab.fill(finished: finished)
        try await lab.start(workers: 1)
        return try await timeRounds(rounds ?? 5) { key in
            try await AMQPSession.withConnection(lab.amqp) { session in
                try await lab.store.addLostNoop(key: key)
                return try await lab.wait(forJob: key, every: .milliseconds(200), within: .seconds(600)) { job in
                    if try await session.waitingNoops() < 500 {
                        for _ in 1...500 {
                            try await lab.store.enqueueBySQL(NoopParameters(ms: 1_000), key: UUID().uuidString)
                        }
                    }
                    return job.claimedAt != nil
                }
            }
        }
    }
}

extension Lab {
    /// Reads a no-op job from the ledger until the condition holds, and returns how long that took.
    @discardableResult
    func wait(
        forJob key: String, every pause: Duration = .milliseconds(2), within limit: Duration = stall,
        _ isDone: (JobRecord) async throws -> Bool
    ) async throws -> Duration {
        try await wait(for: "the job \(key)", every: pause, within: limit) {
            guard let record = try await store.job(key, subsystem: "gaia", for: .trusted).first else { return false }
            return try await isDone(record)
        }
    }
}

extension AMQPSession {
    /// The number of messages in the queue of no-op jobs.
    func waitingNoops() async throws -> Int { try await queueStatus(Lab.noopQueue)?.messages ?? 0 }
}
