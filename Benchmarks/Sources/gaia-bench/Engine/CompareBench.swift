import AMQPClient
import ArgumentParser
import FleetBroker
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import PullWorkersFeature

struct CompareBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "compare", abstract: "Compare the workers with a loop in C, or with other job queues.",
        discussion: """
            All process the same backlog of no-op jobs in turns. The time starts when 5 % of the jobs are done.

            The loop in C has no handlers, leases or retries. With the ledger's own statements it shows what the workers' code \
            costs. On a table with only a key, a state and a token it also shows what the ledger costs. Its steps are also \
            measured alone, on one connection.

            With --peers, each system has its default settings, except that it must not lose a job when a worker stops normally. \
            The programs for them are in Benchmarks/peers, and ./gaia installs their packages. The peers that begin with pull are \
            our own workers in Python. pull is the default pool of processes, pull-threads has 100 threads in each process, and \
            pull-async has 100 async handlers. pull-single has one job per request, from 20 workers with one slot. \
            The peer pull-unread is pull without a subscriber to the results. Processor time is that of the whole machine; \
            for systems on PostgreSQL, the time of its processes is also shown alone. WAL bytes leave out the storing of the jobs.
            """)

    enum Peer: String, CaseIterable, ExpressibleByArgument {
        case sidekiq, dramatiq, taskiq, celery, procrastinate, pgqueuer, bullmq, pull
        case pullThreads = "pull-threads"
        case pullAsync = "pull-async"
        case pullUnread = "pull-unread"
        case pullSingle = "pull-single"

        /// For Sidekiq, no setting made a difference. Those after Procrastinate have only their fast settings.
        var canBeTuned: Bool { [.dramatiq, .taskiq, .celery, .procrastinate].contains(self) }

        var isOurs: Bool { [.pull, .pullThreads, .pullAsync, .pullUnread, .pullSingle].contains(self) }
    }

    private enum Case {
        case workers, broker
        case loop(isBare: Bool)
        case peer(Peer, isTuned: Bool)
    }

    @Option(help: "The number of jobs in each measurement.")
    var jobs = 150_000
    @Option(help: "The number of rounds.")
    var rounds = 3
    @Option(help: "The number of worker processes of each system, and of loops in C.")
    var workers = 2
    @Option(help: "The number of jobs that a loop in C handles at once.")
    var batch = 250
    @Flag(help: "Compare with other job queues instead of C.")
    var peers = false
    @Option(parsing: .upToNextOption, help: "For --peers: the systems to measure.")
    var only = Peer.allCases
    @Flag(help: "For --peers: also measure their fastest settings, with hundreds of prefetched jobs per process.")
    var tuned = false
    @Option(help: "For --peers: a Python interpreter that has the packages.")
    var python = "python3"
    @Option(help: "For --peers: a Python interpreter that has BullMQ.")
    var bullmqPython = "python3"
    @Option(help: "For --peers: the directory of the programs.")
    var scripts = "Benchmarks/peers"
    @OptionGroup var output: OutputOptions

    func validate() throws {
        try checkCounts(jobs, rounds, workers)
        // The broker sends no more at once.
        try check("batch", [batch], in: 1...2_000)
        if peers, !FileManager.default.isReadableFile(atPath: "\(scripts)/peers.py") {
            throw ValidationError("--scripts: \(scripts)/peers.py does not exist")
        }
    }

    private var others: [Case] {
        guard peers else { return [.broker, .loop(isBare: true), .loop(isBare: false)] }
        return only.flatMap { peer in
            (tuned && peer.canBeTuned ? [false, true] : [false]).map { Case.peer(peer, isTuned: $0) }
        }
    }

    func measure(_ report: Report) async throws {
        try await Lab.run(report, settings: Lab.manySlots) { lab in
            let floor = LedgerFloor(lab: lab, jobs: jobs, batch: Int32(batch))
            try await floor.prepare()
            try await inTurns([.workers] + others, rounds: rounds) { try await measure($0, $1, lab, floor) }
        }
        let rates = report.contents.rows.filter { $0.unit == "jobs/s" }.map(\.name)
        for name in rates where name != "gaia" && (peers || name.hasPrefix("whole loop")) {
            report.addRatio("gaia", to: name)
        }
        for peer in [Peer.pull, .pullAsync, .pullUnread] {
            for figure in ["", ": PostgreSQL"] {
                report.addRatio(peer.rawValue + figure, to: Peer.pgqueuer.rawValue + figure)
            }
        }
        report.addRatio(Peer.pull.rawValue, to: Peer.celery.rawValue)
        report.addRatio(Peer.pullSingle.rawValue, to: Peer.bullmq.rawValue)
        report.note(
            "gaia: no confirmed job is lost, one outcome per job; synchronous commits; results stored and confirmed")
    }

    private func measure(_ one: Case, _ keys: String, _ lab: Lab, _ floor: LedgerFloor) async throws {
        switch one {
        case .workers:
            let outcome = try await lab.run(backlog: Load(count: jobs, keys: keys)) {
                try lab.launch("dispatcher")
                return try lab.launch("worker", count: workers)
            }
            try await lab.fleet.stop()
            lab.report.add("gaia", outcome.steadyPerSecond, "jobs/s")
        case .broker:
            lab.report.add("publish 300 bytes, confirmed", try await floor.publish(keys), "messages/s")
            lab.report.add("consume, acknowledged", try await floor.consume(), "messages/s")
        case .loop(let isBare):
            // The statements name a new worker each time, because a dispatcher has ended the epoch of the one before.
            let (name, sql) =
                try await isBare ? ("bare table", FloorStatements.bare) : ("ledger", lab.store.floorStatements())
            lab.report.add(
                "claim and complete, \(name)", try await floor.claimAndComplete(sql, "alone-\(keys)"), "jobs/s")
            lab.report.add("whole loop in C, \(name)", try await floor.loop(sql, keys, threads: workers), "jobs/s")
        case .peer(let peer, _) where peer.isOurs: try await measurePull(peer, keys, lab)
        case .peer(let peer, let isTuned): try await measure(peer, isTuned: isTuned, lab)
        }
    }

    /// Publishes the jobs and checks that all succeed. pull_app.py starts its workers when all jobs are in the backlog.
    private func measurePull(_ peer: Peer, _ keys: String, _ lab: Lab) async throws {
        let load = Load(count: jobs, keys: keys, kinds: [JobKind("pulled.noop.v1", "{}")])
        try await lab.store.serveByPull("pulled")
        try await AMQPSession.withConnection(lab.amqp) {
            try await $0.declare(FleetBroker.topology(subsystems: ["pulled"]))
        }
        let secret = AccessSecret.random()
        _ = try await lab.store.addToken("\(keys)pull", secret: secret, grants: [Grant("work", "pulled")])
        try await lab.start(workers: 0)
        let variables = ["GAIA_URL": "http://\(try await lab.fleet.startWeb())", "GAIA_TOKEN": secret]
        async let failures = publish(load, readsResults: peer != .pullUnread, lab)
        guard try await measure(peer, isTuned: false, lab, variables: variables) else {
            throw failure(lab.report.contents.notes.last ?? "\(peer.rawValue) was not measured")
        }
        if let failed = try await failures.first { throw failure("a job has failed: \(failed)") }
        try await lab.wait(for: jobs, "succeeded jobs") { try await lab.store.countJobs(keyPrefix: keys) }
        try await lab.fleet.stop()
        // The next turn reads the address of its gaia web from this log.
        try FileManager.default.removeItem(atPath: lab.fleet.logFile(of: "web"))
    }

    /// - Returns: the failures among the results that were read.
    private func publish(_ load: Load, readsResults: Bool, _ lab: Lab) async throws -> [String] {
        if readsResults { return try await lab.run(load).failures }
        try await lab.publish(load)
        return []
    }

    private struct PeerOutput: Decodable {
        let version, broker, settings, keeps: String
        let jobsPerSecond, processorMicroseconds, databaseMicroseconds, walBytes: Double
    }

    /// - Returns: whether the peer was measured.
    @discardableResult
    private func measure(_ peer: Peer, isTuned: Bool, _ lab: Lab, variables: [String: String] = [:]) async throws
        -> Bool
    {
        let (name, environment) = (isTuned ? "\(peer.rawValue), tuned" : peer.rawValue, lab.stack.environment)
        let program: Peer = peer == .pullUnread ? .pull : peer
        let database = try Stack.status(directory: lab.stack.directory).databaseProcessID ?? 0
        let arguments: [String] = [
            "\(scripts)/peers.py", program.rawValue, "--jobs", "\(jobs)", "--processes", "\(workers)",
            "--directory", "\(lab.stack.directory)/peers", "--amqp-url", environment["GAIA_AMQP_URL"] ?? "",
            "--database-url", environment["GAIA_DATABASE_URL"] ?? "", "--database-pid", "\(database)",
        ]
        let child = try ChildProcess.start(
            executable: peer == .bullmq ? bullmqPython : python, arguments: arguments + (isTuned ? ["--tuned"] : []),
            environment: ProcessInfo.processInfo.environment.merging(variables) { $1 }, output: .capture)
        let status = await child.exitStatus()
        let lines = child.capturedOutput.split(separator: "\n")
        guard status.isSuccess, let line = lines.last(where: { $0.hasPrefix("{") }) else {
            // If a system is not installed, the others are still measured.
            lab.report.note("\(name) was not measured: \(lines.last.map(String.init) ?? "\(status)")")
            return false
        }
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        let said = try decoder.decode(PeerOutput.self, from: Data(line.utf8))
        lab.report.add(name, said.jobsPerSecond, "jobs/s")
        lab.report.add("\(name): processor time", said.processorMicroseconds, "µs/job")
        if said.databaseMicroseconds > 0 { lab.report.add("\(name): PostgreSQL", said.databaseMicroseconds, "µs/job") }
        if said.walBytes > 0 { lab.report.add("\(name): WAL", said.walBytes, "bytes/job") }
        lab.report.note("\(name): version \(said.version); \(said.broker); \(said.settings); guarantees: \(said.keeps)")
        return true
    }
}
