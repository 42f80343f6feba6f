import ArgumentParser
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStore
import Foundation

extension BenchCommand {
    /// `./gaia bench limits`
    struct Limits: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "The accuracy and the cost of a rate limit for the fleet.",
            discussion: """
                Starts private servers, a dispatcher and worker processes. First it runs more no-op jobs than a rate limit \
                allows, kills one worker halfway, and counts the jobs by the times at which they ended. Then the same processes \
                run no-op jobs without a limit and with a limit that is never reached, in turn.
                """)

        @Option(name: .long, help: "The number of worker processes.")
        var workers = 4
        @Option(name: .long, parsing: .upToNextOption, help: "The rates to measure, in jobs per second.")
        var rates = [10, 100, 1_000]
        @Option(name: .long, help: "The seconds for each rate.")
        var seconds = 24
        @Option(name: .long, help: "The number of jobs in each round of the second part; 0 skips it.")
        var jobs = 60_000
        @Option(name: .long, help: "The number of rounds in the second part.")
        var rounds = 5
        @OptionGroup var output: BenchOutput

        /// The window in which jobs are counted, in seconds.
        private static let window = 10

        func validate() throws {
            try checkCounts(workers, rounds, seconds, orZero: jobs)
            for rate in rates { try checkCounts(rate) }
            if workers < 2 { throw ValidationError("--workers must be at least 2") }
            if seconds < 2 * Self.window + 4 {
                throw ValidationError("--seconds must be at least \(2 * Self.window + 4)")
            }
        }

        func run() async throws {
            try await output.run(title: "limits of the fleet") {
                try await withBenchStack(settings: ["GAIA_WORKER_SLOTS_GAIA": "1000"]) { loaded, fleet, stack in
                    let figures = try await loaded.withStore("gaia bench") { store in
                        try await store.migrate()
                        try fleet.start("dispatcher", name: "dispatcher")
                        var held: [LimitFigures.Held] = []
                        for rate in rates { held.append(try await hold(rate, loaded, fleet, store)) }
                        return LimitFigures(
                            workers: workers, held: held,
                            cost: jobs == 0 ? nil : try await cost(loaded, fleet, store))
                    }
                    try await fleet.stop()
                    return (try await Machine.here(stack, loaded), figures)
                }
            }
        }

        private func names(_ what: String) -> [String] { (1...workers).map { "\(what)-\($0)" } }

        private func start(_ names: [String], _ fleet: Fleet, _ store: FleetStore) async throws {
            for name in names { try fleet.start("worker", name: name) }
            try await fleet.awaitReady(store, workers: names.count, within: .seconds(60))
        }

        /// Runs jobs as fast as the limit allows, and kills a worker halfway.
        private func hold(
            _ rate: Int, _ loaded: FleetConfiguration, _ fleet: Fleet, _ store: FleetStore
        ) async throws -> LimitFigures.Held {
            let name = "bench-\(rate)"
            try await store.setLimit(name, rate: Double(rate))
            let names = names(name)
            try await start(names, fleet, store)
            // More jobs than the limit allows in this time.
            let run = BenchRun(
                loaded, jobs: rate * seconds * 5 / 4 + 50, keyPrefix: "\(name)-", payload: "{\"limit\": \"\(name)\"}")
            _ = try await run.publishAll(batch: 250, lanes: 1)
            for second in 1...seconds {
                Progress.shared.show("\(rate) jobs/s: \(second) of \(seconds) s …")
                try await Task.sleep(for: .seconds(1))
                if second == seconds / 2 { try await fleet.killAndWait(names[0]) }
            }
            let ends = try await store.endsOfJobs(keyPrefix: run.keyPrefix)
            _ = try await store.removeLimit(name)
            try await fleet.stop(Array(names.dropFirst()))
            let counts = Self.counts(ends, within: Double(Self.window), upTo: Double(seconds) - 1)
            return LimitFigures.Held(
                rate: rate, windowSeconds: Self.window, least: counts.min() ?? 0, most: counts.max() ?? 0)
        }

        /// The number of jobs that ended in each window of this length. A window starts every 0.1 s, from 1 s after the first
        /// job.
        private static func counts(_ ends: [Double], within length: Double, upTo end: Double) -> [Int] {
            guard let first = ends.first else { return [] }
            return stride(from: first + 1, through: first + end - length, by: 0.1).map { begin in
                ends.count { $0 >= begin && $0 < begin + length }
            }
        }

        /// Measures the same jobs without a limit and with one that is never reached.
        private func cost(
            _ loaded: FleetConfiguration, _ fleet: Fleet, _ store: FleetStore
        ) async throws -> LimitFigures.Cost {
            try await store.setLimit("bench-free", rate: 1e9)
            let names = names("cost")
            try await start(names, fleet, store)
            var (without, with): ([Double], [Double]) = ([], [])
            for round in 0...rounds {
                for isLimited in round.isMultiple(of: 2) ? [false, true] : [true, false] {
                    Progress.shared.show(
                        "cost of a limit: round \(round) of \(rounds), \(isLimited ? "with" : "without") …")
                    let run = BenchRun(
                        loaded, jobs: jobs, keyPrefix: "cost-\(round)-\(isLimited)-",
                        payload: isLimited ? #"{"limit": "bench-free"}"# : "{}")
                    let rate = try await run.measure(afterPublishing: nil).jobsPerSecond
                    // Round 0 only warms the processes up.
                    if round == 0 { continue }
                    if isLimited { with.append(rate) } else { without.append(rate) }
                }
            }
            try await fleet.stop(names)
            return LimitFigures.Cost(jobs: jobs, withoutPerSecond: without, withPerSecond: with)
        }
    }
}

