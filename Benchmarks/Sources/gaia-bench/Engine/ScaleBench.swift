import AMQPClient
import ArgumentParser
import FleetLab
import FleetModel
import FleetStack

struct ScaleBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "scale", abstract: "Jobs that wait 100 ms, by the number of workers.",
        discussion: """
            At the ideal rate, each slot runs ten jobs a second. The jobs are published first, and there are more than the \
            workers can run. The time starts one second after all workers are ready. The shares of processor time add up to \
            100 % for PostgreSQL, the workers and the broker. Busy cores are those of the whole machine.
            """)

    @Option(parsing: .upToNextOption, help: "The numbers of worker processes.")
    var workers = [1, 2, 4, 8, 16]
    @Option(help: "The number of jobs that a worker runs at once.")
    var slots = 20
    @Option(help: "The seconds of each measurement.")
    var seconds = 5
    @Option(help: "The number of rounds.")
    var rounds = 1
    @OptionGroup var output: OutputOptions

    private static let jobMilliseconds = 100
    /// The backlog lasts this much longer than a measurement, because the first workers run jobs while the others start.
    private static let spareSeconds = 10
    private static let parts = ["PostgreSQL", "workers", "broker"]

    private struct Sample {
        let time: ContinuousClock.Instant
        let results: Int
        let cores: [(busy: Double, all: Double)]
        /// For each of ``ScaleBench/parts``.
        let processorSeconds: [Double]

        /// - Parameter processes: those of each part. Their descendants count too.
        init(results: Int, processes: [[Int32]]) throws {
            time = .now
            self.results = results
            cores = try ProcessTable.coreTicks()
            let table = try ProcessTable()
            processorSeconds = processes.map { table.seconds(of: $0) }
        }
    }

    func validate() throws {
        try checkCounts(rounds)
        try check("workers", workers, in: 1...100)
        try check("slots", [slots], in: 1...1_000)
        try check("seconds", [seconds], in: 1...3_600)
    }

    func measure(_ report: Report) async throws {
        let settings = ["GAIA_WORKER_SUBSYSTEMS": "gaia", "GAIA_WORKER_SLOTS_GAIA": "\(slots)"]
        try await Lab.run(report, settings: settings, databaseSettings: ["max_connections": "500"]) { lab in
            try await inTurns(workers, rounds: rounds) { try await measure(workers: $0, keys: $1, lab) }
        }
    }

    private func idealRate(_ workers: Int) -> Int { workers * slots * 1_000 / Self.jobMilliseconds }

    private func measure(workers count: Int, keys: String, _ lab: Lab) async throws {
        let kind = JobKind(NoopParameters.type, #"{"ms":\#(Self.jobMilliseconds)}"#)
        try await lab.publish(Load(count: idealRate(count) * (seconds + Self.spareSeconds), keys: keys, kinds: [kind]))
        let (first, last) = try await sample(lab, workers: try await lab.start(workers: count))
        try await lab.fleet.stop()
        try await AMQPSession.withConnection(lab.amqp) { try await $0.purge(Lab.noopQueue) }

        let (report, name) = (lab.report, "\(count) workers")
        let rate = Double(last.results - first.results) / (last.time - first.time).inSeconds
        report.add(name, rate, "jobs/s")
        report.add("\(name): share of the ideal rate", rate / Double(idealRate(count)), "ratio")
        let used: [Double] = zip(first.processorSeconds, last.processorSeconds).map { $1 - $0 }
        let total = used.reduce(0, +)
        for (part, time) in zip(Self.parts, used) { report.add("\(name): \(part)", time / total * 100, "% of CPU") }
        let busy: [Double] = zip(first.cores, last.cores).map { ($1.busy - $0.busy) / ($1.all - $0.all) }
        report.add("\(name): busy cores", busy.reduce(0, +), "cores")
    }

    /// Reads the results of running workers, and takes a sample at each end of the measurement.
    private func sample(_ lab: Lab, workers names: [String]) async throws -> (Sample, Sample) {
        let servers = try Stack.status(directory: lab.stack.directory)
        guard let database = servers.databaseProcessID, let broker = servers.brokerProcessID else {
            throw failure("a server has ended")
        }
        let processes: [[Int32]] = [[database], names.compactMap { lab.fleet.processID(of: $0) }, [broker]]
        var samples: [Sample] = []
        try await lab.withResults { results in
            var (count, due) = (0, ContinuousClock.now + .seconds(1))
            try await results.read { batch in
                if let failed = batch.compactMap(\.failure).first { throw failure("a job has failed: \(failed)") }
                count += batch.count
                guard ContinuousClock.now >= due else { return false }
                due = ContinuousClock.now + .seconds(seconds)
                samples.append(try Sample(results: count, processes: processes))
                return samples.count == 2
            }
        }
        try lab.checkProcesses()
        return (samples[0], samples[1])
    }

    var axis: String { "workers" }

    func panels(of contents: Report.Contents) -> [Plot.Panel] {
        func curve(_ name: String, _ value: (Int) -> Double) -> Plot.Curve {
            Plot.Curve(name: name, points: workers.sorted().map { (x: Double($0), y: value($0)) })
        }
        func median(_ name: String) -> Double { contents.rows.first { $0.name == name }?.median ?? 0 }
        let measured = curve("measured") { median("\($0) workers") }
        let ideal = curve("ideal") { Double(idealRate($0)) }
        let shares = Self.parts.map { part in curve(part) { median("\($0) workers: \(part)") } }
        return [Plot.Panel(title: "jobs/s", curves: [measured, ideal]), Plot.Panel(title: "% of CPU", curves: shares)]
    }
}
