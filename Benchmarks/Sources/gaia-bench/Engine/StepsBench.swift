import AMQPClient
import ArgumentParser
import FleetBroker
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import PullWorkersFeature

struct StepsBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "steps",
        abstract: "How fast jobs with steps are, beside DBOS, and what sleeping jobs cost the others.",
        discussion: """
            latency: one job with no-op steps at a time, from its publish to its result. throughput: many such jobs at once. Both \
            measure one Swift worker, one pull worker in Python, and DBOS, in turns and on the same database. DBOS calls its \
            workflows in its own process, without a queue. Python has a thread for each job that runs.

            sleeping: two workers run plain no-op jobs, in turns on an empty ledger and on one with many sleeping jobs.
            """)

    enum Part: String, CaseIterable, ExpressibleByArgument { case latency, throughput, sleeping }

    enum System: String, CaseIterable, ExpressibleByArgument { case swift, pull, dbos }

    @Option(parsing: .upToNextOption, help: "The parts to measure.")
    var only = Part.allCases
    @Option(parsing: .upToNextOption, help: "For latency and throughput: the systems to measure.")
    var systems = System.allCases
    @Option(help: "The number of rounds.")
    var rounds = 3
    @Option(help: "The number of steps of a job.")
    var steps = 10
    @Option(help: "For latency: the number of jobs in each turn.")
    var samples = 100
    @Option(help: "For throughput: the number of jobs at once. Each turn has three times as many.")
    var atOnce = 200
    @Option(help: "For sleeping: the number of sleeping jobs.")
    var sleepers = 1_000_000
    @Option(help: "For sleeping: the number of plain jobs in each turn.")
    var jobs = 100_000
    @Option(
        help:
            "For sleeping: seconds from the start of the dispatcher to each turn. A new leader first reads the ledger three times."
    )
    var settle = 10
    @Option(help: "A Python interpreter that has DBOS.")
    var python = "python3"
    @Option(help: "The directory of steps_app.py.")
    var scripts = "Benchmarks/peers"
    @OptionGroup var output: OutputOptions

    private static let pulled: JobType = "pulled.steps.v1"
    private static let warmUp = 5
    private var script: String { "\(scripts)/steps_app.py" }

    func validate() throws {
        try checkCounts(rounds, samples, sleepers, jobs)
        try check("steps", [steps], in: 1...StepLimit.steps)
        try check("settle", [settle], in: 0...3_600)
        try check("at-once", [atOnce], in: 1...500)
        if only != [.sleeping], systems != [.swift], !FileManager.default.isReadableFile(atPath: script) {
            throw ValidationError("--scripts: \(script) does not exist")
        }
    }

    func measure(_ report: Report) async throws {
        try await Lab.run(report, settings: Lab.manySlots) { lab in
            if only.contains(where: { $0 != .sleeping }) { try await compare(lab) }
            if only.contains(.sleeping) { try await measureSleepers(lab) }
        }
    }

    // MARK: Steps

    private func compare(_ lab: Lab) async throws {
        let environment = try await start(lab)
        for part in only where part != .sleeping {
            let (count, lanes) = part == .latency ? (samples, 1) : (3 * atOnce, atOnce)
            func name(_ system: System) -> String {
                "\(system.rawValue), " + (part == .latency ? "one job, p50" : "\(atOnce) at once")
            }
            try await inTurns(systems, rounds: rounds) { system, keys in
                let turn = try await run(count, atOnce: lanes, on: system, "\(part)-\(keys)", lab, environment)
                if part == .latency {
                    lab.report.add(name(system), turn.times.sorted()[turn.times.count / 2] * 1_000, "ms")
                } else {
                    lab.report.add(name(system), Double(turn.times.count * steps) / turn.seconds, "steps/s")
                }
            }
            for system in [System.swift, .pull] { lab.report.addRatio(name(system), to: name(.dbos)) }
        }
        try await lab.fleet.stop()
    }

    /// Starts the fleet, and returns the environment for steps_app.py.
    private func start(_ lab: Lab) async throws -> [String: String] {
        let (subsystem, secret) = (Self.pulled.subsystem, AccessSecret.random())
        try await lab.store.serveByPull(subsystem)
        try await AMQPSession.withConnection(lab.amqp) {
            try await $0.declare(FleetBroker.topology(subsystems: [subsystem]))
        }
        _ = try await lab.store.addToken("steps", secret: secret, grants: [Grant("work", subsystem)])
        try await lab.start(workers: 1)
        let own = ["GAIA_URL": "http://\(try await lab.fleet.startWeb())", "GAIA_TOKEN": secret]
        return ProcessInfo.processInfo.environment.merging(lab.stack.environment) { $1 }.merging(own) { $1 }
    }

    private struct Turn: Decodable {
        /// The seconds for all jobs, and for each.
        let seconds: Double
        let times: [Double]
        var version: String?
    }

    private func run(
        _ count: Int, atOnce: Int, on system: System, _ keys: String, _ lab: Lab, _ environment: [String: String]
    ) async throws -> Turn {
        if system == .swift { return try await run(count, atOnce: atOnce, of: NoopParameters.type, keys, lab) }
        let child = try ChildProcess.start(
            executable: python,
            arguments: [
                "-B", script, system.rawValue, "--steps", "\(steps)", "--jobs", "\(count)", "--at-once", "\(atOnce)",
            ],
            environment: environment, output: .capture)
        func ended() -> any Error { failure("\(system.rawValue) has failed: \(child.capturedOutput.suffix(1_000))") }
        if system == .dbos {
            guard await child.exitStatus().isSuccess, let line = child.standardOutput.split(separator: "\n").last
            else { throw ended() }
            let turn = try JSONDecoder().decode(Turn.self, from: Data(line.utf8))
            lab.report.note("dbos: version \(turn.version ?? ""), with its default settings")
            return turn
        }
        return try await withCleanup {
            try await lab.wait(for: "the pull workers to register") {
                guard child.isRunning else { throw ended() }
                return try await lab.store.workers().count {
                    $0.state == "live" && $0.subsystems.contains(Self.pulled.subsystem)
                } >= atOnce
            }
            return try await run(count, atOnce: atOnce, of: Self.pulled, keys, lab)
        } cleanup: {
            guard try await child.stop(grace: Lab.stall).isSuccess else { throw ended() }
        }
    }

    private func run(_ count: Int, atOnce: Int, of type: JobType, _ keys: String, _ lab: Lab) async throws -> Turn {
        let kinds = [JobKind(type, #"{"steps":\#(steps)}"#)]
        try await lab.run(Load(count: Self.warmUp, keys: "warm-\(keys)", kinds: kinds))
        let begin = ContinuousClock.now
        let outcome = try await lab.keepRunning(kinds, each: atOnce, keys: keys) { $0 + atOnce <= count }[0]
        if let failed = outcome.failures.first { throw failure("a job has failed: \(failed)") }
        return Turn(seconds: begin.secondsAgo, times: outcome.times.map(\.inSeconds))
    }

    // MARK: Sleeping jobs

    private func measureSleepers(_ lab: Lab) async throws {
        let names = [0, sleepers].map { "plain jobs, \(Terminal.grouped($0)) sleeping" }
        try await lab.withDatabase("awake") { awake in
            try await lab.withDatabase("asleep") { asleep in
                try await asleep.store.fill(sleeping: sleepers)
                try await inTurns(Array(zip(names, [awake, asleep])), rounds: rounds) { one, keys in
                    let (name, lab) = one
                    try await lab.start(workers: 0)
                    try await Task.sleep(for: .seconds(settle))
                    let outcome = try await lab.run(backlog: Load(count: jobs, keys: keys)) {
                        try lab.launch("worker", count: 2)
                    }
                    try await lab.fleet.stop()
                    lab.report.add(name, outcome.steadyPerSecond, "jobs/s")
                }
            }
        }
        lab.report.addRatio(names[1], to: names[0])
    }
}

extension FleetStore {
    /// Adds jobs that sleep for one to thirty days, with the rows that `gaia.write_step` and `gaia.suspend` leave.
    fileprivate func fill(sleeping count: Int) async throws {
        for first in stride(from: 0, to: count, by: 50_000) {
            showProgress(first, of: count, "sleeping jobs")
            try await pool.script(
                """
                with sleeper as (
                    select md5(n::text) as key, now() + interval '1 day' * (1 + 29 * random()) as due
                    from generate_series(\(first + 1), \(min(first + 50_000, count))) n
                ), added as (
                    insert into gaia.job (
                        subsystem, key, type, state, attempts_max, token, worker, epoch, payload, claimed_at, not_before, due_at, waits_for)
                    select 'gaia', key, '\(NoopParameters.type)', 'scheduled', 10, 1, 0, 1, '{}', now(), due, due, 'step'
                    from sleeper
                    returning *
                ), listed as (
                    \(Self.listAdded)
                ), summaries as (
                    insert into gaia.job_steps (subsystem, key, steps) select 'gaia', key, 1 from sleeper
                ), steps as (
                    insert into gaia.step (subsystem, key, name, number, kind, state, token, awaited_by, started_at, until)
                    select 'gaia', key, 'sleep', 1, 'sleep', 'waiting', 1, 1, now(), due from sleeper
                )
                insert into gaia.scheduled_job (subsystem, key, due_at, reason) select 'gaia', key, due, 'retry' from sleeper
                """)
        }
        // Otherwise this work would fall into the first turns.
        try await pool.script("vacuum analyze gaia.job, gaia.job_batch, gaia.job_steps, gaia.step, gaia.scheduled_job")
        try await pool.script("checkpoint")
    }
}
