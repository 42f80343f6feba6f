import ArgumentParser
import FleetHost
import FleetLab
import FleetModel
import FleetStore

struct LimitsBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "limits", abstract: "The accuracy and the cost of a rate limit for the fleet.",
        discussion: """
            First it runs more no-op jobs than a rate limit allows, kills one worker halfway, and counts the jobs that ended in \
            any 10 seconds. Then it runs no-op jobs in turns without a limit and with a limit that is never reached.
            """)

    @Option(help: "The number of worker processes.")
    var workers = 4
    @Option(parsing: .upToNextOption, help: "The rates to measure, in jobs per second.")
    var rates = [10, 100, 1_000]
    @Option(help: "The seconds for each rate.")
    var seconds = 24
    @Option(help: "The number of jobs in each turn of the second part; 0 skips it.")
    var jobs = 60_000
    @Option(help: "The number of rounds in the second part.")
    var rounds = 5
    @OptionGroup var output: OutputOptions

    private static let windowSeconds = 10.0

    func validate() throws {
        try checkCounts(rounds, orZero: jobs)
        try check("rates", rates)
        try check("workers", [workers], in: 2...1_000)
        try check("seconds", [seconds], in: 24...86_400)
    }

    func measure(_ report: Report) async throws {
        try await Lab.run(report, settings: Lab.manySlots) { lab in
            for rate in rates { try await accuracy(rate, lab) }
            if jobs > 0 { try await cost(lab) }
        }
    }

    private func limited(by name: String) -> [JobKind] { [JobKind(NoopParameters.type, #"{"limit": "\#(name)"}"#)] }

    private func accuracy(_ rate: Int, _ lab: Lab) async throws {
        let name = "bench-\(rate)"
        try await lab.store.setLimit(name, rate: Double(rate))
        let names = try await lab.start(workers: workers)
        // More jobs than the limit allows in this time.
        let load = Load(count: rate * seconds * 5 / 4 + 50, keys: "\(name)-", kinds: limited(by: name))
        try await lab.publish(load, lanes: 1)
        for second in 1...seconds {
            showProgress(second, of: seconds, "s at \(rate) jobs/s")
            try await Task.sleep(for: .seconds(1))
            if second == seconds / 2 { try await lab.fleet.killAndWait(names[0]) }
        }
        let ends = try await lab.store.endsOfJobs(keyPrefix: load.keys)
        _ = try await lab.store.removeLimit(name)
        try await lab.fleet.stop()
        guard let first = ends.first else { throw failure("no job ended under the limit of \(rate) jobs/s") }
        // A window starts every 0.1 s, from 1 s after the first job.
        let begins = stride(from: first + 1, through: first + Double(seconds) - 1 - Self.windowSeconds, by: 0.1)
        let deviations = begins.map { begin -> Double in
            let count = ends.count(where: (begin..<begin + Self.windowSeconds).contains)
            return (Double(count) / (Double(rate) * Self.windowSeconds) - 1) * 100
        }
        lab.report.add("deviation from \(Terminal.grouped(rate)) jobs/s in 10 s", deviations, "%")
    }

    private func cost(_ lab: Lab) async throws {
        try await lab.store.setLimit("free", rate: 1e9)
        try await lab.start(workers: workers)
        let cases = [
            (name: "without a limit", kinds: [JobKind.noop]), (name: "with a limit", kinds: limited(by: "free")),
        ]
        try await inTurns(cases, rounds: 1) {
            try await lab.run(Load(count: jobs, keys: "warm-\($1)", kinds: $0.kinds))
        }
        try await inTurns(cases, rounds: rounds) { one, keys in
            let outcome = try await lab.run(Load(count: jobs, keys: keys, kinds: one.kinds))
            lab.report.add(one.name, outcome.jobsPerSecond, "jobs/s")
        }
        lab.report.addRatio(cases[1].name, to: cases[0].name)
    }
}
