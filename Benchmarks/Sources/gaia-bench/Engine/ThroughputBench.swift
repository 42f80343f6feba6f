import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStore
import FleetWorker
import Foundation

struct ThroughputBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "throughput",
        abstract: "No-op jobs per second, by the number of workers, types and finished jobs.",
        discussion: """
            Each job goes through a quorum queue and is claimed and completed in PostgreSQL with synchronous commits. Its result \
            is confirmed before its delivery is acknowledged. The time runs from the first publish to the last result. With \
            --backlog, it starts with the worker processes. The steady rate leaves out the first 5 % of the jobs.

            Each round measures all combinations of --workers, --types, --finished and --with, and compares them with the first.
            """)

    @Option(help: "The number of jobs in each measurement.")
    var jobs = 200_000
    @Option(parsing: .upToNextOption, help: "The numbers of worker processes.")
    var workers = [2]
    @Option(parsing: .upToNextOption, help: "The numbers of job types. Without it, the workers are those of gaia.")
    var types: [Int] = []
    @Option(
        parsing: .upToNextOption,
        help: "The numbers of finished jobs at the start, each in its own ledger. The dispatcher removes half of them.")
    var finished = [0]
    @Option(parsing: .upToNextOption, help: "What the jobs have: nothing, one of 10,000 subjects, or ten log lines.")
    var with = [Extra.nothing]
    @Option(help: "The number of jobs that a worker runs at once.")
    var slots = 1_000
    @Option(help: "The number of rounds.")
    var rounds = 1
    @Flag(help: "Publish all jobs before the workers start, as after an outage.")
    var backlog = false
    @Flag(help: "Run the broker with its management plugin, whose statistics slow it down.")
    var management = false
    @OptionGroup var output: OutputOptions

    enum Extra: String, ExpressibleByArgument, CaseIterable {
        case nothing, subject, log
    }

    private struct Case {
        let lab: Lab
        let workers: Int
        let types: Int?
        let extra: Extra
        let name: String
    }

    func validate() throws {
        try checkCounts(jobs, slots, rounds)
        try check("workers", workers)
        try check("types", types + [1], in: 1...ManyTypesWorker.types.count)
        try check("finished", finished, in: 0...1_000_000_000)
    }

    func measure(_ report: Report) async throws {
        try await Lab.run(report, settings: ["GAIA_WORKER_SLOTS_GAIA": "\(slots)"], management: management) {
            try await measure([$0])
        }
    }

    /// Adds a lab for each further ledger, and then measures.
    private func measure(_ labs: [Lab]) async throws {
        guard labs.count == finished.count else {
            return try await labs[0].withDatabase("bench_\(labs.count)") { try await measure(labs + [$0]) }
        }
        var cases: [Case] = []
        for (lab, size) in zip(labs, finished) {
            try await lab.fill(finished: size)
            try await noteSize(of: lab, size, "before")
            for count in workers {
                for types in types.isEmpty ? [nil] : types.map(Optional.some) {
                    for extra in with {
                        let parts = [
                            "\(count) workers", types.map { "\($0) types" },
                            finished == [0] ? nil : "\(Terminal.grouped(size)) finished",
                            extra == .nothing ? nil : "with \(extra)",
                        ]
                        cases.append(
                            Case(
                                lab: lab, workers: count, types: types, extra: extra,
                                name: parts.compactMap(\.self).joined(separator: ", ")))
                    }
                }
            }
        }
        try await inTurns(cases, rounds: rounds) { try await measure($0, keys: $1, isOnly: cases.count * rounds == 1) }
        for other in cases.dropFirst() { labs[0].report.addRatio(other.name, to: cases[0].name) }
        for (lab, size) in zip(labs, finished) { try await noteSize(of: lab, size, "after") }
    }

    private func measure(_ one: Case, keys: String, isOnly: Bool) async throws {
        let (lab, report, name) = (one.lab, one.lab.report, one.name)
        var load = Load(count: jobs, keys: keys)
        load.kinds = (one.types.map { Array(ManyTypesWorker.types.prefix($0)) } ?? [NoopParameters.type]).map { type in
            var kind = JobKind(type, one.extra == .log ? #"{"lines":10}"# : "{}")
            kind.subjects = one.extra == .subject ? 10_000 : 0
            return kind
        }
        var names: [String] = []
        func launch() throws -> [String] {
            names = try lab.launch("worker", count: one.workers, program: one.types == nil ? "gaia" : "gaia-bench")
            return names
        }
        try lab.launch("dispatcher")
        _ = try launch()
        try await lab.awaitReady(workers: one.workers)
        let idle = lab.largest(names)
        if backlog { try await lab.fleet.stop(names) }
        let outcome = try await backlog ? lab.run(backlog: load, start: launch) : lab.run(load, workers: names)
        let processor = names.compactMap { lab.fleet.processorSeconds(of: $0) }.reduce(0, +)
        try await lab.fleet.stop()
        let done = try await lab.store.countJobs(keyPrefix: keys)
        guard done == jobs else { throw failure("only \(done) of \(jobs) jobs are finished in the ledger") }
        report.add(name, outcome.jobsPerSecond, "jobs/s")
        report.add("\(name): steady", outcome.steadyPerSecond, "jobs/s")
        report.add("\(name): published", Double(jobs) / outcome.publishingSeconds, "jobs/s")
        report.add("\(name): processor time of all workers", processor * 1e6 / Double(jobs), "µs/job")
        report.add("\(name): largest worker, idle", bytes: idle)
        report.add("\(name): largest worker, at load", bytes: outcome.workerBytes)
        guard isOnly else { return }
        let rates = zip(outcome.course, outcome.course.dropFirst()).map {
            Double($1.done - $0.done) / ($1.seconds - $0.seconds)
        }
        report.add("results, four samples a second", rates, "jobs/s")
    }

    private func noteSize(of lab: Lab, _ finished: Int, _ moment: String) async throws {
        guard finished > 0 else { return }
        let size = try await lab.store.ledgerSize()
        lab.report.note(
            "The ledger of \(Terminal.grouped(finished)) \(moment): \(Terminal.grouped(size.jobs)) jobs, table "
                + "\(Terminal.megabytes(size.tableBytes)), index \(Terminal.megabytes(size.indexBytes)).")
    }
}

/// A worker with handlers for many types, all of them no-op jobs.
struct ManyTypesWorker: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "worker", shouldDisplay: false)

    /// All names have the same length, because Swift stores short strings without allocating memory, which is faster.
    static let types: [JobType] = (1_000..<2_000).map { JobType(stringLiteral: "gaia.noop-n\($0).v1") }

    @Option var name: String?

    func run() async throws {
        let loaded = try FleetConfiguration(environment: ProcessInfo.processInfo.environment)
        let worker = Worker(
            try WorkerConfiguration(loaded, name: name),
            definitions: Self.types.map { NoopParameters.definition.renamed($0) }, logger: loaded.logger)
        try await serve([worker], logger: loaded.logger)
    }
}
