import ArgumentParser
import FleetHost
import FleetLab
import FleetModel
import FleetStore
import Foundation
import PostgresClient

struct BacklogBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "backlog", abstract: "The speed and the fairness of the mode fair, with Swift workers.",
        discussion: """
            Each part has its own servers and two workers. In flood, shares, broker and limit, each worker has 10 slots.

            modes: no-op jobs from the queue to their results, in the modes fifo and fair.
            flood: one subject has many jobs of 50 ms in the backlog. The time from the publish of another's job to its start.
            shares: the slot time of a subject with jobs of 1 s, and of one with jobs of 50 ms.
            spread: no-op jobs from the backlog, with one subject, some subjects, many subjects and many groups.
            group: no-op jobs of one group.
            broker: the jobs of one subject are still in the queue. The time from the start of the first to that of another's job.
            limit: jobs wait for a rate limit of 50 a second. The time from the publish of a job without a limit to its start.
            """)

    enum Part: String, CaseIterable, ExpressibleByArgument { case modes, flood, shares, spread, group, broker, limit }

    @Option(parsing: .upToNextOption, help: "Run only these parts.")
    var only = Part.allCases
    @Option(help: "For modes, spread and broker: the number of jobs.")
    var jobs = 100_000
    @Option(help: "For modes and spread: the number of rounds.")
    var rounds = 2
    @Option(help: "For flood: the number of waiting jobs.")
    var flood = 1_000_000
    @Option(help: "For flood and limit: the number of measurements.")
    var probes = 20
    @Option(help: "For shares: how many seconds to measure.")
    var seconds = 20
    @Option(help: "For spread: the number of subjects, and of groups.")
    var spread = 100_000
    @Option(help: "For group and limit: the number of jobs that wait.")
    var waiting = 2_000
    @OptionGroup var output: OutputOptions

    private static let subsystem = NoopParameters.type.subsystem
    private static let workers = 2, slots = 10

    func validate() throws {
        try checkCounts(rounds, flood, probes, spread)
        try check("jobs", [jobs], in: 100...1_000_000_000)
        try check("waiting", [waiting], in: 100...1_000_000_000)
        try check("seconds", [seconds], in: 1...3_600)
    }

    func measure(_ report: Report) async throws {
        let few = ["GAIA_WORKER_SLOTS_GAIA": "\(Self.slots)", "GAIA_WORKER_LEND_SLOTS": "false"]
        for part in only {
            for mode in part == .limit ? [SubsystemMode.fifo, .fair] : [.fair] {
                try await Lab.run(report, settings: [.modes, .spread, .group].contains(part) ? Lab.manySlots : few) {
                    lab in
                    _ = try await lab.store.setMode(mode, of: Self.subsystem)
                    switch part {
                    case .modes: try await measureModes(lab)
                    case .flood: try await measureFlood(lab)
                    case .shares: try await measureShares(lab)
                    case .spread: try await measureSpread(lab)
                    case .group: try await measureGroup(lab)
                    case .broker: try await measureBroker(lab)
                    case .limit: try await measureLimit(lab, mode)
                    }
                }
            }
        }
    }

    private func measureModes(_ lab: Lab) async throws {
        try await inTurns([SubsystemMode.fifo, .fair], rounds: rounds) { mode, keys in
            _ = try await lab.store.setMode(mode, of: Self.subsystem)
            let outcome = try await lab.run(backlog: Load(count: jobs, keys: keys)) {
                try lab.launch("dispatcher")
                return try lab.launch("worker", count: Self.workers)
            }
            try await lab.fleet.stop()
            // Not the steady rate: in the mode fair, many jobs can be stored before the first ones have run.
            lab.report.add(mode.rawValue, outcome.jobsPerSecond, "jobs/s")
        }
        lab.report.addRatio("fair", to: "fifo")
    }

    private func measureFlood(_ lab: Lab) async throws {
        try await fill(lab, flood, keys: "a-", milliseconds: 50, subject: "'a'")
        try await lab.start(workers: Self.workers)
        _ = try await start(of: "a-1", lab)
        lab.report.add("another subject, behind \(Terminal.grouped(flood)) jobs", times: try await probe(lab))
    }

    private func measureShares(_ lab: Lab) async throws {
        // Each subject has enough jobs to use all slots, also while the workers start.
        let slotSeconds = Self.workers * Self.slots * (seconds + 10)
        try await fill(lab, slotSeconds, keys: "long-", milliseconds: 1_000, subject: "'long'")
        try await fill(lab, slotSeconds * 20, keys: "short-", milliseconds: 50, subject: "'short'")
        try await lab.start(workers: Self.workers)
        try await Task.sleep(for: .seconds(seconds))
        let names = ["slot time, jobs of 1 s", "slot time, jobs of 50 ms"]
        let used = try await numbers(
            lab,
            """
            select coalesce(date_part('epoch', sum(coalesce(finished_at, now()) - claimed_at)), 0)
            from gaia.job group by subject order by subject
            """)
        for (name, time) in zip(names, used) { lab.report.add(name, time, "s") }
        lab.report.addRatio(names[0], to: names[1])
    }

    private func measureSpread(_ lab: Lab) async throws {
        let (some, many) = ((spread + 99) / 100, Terminal.grouped(spread))
        let cases = [
            (name: "1 subject", subject: "'a'", group: "null"),
            (name: "\(Terminal.grouped(some)) subjects", subject: "'s' || n % \(some)", group: "null"),
            (name: "\(many) subjects", subject: "'s' || n % \(spread)", group: "null"),
            (name: "\(many) groups", subject: "'a'", group: "'g' || n % \(spread)"),
        ]
        try await inTurns(cases, rounds: rounds) { one, keys in
            try await fill(lab, jobs, keys: keys, subject: one.subject, group: one.group)
            lab.report.add(one.name, try await drain(lab, jobs, keys: keys), "jobs/s")
        }
        for other in cases.dropFirst() { lab.report.addRatio(other.name, to: cases[0].name) }
    }

    private func measureGroup(_ lab: Lab) async throws {
        try await fill(lab, waiting, keys: "g-", subject: "'a'", group: "'g'")
        lab.report.add("one group", try await drain(lab, waiting, keys: "g-"), "jobs/s", target: 50)
    }

    private func measureBroker(_ lab: Lab) async throws {
        _ = try await inLanes(jobs, batch: 250, lanes: 4) { numbers in
            try await lab.publish(numbers.map { Self.job("a-\($0)", #"{"ms": 50}"#, subject: "a") })
        }
        try await lab.publish([Self.job("b", "{}", subject: "b")])
        try await lab.start(workers: Self.workers)
        let started = try await start(of: "b", lab)
        let first = try await numbers(lab, "select date_part('epoch', min(created_at)) from gaia.job")[0]
        lab.report.add("another subject, behind \(Terminal.grouped(jobs)) jobs in the broker", started - first, "s")
    }

    private func measureLimit(_ lab: Lab, _ mode: SubsystemMode) async throws {
        try await lab.store.setLimit("api", rate: 50)
        try await lab.start(workers: Self.workers)
        try await lab.publish(
            Load(count: waiting, keys: "a-", kinds: [JobKind(NoopParameters.type, #"{"limit": "api"}"#)]))
        let times = try await probe(lab, subject: nil)
        let name = "no limit, behind \(Terminal.grouped(waiting)) limited jobs, \(mode.rawValue)"
        // Only the first one can be behind jobs that have not found their limit yet.
        lab.report.add("\(name): first", times[0].inSeconds * 1_000, "ms")
        lab.report.add(name, times: times)
    }

    private static func job(_ key: String, _ payload: String, subject: String?) -> Job {
        Job(type: NoopParameters.type, key: key, payload: Array(payload.utf8), subject: subject)
    }

    /// Publishes one job at a time, and returns the times until they started.
    private func probe(_ lab: Lab, subject: String? = "b") async throws -> [Duration] {
        try await timeRounds(probes) { key in
            let begin = Date().timeIntervalSince1970
            try await lab.publish([Self.job(key, "{}", subject: subject)])
            return .seconds(try await start(of: key, lab) - begin)
        }
    }

    /// Waits until a job has been claimed, and returns when that was, in seconds since 1970.
    private func start(of key: String, _ lab: Lab) async throws -> Double {
        var times: [Double] = []
        try await lab.wait(for: "the start of the job \(key)", within: .seconds(600)) {
            times = try await numbers(
                lab,
                """
                select date_part('epoch', claimed_at) from gaia.job
                where subsystem = '\(Self.subsystem)' and key = '\(key)' and claimed_at is not null
                """)
            return !times.isEmpty
        }
        return times[0]
    }

    /// Runs the jobs of the backlog, and returns their rate without the first 5 %.
    private func drain(_ lab: Lab, _ count: Int, keys: String) async throws -> Double {
        try await lab.start(workers: Self.workers)
        try await lab.wait(for: count, "jobs", every: .seconds(1)) {
            count - Int(try await numbers(lab, "select count(*)::float8 from gaia.backlog")[0])
        }
        try await lab.fleet.stop()
        let ends = try await lab.store.endsOfJobs(keyPrefix: keys)
        guard ends.count == count else { throw failure("only \(ends.count) of \(count) jobs have succeeded") }
        // The jobs of a batch end at the same time, and a small load can be one batch.
        return Double(count - count / 20) / max(0.001, ends[count - 1] - ends[count / 20])
    }

    /// Puts jobs into the backlog by SQL. `subject` and `group` are SQL expressions of the job's number `n`, which starts at 1.
    private func fill(
        _ lab: Lab, _ count: Int, keys: String, milliseconds: Int = 0, subject: String, group: String = "null"
    ) async throws {
        let payload = #"'{"ms": \#(milliseconds)}'"#
        for first in stride(from: 1, through: count, by: 5_000) {
            showProgress(first, of: count, "jobs into the backlog")
            let series = "generate_series(\(first), \(min(first + 4_999, count))) n"
            try await lab.store.pool.script(
                """
                select count(*) from gaia.insert_jobs(array(
                    select gaia.new_job(
                        '\(Self.subsystem)', '\(keys)' || n, '\(NoopParameters.type)', \(payload),
                        jsonb_strip_nulls(jsonb_build_object('max_attempts', 10, 'subject', (\(subject))::text, 'group', (\(group))::text)),
                        'queued', is_attached => true)
                    from \(series)));
                select cardinality(gaia.admit('\(Self.subsystem)', array(select '\(keys)' || n from \(series))))
                """)
        }
    }

    /// The first column of a query.
    private func numbers(_ lab: Lab, _ sql: String) async throws -> [Double] {
        try await lab.store.pool.execute(PostgresStatement(name: "bench-\(sql.hashValue)", sql: sql)).map {
            try $0.get(0)
        }
    }
}
