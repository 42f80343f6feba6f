import ArgumentParser
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStore
import Foundation

extension BenchCommand {
    /// `./gaia bench workflow`
    struct Workflow: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract:
                "How long a job that waits for many others takes to start, and what waiting jobs cost the others.",
            discussion: """
                Starts private servers, a dispatcher and two workers. For each number of upstream jobs, it enqueues a final job, \
                runs the no-op jobs that it waits for, and measures from their last result until the final job has succeeded. \
                Then it enqueues a second final job. The leader must now find all dependencies met at once, which is its worst \
                case. At last it runs plain jobs in turns: while no job waits, and while one waits for jobs that never come.
                """)

        @Option(name: .long, parsing: .upToNextOption, help: "The numbers of upstream jobs.")
        var upstreams = [1_000, 10_000, 25_000, 50_000, 100_000]
        @Option(name: .long, help: "The number of plain jobs in each turn.")
        var jobs = 50_000
        @Option(name: .long, help: "The number of rounds of plain jobs.")
        var rounds = 3
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(jobs, rounds)
            guard upstreams.allSatisfy({ (1...Upstream.countMax).contains($0) }) else {
                throw ValidationError("--upstreams must be from 1 to \(Terminal.grouped(Upstream.countMax))")
            }
        }

        func run() async throws {
            try await output.run(title: "workflows") {
                try await withBenchStack(settings: ["GAIA_WORKER_SLOTS_GAIA": "1000"]) { loaded, fleet, stack in
                    (try await Machine.here(stack, loaded), try await measure(loaded, fleet))
                }
            }
        }

        private func measure(_ loaded: FleetConfiguration, _ fleet: Fleet) async throws -> WorkflowFigures {
            try await loaded.withStore("gaia bench") { store in
                try await store.migrate()
                try fleet.start("dispatcher", name: "dispatcher")
                for name in ["worker-1", "worker-2"] { try fleet.start("worker", name: name) }
                try await fleet.awaitReady(store, workers: 2, within: .seconds(60))
                var figures = WorkflowFigures(open: upstreams.max() ?? 1)
                for (index, count) in upstreams.enumerated() {
                    let keys = "upstream-\(index)-"
                    let enqueue = try await Self.enqueue("first-\(index)", after: keys, count, store)
                    _ = try await BenchRun(loaded, jobs: count, keyPrefix: keys).measure(afterPublishing: nil)
                    let afterLast = try await Self.seconds(untilSuccessOf: "first-\(index)", store)
                    try await Self.enqueue("second-\(index)", after: keys, count, store)
                    let release = try await Self.seconds(untilSuccessOf: "second-\(index)", store)
                    figures.rows.append(
                        .init(upstreams: count, enqueue: enqueue, afterLast: afterLast, release: release))
                }
                for round in 1...rounds {
                    // Later turns find a larger ledger, so they take turns at being first.
                    for isWaiting in round.isMultiple(of: 2) ? [true, false] : [false, true] {
                        let keys = "plain-\(round)-\(isWaiting)-"
                        if isWaiting { try await Self.enqueue("idle-\(round)", after: "never-", figures.open, store) }
                        let run = try await BenchRun(loaded, jobs: jobs, keyPrefix: keys).measure(afterPublishing: nil)
                        guard isWaiting else {
                            figures.alone.append(run.jobsPerSecond)
                            continue
                        }
                        figures.beside.append(run.jobsPerSecond)
                        _ = try await store.cancel(JobIdentity(subsystem: "gaia", key: "idle-\(round)"), reason: "done")
                        try await Self.wait(for: "the dependencies to be closed") {
                            try await !store.hasOpenDependencies()
                        }
                    }
                }
                try await fleet.stop()
                return figures
            }
        }

        /// Enqueues a job that waits for jobs with numbered keys, and returns how many seconds that took.
        @discardableResult
        private static func enqueue(
            _ key: String, after keys: String, _ count: Int, _ store: FleetStore
        ) async throws -> Double {
            let request = ScheduleRequest(
                job: Job(type: NoopParameters.type, key: key, payload: Array("{}".utf8)), payload: "{}", delay: .zero,
                after: (0..<count).map { Upstream("gaia/\(keys)\($0)") })
            return try await ContinuousClock().measure { _ = try await store.schedule([request]) }.inSeconds
        }

        private static func seconds(untilSuccessOf key: String, _ store: FleetStore) async throws -> Double {
            try await wait(for: "\(key) to succeed") {
                try await store.job(key, subsystem: "gaia").first?.state == JobState.succeeded.rawValue
            }
        }

        /// - Returns: the seconds until the condition held.
        @discardableResult
        private static func wait(for what: String, _ condition: () async throws -> Bool) async throws -> Double {
            let began = ContinuousClock.now
            while try await !condition() {
                guard ContinuousClock.now - began < benchStall else {
                    throw ProcessFailure(
                        .workFailed, "waited \(benchStall) for \(what); check that the dispatcher runs")
                }
                try await Task.sleep(for: .milliseconds(10))
            }
            return (ContinuousClock.now - began).inSeconds
        }
    }
}

/// The results of `./gaia bench workflow`.
private struct WorkflowFigures: BenchFigures {
    struct Row: Encodable, Sendable {
        let upstreams: Int
        /// In seconds.
        let enqueue, afterLast, release: Double
    }

    /// The number of open dependencies during the turns of `beside`.
    let open: Int
    var rows: [Row] = []
    /// Plain jobs per second in each round.
    var alone: [Double] = []
    var beside: [Double] = []

    var text: PrintableText {
        let cells = rows.map { row -> [String] in
            let times = [row.enqueue, row.afterLast, row.release].map { String(format: "%.2f s", $0) }
            let each: Double = row.release * 1e6 / Double(row.upstreams)
            return [Terminal.grouped(row.upstreams)] + times + [String(format: "%.0f µs", each)]
        }
        let release = Terminal.table(["upstream jobs", "enqueue", "after the last", "all at once", "each"], cells)
        let plain = Terminal.table(
            ["open dependencies", "slowest", "median plain jobs/s", "fastest"],
            [["none"] + spanCells(alone), [Terminal.grouped(open)] + spanCells(beside)])
        return "\(release)\n\n\(plain)"
    }

    var axis: String { "upstream jobs" }
    var panels: [Plot.Panel] {
        [
            Plot.Panel(
                title: "seconds until the final job has succeeded",
                curves: [
                    Plot.Curve(name: "all at once", points: rows.map { (Double($0.upstreams), $0.release) }),
                    Plot.Curve(name: "after the last", points: rows.map { (Double($0.upstreams), $0.afterLast) }),
                ])
        ]
    }
}
