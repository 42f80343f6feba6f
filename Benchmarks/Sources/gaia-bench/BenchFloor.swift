import AMQPClient
import ArgumentParser
import CFloors
import Dispatch
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import Glibc

extension BenchCommand {
    /// `./gaia bench floor`
    struct Floor: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Compare the workers with the fastest possible loop in C.",
            discussion: """
                Starts private servers and measures their speed from C, with the same client libraries as the workers. First it \
                publishes with confirms, consumes, and claims and completes jobs in batches. Then one loop does all of this, \
                without handlers, leases or retries, in as many threads as there are workers. At the end real workers run on the \
                same servers. Each round measures everything once.

                The loop runs twice. With the ledger's own statements it shows what the workers' code costs. On a table with \
                only a key, a state and a token it also shows what the ledger costs.
                """)

        @Option(name: .long, help: "The number of jobs in each measurement.")
        var jobs = 150_000
        @Option(name: .long, help: "The number of rounds.")
        var rounds = 3
        @Option(name: .long, help: "The number of loops in C, and of workers.")
        var workers = 2
        @Option(name: .long, help: "The number of jobs that a loop handles at once.")
        var batch = 250
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(jobs, rounds, workers, batch)
            if batch > 2_000 {
                throw ValidationError("--batch must be at most 2000, because the broker sends no more at once")
            }
        }

        func run() async throws {
            try await output.run(title: "no-op jobs: workers and plain C") {
                try await withBenchStack(settings: ["GAIA_WORKER_SLOTS_GAIA": "1000"]) { loaded, fleet, stack in
                    let floor = try await FloorBench(loaded, stack, jobs: jobs, workers: workers, batch: batch)
                    var rates: [String: [Double]] = [:]
                    for round in 1...rounds {
                        for measurement in Measurement.allCases {
                            Progress.shared.show("round \(round) of \(rounds): \(measurement.rawValue) …")
                            let rate = try await floor.measure(measurement, round, fleet)
                            rates[measurement.rawValue, default: []].append(rate)
                        }
                    }
                    return (
                        try await Machine.here(stack, loaded),
                        FloorFigures(jobs: jobs, workers: workers, batch: batch, rates: rates)
                    )
                }
            }
        }
    }
}

/// The measurements, in the order of each round.
private enum Measurement: String, CaseIterable {
    case publish = "publish, confirmed"
    case consume = "consume, acknowledged"
    case bareTable = "claim and complete, bare table"
    case ledger = "claim and complete, ledger"
    case bareLoop = "whole loop in C, bare table"
    case ledgerLoop = "whole loop in C, ledger"
    case workers = "workers"

    func settings(_ figures: FloorFigures) -> String {
        switch self {
        case .publish: "1 connection, 300 bytes, at most 500 unconfirmed"
        case .consume: "1 connection, prefetch 500, acknowledged by \(figures.batch)"
        case .bareTable, .ledger: "1 connection, batches of \(figures.batch), synchronous commit"
        case .bareLoop, .ledgerLoop: "\(figures.workers) threads, batches of \(figures.batch), results of 300 bytes"
        case .workers: "\(figures.workers) processes, 1,000 slots each"
        }
    }
}

/// The measurements, on the same servers.
private struct FloorBench {
    private static let queue = "gaia.floor"
    private static let bytes: Int32 = 300

    private let loaded: FleetConfiguration
    private let amqp: AMQPConfiguration
    private let database: String
    private let jobs, workers, batch: Int

    init(_ loaded: FleetConfiguration, _ stack: Stack, jobs: Int, workers: Int, batch: Int) async throws {
        (self.loaded, self.jobs, self.workers, self.batch) = (loaded, jobs, workers, batch)
        amqp = try loaded.amqp("gaia bench")
        database = stack.environment["GAIA_DATABASE_URL"] ?? ""
        try await loaded.withStore("gaia bench") { store in
            try await store.migrate()
            try await store.makeBareTable()
        }
        var topology = FleetBroker.topology(subsystems: [NoopParameters.type.subsystem])
        topology.queues.append(AMQPQueue(name: Self.queue, arguments: ["x-queue-type": .string("quorum")]))
        try await AMQPSession.withConnection(amqp) { [topology] in try await $0.declare(topology) }
    }

    /// Registers a new worker each time. It does not renew its lease, so the dispatcher of the last round ended the epoch of
    /// the one before.
    private func ledger() async throws -> FloorStatements {
        try await loaded.withStore("gaia bench") { try await $0.floorStatements() }
    }

    /// - Returns: jobs or messages per second.
    func measure(_ measurement: Measurement, _ round: Int, _ fleet: Fleet) async throws -> Double {
        // Unique keys for each measurement.
        let prefix = "\(measurement)-\(round)-"
        let (jobs, batch) = (jobs, batch)
        switch measurement {
        case .publish:
            return try await rate { broker, _, seconds in
                gaia_floor_publish(&broker, Self.queue, prefix, jobs, Self.bytes, 500, &seconds)
            }
        case .consume:
            return try await rate { broker, _, seconds in
                gaia_floor_consume(&broker, Self.queue, jobs, 500, Int32(batch), &seconds)
            }
        case .bareTable:
            return try await rate(.bare) { _, ledger, seconds in
                gaia_floor_settle(&ledger, prefix, jobs, Int32(batch), &seconds)
            }
        case .ledger:
            return try await rate(try await ledger()) { _, ledger, seconds in
                gaia_floor_settle(&ledger, prefix, jobs, Int32(batch), &seconds)
            }
        case .bareLoop: return try await loop(.bare, prefix)
        case .ledgerLoop: return try await loop(try await ledger(), prefix)
        case .workers: return try await work(fleet, prefix, round)
        }
    }

