import AMQPClient
import ArgumentParser
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import Foundation

extension BenchCommand {
    /// `./gaia bench peers`
    struct Peers: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Compare the speed with other job queues on this machine.",
            discussion: """
                Starts private servers. Each round processes the same number of no-op jobs with GAIA and with each installed \
                system. All jobs are published first. The time starts when 5 % of the jobs are done, so the start of the \
                processes does not count.

                Each system has its default settings, except that it must not lose a job when a worker stops normally. The \
                output lists what each system guarantees. With --tuned, some systems are measured again with their fastest \
                settings for no-op jobs: hundreds of prefetched jobs per process, and processes that run one job at a time.

                The programs for the other systems are in Benchmarks/peers. './gaia bench peers' installs their packages.
                """)

        @Option(name: .long, help: "The number of jobs for each system in each round.")
        var jobs = 100_000
        @Option(name: .long, help: "The number of rounds.")
        var rounds = 3
        @Option(name: .long, help: "The number of worker processes of each system.")
        var processes = 2
        @Option(name: .long, help: "The systems to measure, separated by commas.")
        var only = Self.all.joined(separator: ",")
        @Option(name: .long, help: ArgumentHelp("A Python interpreter that has the packages.", valueName: "file"))
        var python = "python3"
        @Option(
            name: .long,
            help: ArgumentHelp("The directory of the programs for the other systems.", valueName: "directory"))
        var scripts = "Benchmarks/peers"
        @Flag(name: .long, help: "Also measure the other systems with their fastest settings for no-op jobs.")
        var tuned = false
        @OptionGroup var output: BenchOutput

        static let all = ["sidekiq", "dramatiq", "taskiq", "celery", "procrastinate"]
        /// The systems that can be made faster. For Sidekiq, no setting made a difference.
        private static let tunable: Set<String> = ["dramatiq", "taskiq", "celery", "procrastinate"]

        private var names: [String] { only.split(separator: ",").map(String.init) }

        /// The other systems to measure.
        private var peers: [(name: String, isTuned: Bool)] {
            names.flatMap { name in
                tuned && Self.tunable.contains(name) ? [(name, false), (name, true)] : [(name, false)]
            }
        }

        func validate() throws {
            try checkCounts(jobs, rounds, processes)
            for name in names where !Self.all.contains(name) {
                throw ValidationError(
                    "--only: unknown system '\(name)'. Available: \(Self.all.joined(separator: ", "))")
            }
        }

        func run() async throws {
            let program = "\(scripts)/peers.py"
            try await output.run(title: "no-op jobs per second, \(processes) processes each") {
                guard FileManager.default.isReadableFile(atPath: program) else {
                    throw ProcessFailure(
                        .usage, "\(program) does not exist. Run this in the project's directory, or set --scripts."
                    )
                }
                return try await withBenchStack(settings: ["GAIA_WORKER_SLOTS_GAIA": "1000"]) { loaded, fleet, stack in
                    _ = try await loaded.withStore("gaia bench") { try await $0.migrate() }
                    try await AMQPSession.withConnection(try loaded.amqp("gaia bench")) {
                        try await $0.declare(FleetBroker.topology(subsystems: [NoopParameters.type.subsystem]))
                    }
                    var rows: [String: PeerRow] = [:]
                    for round in 1...rounds {
                        Progress.shared.show("round \(round) of \(rounds): gaia …")
                        rows.add(try await own(loaded, fleet, round))
                        for peer in peers {
                            let title = Self.title(peer)
                            Progress.shared.show("round \(round) of \(rounds): \(title) …")
                            rows.add(try await measure(peer, title, program, stack))
                        }
                    }
                    return (
                        try await Machine.here(stack, loaded),
                        PeerFigures(
                            jobs: jobs, processes: processes,
                            rows: (["gaia"] + peers.map(Self.title)).compactMap { rows[$0] })
                    )
                }
            }
        }

        private func own(_ loaded: FleetConfiguration, _ fleet: Fleet, _ round: Int) async throws -> PeerRow {
            let run = BenchRun(loaded, jobs: jobs, keyPrefix: "peers-\(round)-")
            let measured = try await run.measure(afterPublishing: {
                try fleet.start("dispatcher", name: "dispatcher-\(round)")
                for number in 1...processes { try fleet.start("worker", name: "worker-\(round)-\(number)") }
            })
            try await fleet.stop()
            return PeerRow(
                peer: "gaia", version: FleetModel.version, broker: "RabbitMQ, quorum queue; PostgreSQL",
                settings: "\(processes) processes, 1,000 slots each",
                keeps:
                    "no confirmed job is lost, one outcome per job; synchronous commits; results stored and confirmed",
                rates: [measured.steadyPerSecond], trouble: nil)
        }

        private static func title(_ peer: (name: String, isTuned: Bool)) -> String {
            peer.isTuned ? "\(peer.name), tuned" : peer.name
        }

        private func measure(
            _ peer: (name: String, isTuned: Bool), _ title: String, _ program: String, _ stack: Stack
        ) async throws -> PeerRow {
            let child = try ChildProcess.start(
                executable: python,
                arguments: [
                    program, peer.name, "--jobs", "\(jobs)", "--processes", "\(processes)", "--directory",
                    "\(stack.directory)/peers", "--amqp-url", stack.environment["GAIA_AMQP_URL"] ?? "",
                    "--database-url",
                    stack.environment["GAIA_DATABASE_URL"] ?? "",
                ] + (peer.isTuned ? ["--tuned"] : []), output: .capture)
            let status = await child.exitStatus()
            let lines = child.capturedOutput.split(separator: "\n")
            guard status.isSuccess, let line = lines.last(where: { $0.hasPrefix("{") }) else {
                // A system that is not installed gets an empty row, and the others are still measured.
                return PeerRow(peer: title, trouble: lines.last.map(String.init) ?? "\(status)")
            }
            struct Line: Decodable {
                let version, broker, settings, keeps: String
                let jobsPerSecond: Double
            }
            let decoder = JSONDecoder()
            decoder.keyDecodingStrategy = .convertFromSnakeCase
            let measured = try decoder.decode(Line.self, from: Data(line.utf8))
            return PeerRow(
                peer: title, version: measured.version, broker: measured.broker, settings: measured.settings,
                keeps: measured.keeps, rates: [measured.jobsPerSecond], trouble: nil)
        }
    }
}