/// The results of `./gaia bench limits`.
struct LimitFigures: BenchFigures {
    struct Held: Encodable, Sendable {
        let rate, windowSeconds: Int
        /// The lowest and the highest number of jobs in a window.
        let least, most: Int

        func part(_ count: Int) -> Double { Double(count) / Double(rate * windowSeconds) - 1 }
    }

    struct Cost: Encodable, Sendable {
        let jobs: Int
        let withoutPerSecond, withPerSecond: [Double]
        var part: Double { 1 - median(withPerSecond) / median(withoutPerSecond) }
    }

    let workers: Int
    let held: [Held]
    let cost: Cost?

    var text: PrintableText {
        func percent(_ part: Double) -> String { String(format: "%+.1f %%", part * 100) }
        var text = Terminal.table(
            ["limit/s", "in \(held.first?.windowSeconds ?? 0) s, lowest", "highest", "deviation, lowest", "highest"],
            held.map {
                [
                    Terminal.grouped($0.rate), Terminal.grouped($0.least), Terminal.grouped($0.most),
                    percent($0.part($0.least)), percent($0.part($0.most)),
                ]
            })
        text += "\n\(workers) workers, one of them killed halfway.\n"
        if let cost {
            text +=
                "\n"
                + Terminal.table(
                    ["no-op jobs/s", "slowest", "median", "fastest"],
                    [
                        ["without a limit"] + spanCells(cost.withoutPerSecond),
                        ["with a limit, never reached"] + spanCells(cost.withPerSecond),
                    ])
                + "\nThe limit costs \(String(format: "%.1f %%", cost.part * 100)) of the median."
        }
        return text
    }

    var axis: String { "round" }
    var panels: [Plot.Panel] {
        guard let cost else { return [] }
        return [
            Plot.Panel(
                title: "no-op jobs per second",
                curves: [
                    Plot.Curve(name: "without a limit", rounds: cost.withoutPerSecond),
                    Plot.Curve(name: "with a limit", rounds: cost.withPerSecond),
                ])
        ]
    }
}
