import ArgumentParser
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore

extension BenchCommand {
    /// `./gaia bench ledger`
    struct Ledger: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Compare the throughput of a ledger with many finished jobs to an empty one.",
            discussion: """
                Starts a private RabbitMQ, and a private PostgreSQL with two databases. One has an empty ledger. The other has a \
                ledger with finished jobs, half of them old enough to be removed. The dispatcher removes these during the \
                measurement. Each round processes the same backlog of no-op jobs with each ledger in turn, so that other load on \
                the machine affects both. The time runs from the start of the worker processes to the last result.
                """)

        @Option(name: .long, help: "The number of finished jobs in the full ledger.")
        var finished = 10_000_000
        @Option(name: .long, help: "The number of jobs in each round, for each ledger.")
        var jobs = 150_000
        @Option(name: .long, help: "The number of rounds.")
        var rounds = 5
        @Option(name: .long, help: "The number of worker processes.")
        var workers = 2
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func validate() throws {
            try checkCounts(finished, jobs, rounds, workers)
        }

        func run() async throws {
            try await report {
                let settings = ["GAIA_WORKER_SLOTS_GAIA": "1000"]
                let figures = try await withBenchStack(settings: settings) { _, _, stack in
                    let environment = stack.environment.merging(settings) { $1 }
                    let logs = "\(stack.directory)/logs"
                    var empty = try await MeasuredLedger("none", environment, stack.database, logs: logs)
                    var full = try await MeasuredLedger("full", environment, stack.database, logs: logs)
                    let before = try await full.store { store in
                        try await store.fill(finished: finished) {
                            Progress.shared.show(
                                "\(Progress.bar($0, of: finished)) \(Terminal.grouped($0)) finished jobs")
                        }
                        return try await store.ledgerSize()
                    }
                    for round in 1...rounds {
                        // The second one finds a warmer broker, so they take turns at being first.
                        if round.isMultiple(of: 2) {
                            try await full.work(round, jobs: jobs, workers: workers)
                            try await empty.work(round, jobs: jobs, workers: workers)
                        } else {
                            try await empty.work(round, jobs: jobs, workers: workers)
                            try await full.work(round, jobs: jobs, workers: workers)
                        }
                    }
                    return LedgerFigures(
                        finished: finished, jobs: jobs, workers: workers, none: empty.rates, full: full.rates,
                        before: before, after: try await full.store { try await $0.ledgerSize() })
                }
                Terminal.print(json ? try Terminal.json(figures) : figures.text)
            }
        }
    }
}

/// One of the two databases, and the rates that were measured with it.
private struct MeasuredLedger {
    private let name: String
    private let fleet: Fleet
    private(set) var rates: [Double] = []

    init(_ name: String, _ environment: [String: String], _ database: PrivateDatabase, logs: String) async throws {
        self.name = name
        let url = try await database.createDatabase("bench_\(name)")
        fleet = try Fleet(environment: environment.merging(["GAIA_DATABASE_URL": url]) { $1 }, logs: "\(logs)/\(name)")
        try await store { _ = try await $0.migrate() }
    }

    func store<Value: Sendable>(_ body: @Sendable (FleetStore) async throws -> Value) async throws -> Value {
        try await fleet.configuration().withStore("gaia bench", body)
    }

    /// Processes a backlog and records the rate.
    mutating func work(_ round: Int, jobs: Int, workers: Int) async throws {
        let run = BenchRun(try fleet.configuration(), jobs: jobs, keyPrefix: "bench-\(round)-")
        // New names in each round. Otherwise the log of an earlier round would say that the process is ready.
        let names = (1...workers).map { "worker-\(round)-\($0)" }
        let dispatcher = "dispatcher-\(round)"
        // It declares the queues that jobs are published to.
        try fleet.start("dispatcher", name: dispatcher)
        try await fleet.awaitOutput(of: [dispatcher], containing: "serves")
        let measured = try await run.measure(afterPublishing: { [fleet] in
            for name in names { try fleet.start("worker", name: name) }
        })
        try await fleet.stop()
        let done = try await store { try await $0.countJobs(keyPrefix: run.keyPrefix) }
        guard done == jobs else {
            throw ProcessFailure(.workFailed, "only \(done) of \(jobs) jobs are finished in the ledger '\(name)'")
        }
        rates.append(measured.jobsPerSecond)
    }
}

/// The results of `./gaia bench ledger`.
private struct LedgerFigures: Encodable, Sendable {
    let finished, jobs, workers: Int
    /// Jobs per second of each round.
    let none, full: [Double]
    /// Of the full ledger, before the first round and after the last.
    let before, after: LedgerSize

    var text: PrintableText {
        func row(_ name: String, _ rates: [Double]) -> [String] {
            [name] + spanCells(rates)
        }
        let ratios = zip(full, none).map { $0 / $1 }
        return Terminal.table(
            ["finished jobs in the ledger", "slowest", "median jobs/s", "fastest"],
            [row("none", none), row(Terminal.grouped(finished), full)])
            + "\n\nfull ledger / empty ledger, in each round: "
            + "\(ratios.map { String(format: "%.2f", $0) }.joined(separator: ", "))"
            + "; median \(String(format: "%.2f", median(ratios)))"
            + "\n\n" + LedgerSize.table([("before", before), ("after", after)])
    }
}

extension LedgerSize {
    /// A table of sizes, one row for each time.
    static func table(_ sizes: [(moment: String, size: LedgerSize)]) -> PrintableText {
        Terminal.table(
            ["ledger", "jobs", "table", "index"],
            sizes.map {
                [
                    $0.moment, Terminal.grouped($0.size.jobs), Terminal.megabytes($0.size.tableBytes),
                    Terminal.megabytes($0.size.indexBytes),
                ]
            })
    }
}