/// One system, and its jobs per second in each round.
private struct PeerRow: Encodable, Sendable {
    let peer: String
    var version = ""
    var broker = ""
    var settings = ""
    /// What it guarantees, such as whether it can lose or repeat jobs.
    var keeps = ""
    var rates: [Double] = []
    /// Why it was not measured.
    var trouble: String?
}

extension [String: PeerRow] {
    fileprivate mutating func add(_ row: PeerRow) {
        var row = row
        row.rates = (self[row.peer]?.rates ?? []) + row.rates
        row.trouble = row.trouble ?? self[row.peer]?.trouble
        self[row.peer] = row
    }
}

/// The results of `./gaia bench peers`.
private struct PeerFigures: BenchFigures {
    let jobs, processes: Int
    let rows: [PeerRow]

    var text: PrintableText {
        let own = rows.first?.rates ?? []
        return Terminal.table(
            ["system", "version", "slowest", "median jobs/s", "fastest", "gaia's speed / this"],
            rows.map { row in
                let ratio = zip(own, row.rates).map { $0 / $1 }
                return [row.peer, row.version]
                    + (row.rates.isEmpty ? ["", "not measured", ""] : spanCells(row.rates)) + [
                        row.peer == "gaia" || ratio.isEmpty ? "" : String(format: "%.1f ×", median(ratio))
                    ]
            })
            + "\n\n"
            + rows.map { row in
                "\(row.peer): \(row.trouble ?? "\(row.broker); \(row.settings); guarantees: \(row.keeps)")"
            }.joined(separator: "\n")
    }

    var axis: String { "round" }
    var panels: [Plot.Panel] {
        [
            Plot.Panel(
                title: "no-op jobs per second",
                curves: rows.map { row in
                    Plot.Curve(name: row.peer, rounds: row.rates)
                })
        ]
    }
}