    private typealias Call =
        @Sendable (inout gaia_floor_broker, inout gaia_floor_ledger, inout Double) -> UnsafeMutablePointer<CChar>?

    /// Calls C on a thread of Dispatch, since it blocks. The strings stay valid until the call ends.
    @discardableResult
    private func seconds(_ statements: FloorStatements, _ call: @escaping Call) async throws -> Double {
        let endpoint = amqp.endpoints[0]
        let texts = [
            endpoint.host, amqp.virtualHost, amqp.user, amqp.password, database, statements.claim, statements.complete,
        ]
        return try await withCheckedThrowingContinuation { continuation in
            DispatchQueue.global().async {
                let copies = texts.map { strdup($0) }
                defer { for copy in copies { free(copy) } }
                let lasting = copies.compactMap { UnsafePointer($0) }
                guard lasting.count == texts.count else { preconditionFailure("out of memory") }
                var broker = gaia_floor_broker(
                    host: lasting[0], port: Int32(endpoint.port), virtual_host: lasting[1], user: lasting[2],
                    password: lasting[3])
                var ledger = gaia_floor_ledger(connection: lasting[4], claim: lasting[5], complete: lasting[6])
                var seconds = 0.0
                if let text = call(&broker, &ledger, &seconds) {
                    continuation.resume(throwing: ProcessFailure(.workFailed, String(cString: text)))
                    free(text)
                } else {
                    continuation.resume(returning: seconds)
                }
            }
        }
    }

    private func rate(_ statements: FloorStatements = .bare, _ call: @escaping Call) async throws -> Double {
        Double(jobs) / (try await seconds(statements, call))
    }

    /// Runs the loops in C on a backlog, and counts their results in the same way as the workers' results.
    private func loop(_ statements: FloorStatements, _ prefix: String) async throws -> Double {
        let batch = Int32(batch)
        let run = BenchRun(loaded, jobs: jobs, keyPrefix: prefix)
        let signals = (1...workers).map { _ in AsyncStream.makeStream(of: Never.self) }
        return try await withThrowingTaskGroup(of: Double?.self) { group in
            for signal in signals {
                group.addTask {
                    for await _ in signal.stream {}
                    try await seconds(statements) { broker, ledger, seconds in
                        var count = 0
                        return gaia_floor_loop(
                            &broker, &ledger, FleetBroker.jobsQueue(NoopParameters.type.subsystem),
                            FleetBroker.resultsExchange, "\(NoopParameters.type).succeeded", Self.bytes, batch, 2,
                            &count,
                            &seconds)
                    }
                    return nil
                }
            }
            group.addTask {
                try await run.measure(afterPublishing: { for signal in signals { signal.continuation.finish() } })
                    .steadyPerSecond
            }
            var rate = 0.0
            for try await part in group { rate = part ?? rate }
            return rate
        }
    }

    private func work(_ fleet: Fleet, _ prefix: String, _ round: Int) async throws -> Double {
        let run = BenchRun(loaded, jobs: jobs, keyPrefix: prefix)
        let measured = try await run.measure(afterPublishing: {
            try fleet.start("dispatcher", name: "dispatcher-\(round)")
            for number in 1...workers { try fleet.start("worker", name: "worker-\(round)-\(number)") }
        })
        try await fleet.stop()
        return measured.steadyPerSecond
    }
}

/// The results of `./gaia bench floor`.
private struct FloorFigures: BenchFigures {
    let jobs, workers, batch: Int
    /// Jobs or messages per second of each round.
    let rates: [String: [Double]]

    private func rates(_ measurement: Measurement) -> [Double] { rates[measurement.rawValue] ?? [] }

    /// The workers' rate as a share of the loop's, in each round.
    private func share(of measurement: Measurement) -> String {
        let shares = zip(rates(.workers), rates(measurement)).map { $0 / $1 }
        return shares.map { String(format: "%.2f", $0) }.joined(separator: ", ")
            + String(format: "; median %.2f", median(shares))
    }

    var text: PrintableText {
        Terminal.table(
            ["measurement", "slowest", "median/s", "fastest", "settings"],
            Measurement.allCases.map { measurement in
                [measurement.rawValue] + spanCells(rates(measurement)) + [measurement.settings(self)]
            })
            + "\n\n\(Terminal.grouped(jobs)) persistent messages in each measurement, on quorum queues."
            + "\nworkers / loop in C with the ledger, in each round: \(share(of: .ledgerLoop))"
            + "\nworkers / loop in C on a bare table, in each round: \(share(of: .bareLoop))"
    }

    var axis: String { "round" }
    var panels: [Plot.Panel] {
        func panel(_ title: String, _ measurements: [Measurement]) -> Plot.Panel {
            Plot.Panel(
                title: title,
                curves: measurements.map { measurement in
                    Plot.Curve(name: measurement.rawValue, rounds: rates(measurement))
                })
        }
        return [
            panel("broker, messages per second", [.publish, .consume]),
            panel("database, jobs per second", [.bareTable, .ledger]),
            panel("whole loop, jobs per second", [.bareLoop, .ledgerLoop, .workers]),
        ]
    }
}
