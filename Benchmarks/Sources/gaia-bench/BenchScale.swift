import AMQPClient
import ArgumentParser
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import FleetWorker
import Foundation

extension BenchCommand {
    /// `./gaia bench scale`
    struct Scale: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "How the number of workers, job types and finished jobs changes the speed.",
            discussion: """
                Starts private servers and a dispatcher, and measures how fast workers process a backlog of no-op jobs. First it \
                measures each number of workers. Then it measures each number of job types, and each number of finished jobs in \
                the ledger, with two workers.
                """)

        @Option(name: .long, help: "The number of jobs in each measurement.")
        var jobs = 150_000
        @Option(name: .long, parsing: .upToNextOption, help: "The numbers of worker processes to measure.")
        var workers = [1, 2, 4, 8]
        @Option(
            name: .long, parsing: .upToNextOption, help: "The numbers of job types to measure.")
        var types = [1, 1_000]
        @Option(
            name: .long, parsing: .upToNextOption,
            help: "The numbers of finished jobs in the ledger to measure, in ascending order.")
        var ledger = [1_000_000, 10_000_000]
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(jobs)
            for count in workers + ledger { try checkCounts(count) }
            if types.contains(where: { !(1...BenchWorkerCommand.typesMax).contains($0) }) {
                throw ValidationError("--types must be from 1 to \(BenchWorkerCommand.typesMax)")
            }
            if workers.isEmpty { throw ValidationError("--workers needs at least one number") }
            if ledger.first ?? 1 < 1 || zip(ledger, ledger.dropFirst()).contains(where: { $0 >= $1 }) {
                throw ValidationError("--ledger must be in ascending order")
            }
        }

        func run() async throws {
            try await output.run(title: "no-op jobs per second") {
                try await withBenchStack(settings: ["GAIA_WORKER_SLOTS_GAIA": "1000"]) { loaded, fleet, stack in
                    let rows = try await loaded.withStore("gaia bench") { store in
                        try await store.migrate()
                        try fleet.start("dispatcher", name: "dispatcher")
                        try await fleet.awaitReady(store, workers: 0, within: .seconds(60))
                        var rows: [ScaleFigures.Row] = []
                        for count in workers { rows.append(try await measure(loaded, fleet, store, workers: count)) }
                        for count in types {
                            rows.append(try await measure(loaded, fleet, store, workers: 2, types: count))
                        }
                        for size in ledger {
                            let has = try await store.ledgerSize().jobs
                            try await store.fill(finished: size - has, after: has) {
                                Progress.shared.show(
                                    "\(Terminal.grouped($0)) of \(Terminal.grouped(size)) finished jobs")
                            }
                            rows.append(try await measure(loaded, fleet, store, workers: 2))
                        }
                        try await fleet.stop()
                        return rows
                    }
                    return (try await Machine.here(stack, loaded), ScaleFigures(jobs: jobs, rows: rows))
                }
            }
        }

        private func measure(
            _ loaded: FleetConfiguration, _ fleet: Fleet, _ store: FleetStore, workers: Int, types: Int? = nil
        ) async throws -> ScaleFigures.Row {
            let size = try await store.ledgerSize().jobs
            let keys = "\(workers)-\(types ?? 0)-\(size)-"
            let names = (1...workers).map { "worker-\(keys)\($0)" }
            Progress.shared.show(
                "\(workers) workers, \(types ?? 1) types, \(Terminal.grouped(size)) jobs in the ledger …")
            let run = BenchRun(
                loaded, jobs: jobs, keyPrefix: keys,
                types: types.map { BenchWorkerCommand.types[..<$0].map(\.self) } ?? [NoopParameters.type])
            let measured = try await run.measure(afterPublishing: {
                for name in names { try fleet.start(types == nil ? "worker" : "bench worker", name: name) }
            })
            let processor = names.compactMap { fleet.processorSeconds(of: $0) }.reduce(0, +)
            let resident = names.compactMap { fleet.residentBytes(of: $0) }.max() ?? 0
            try await fleet.stop(names)
            return ScaleFigures.Row(
                workers: workers, types: types ?? 1, ledger: size, jobsPerSecond: measured.steadyPerSecond,
                processorMicroseconds: processor * 1e6 / Double(jobs), workerBytes: resident)
        }
    }
}

extension BenchCommand {
    /// `./gaia bench worker`: a worker with handlers for many types, all of them no-op jobs.
    struct BenchWorkerCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "worker", shouldDisplay: false)

        @Option(name: .long)
        var name: String?

        static let typesMax = 1_000
        /// All names have the same length, because Swift stores short strings without allocating memory, which is faster.
        static let types: [JobType] = (typesMax..<2 * typesMax).map { JobType(stringLiteral: "gaia.noop-n\($0).v1") }

        func run() async throws {
            try await report {
                let loaded = try FleetConfiguration(environment: ProcessInfo.processInfo.environment)
                let worker = Worker(
                    try WorkerConfiguration(loaded, name: name),
                    definitions: Self.types.map { NoopParameters.definition.renamed($0) }, logger: loaded.logger)
                try await serve([worker], logger: loaded.logger)
            }
        }
    }
}

/// The results of `./gaia bench scale`.
private struct ScaleFigures: BenchFigures {
    struct Row: Encodable, Sendable {
        let workers, types: Int
        /// Jobs in the ledger before the measurement.
        let ledger: Int
        let jobsPerSecond: Double
        /// Processor time of all workers together per job.
        let processorMicroseconds: Double
        let workerBytes: Int
    }

    let jobs: Int
    let rows: [Row]

    var text: PrintableText {
        Terminal.table(
            ["workers", "types", "jobs in the ledger", "jobs/s", "cpu/job", "largest worker"],
            rows.map {
                [
                    "\($0.workers)", "\($0.types)", Terminal.grouped($0.ledger),
                    Terminal.grouped(Int($0.jobsPerSecond)),
                    String(format: "%.1f µs", $0.processorMicroseconds), Terminal.megabytes($0.workerBytes),
                ]
            }) + "\n\(Terminal.grouped(jobs)) jobs in each measurement, published before the workers start."
            + "\ncpu/job: processor time of all workers."
    }

    var axis: String { "measurement" }
    var panels: [Plot.Panel] {
        [
            Plot.Panel(
                title: "jobs per second",
                curves: [
                    Plot.Curve(name: "jobs/s", rounds: rows.map(\.jobsPerSecond))
                ])
        ]
    }
}
