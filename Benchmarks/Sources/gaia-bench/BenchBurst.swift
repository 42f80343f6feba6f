import AMQPClient
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStore
import Foundation

/// Publishes many jobs at once, so that all slots are in use. The benchmarks of the subsystems run their load with it.
struct BurstRun: Sendable {
    /// The result of one round.
    struct Round: Sendable {
        /// From the first publish to the last result.
        let milliseconds: Double
        /// The results of jobs that did not succeed.
        let failures: [String]
        /// The memory of the largest worker after the round.
        let workerBytes: Int
    }

    let configuration: FleetConfiguration
    let fleet: Fleet
    let workers: [String]

    /// Runs `body` with a fleet of worker processes that have these settings.
    static func with<Value: Sendable>(
        workers: Int, settings: [String: String],
        _ body: @escaping @Sendable (BurstRun, FleetStore) async throws -> Value
    ) async throws -> (Machine, Value) {
        try await withBenchStack(settings: settings) { loaded, fleet, stack in
            let value = try await loaded.withStore("gaia bench") { store in
                try await store.migrate()
                let names = (1...workers).map { "worker-\($0)" }
                try fleet.start("dispatcher", name: "dispatcher")
                for name in names { try fleet.start("worker", name: name) }
                try await fleet.awaitReady(store, workers: workers, within: .seconds(60))
                let value = try await body(BurstRun(configuration: loaded, fleet: fleet, workers: names), store)
                try await fleet.stop()
                return value
            }
            return (try await Machine.here(stack, loaded), value)
        }
    }

    /// Measures several rounds. Round 0 is not counted, because it opens connections, fills caches and starts processes.
    ///
    /// - Parameter jobs: the jobs of the n-th round. Their keys must be unique over all rounds.
    func rounds(_ count: Int, _ what: String, jobs: (Int) -> [Job]) async throws -> [Round] {
        var rounds: [Round] = []
        for number in 0...count {
            Progress.shared.show("\(what) as jobs: round \(number) of \(count) …")
            let round = try await run(jobs(number))
            if number > 0 { rounds.append(round) }
        }
        return rounds
    }

    /// Publishes the jobs at once and waits for all results.
    func run(_ jobs: [Job]) async throws -> Round {
        try await withBenchLinks(
            configuration, subsystems: Set(jobs.map(\.type.subsystem)).sorted()
        ) { results, producer in
            var open = Set(jobs.map(\.key))
            var failures: [String] = []
            let begin = ContinuousClock.now
            let outcomes = await producer.enqueue(jobs)
            if let refused = outcomes.first(where: { $0 != .queued }) {
                throw ProcessFailure(.workFailed, "a job could not be published: \(refused)")
            }
            let activity = AsyncSignal()
            async let _: Void = endStalled(results, activity)
            for await batch in results.deliveries {
                activity.notify()
                for delivery in batch {
                    guard let result = ResultID(delivery), open.remove(result.key) != nil else { continue }
                    if !result.hasSucceeded { failures.append(String(decoding: delivery.body, as: UTF8.self)) }
                }
                results.acknowledge(batch.map(\.tag))
                if open.isEmpty {
                    return Round(
                        milliseconds: (ContinuousClock.now - begin).inSeconds * 1_000, failures: failures,
                        workerBytes: workers.compactMap { fleet.residentBytes(of: $0) }.max() ?? 0)
                }
                if let name = fleet.ended() {
                    throw ProcessFailure(.internalError, "\(name) ended; see its log: \(fleet.logFile(of: name))")
                }
            }
            throw ProcessFailure(
                .internalError,
                "\(open.count) of \(jobs.count) results are missing: none arrived for \(benchStall), or the connection closed"
            )
        }
    }
}

/// The results of a subsystem's load test, with those of a minimal program that does the same work.
struct LoadFigures: BenchFigures {
    struct Row: Encodable, Sendable {
        let what: String
        let unit: String
        let rounds: [Double]
        /// The value to reach, if there is one.
        var target: Double?

        init(_ what: String, _ unit: String, _ rounds: [Double], target: Double? = nil) {
            (self.what, self.unit, self.rounds, self.target) = (what, unit, rounds, target)
        }

        fileprivate static func cell(_ value: Double) -> String {
            String(format: value < 10 ? "%.3f" : value < 1_000 ? "%.1f" : "%.0f", value)
        }
    }

    var rows: [Row] = []
    /// Sentences that are printed below the rows.
    var notes: [String] = []

    /// Adds the rounds that ran as jobs.
    mutating func add(_ what: String, _ rounds: [BurstRun.Round], jobs: Int, workers: Int, target: Double? = nil) {
        rows.append(
            Row("as jobs: \(what), \(workers) workers", "ms", rounds.map(\.milliseconds), target: target))
        let failures = rounds.flatMap(\.failures)
        notes.append(
            "\(what): \(failures.count) of \(jobs * rounds.count) jobs failed; largest worker "
                + "\(Terminal.megabytes(rounds.map(\.workerBytes).max() ?? 0))."
                + (failures.first.map { " The first failure: \($0)" } ?? ""))
    }

    var text: PrintableText {
        Terminal.table(
            ["measurement", "unit", "lowest", "median", "highest", "target"],
            rows.map { row in
                [
                    row.what, row.unit, Row.cell(row.rounds.min() ?? 0), Row.cell(median(row.rounds)),
                    Row.cell(row.rounds.max() ?? 0), row.target.map(Row.cell) ?? "",
                ]
            }) + "\n" + notes.map(PrintableText.init(_:)).joined(separator: "\n")
    }

    var axis: String { "round" }
    var panels: [Plot.Panel] {
        Dictionary(grouping: rows, by: \.unit).sorted { $0.key < $1.key }.map { unit, rows in
            Plot.Panel(title: unit, curves: rows.map { Plot.Curve(name: $0.what, rounds: $0.rounds) })
        }
    }
}
