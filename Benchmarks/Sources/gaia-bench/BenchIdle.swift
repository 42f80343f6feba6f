import ArgumentParser
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack

extension BenchCommand {
    /// `./gaia bench idle`
    struct Idle: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Memory and processor time of idle processes.",
            discussion: """
                Starts private servers, a leading dispatcher, a standby dispatcher, and a worker. Waits 15 seconds for them to \
                become idle, then measures them. Memory is resident memory; the processes share most of it.
                """)

        @Option(name: .long, help: "The seconds to measure.")
        var seconds = 60
        @OptionGroup var output: BenchOutput

        private static let settling: Duration = .seconds(15)

        func validate() throws {
            try checkCounts(seconds)
        }

        func run() async throws {
            try await output.run(title: "idle processes") {
                try await withBenchStack { loaded, fleet, stack in
                    let rows = try await loaded.withStore("gaia bench") { store in
                        try await store.migrate()
                        try fleet.start("dispatcher", name: "leader")
                        try await fleet.awaitReady(store, workers: 0, within: .seconds(60))
                        try fleet.start("dispatcher", name: "standby")
                        try fleet.start("worker", name: "worker")
                        try await fleet.awaitReady(store, workers: 1, within: .seconds(60))
                        let rows = try await watch(fleet, ["leader", "standby", "worker"])
                        try await fleet.stop()
                        return rows
                    }
                    return (try await Machine.here(stack, loaded), IdleFigures(seconds: seconds, processes: rows))
                }
            }
        }

        private func watch(_ fleet: Fleet, _ names: [String]) async throws -> [IdleFigures.Process] {
            Progress.shared.show("waiting until they are idle …")
            try await Task.sleep(for: Self.settling)
            let begin = ContinuousClock.now
            let before = names.map { fleet.processorSeconds(of: $0) }
            var bytes = [[Double]](repeating: [], count: names.count)
            for second in 1...seconds {
                Progress.shared.show("\(Progress.bar(second, of: seconds)) \(second) of \(seconds) s")
                try await Task.sleep(for: .seconds(1))
                for (index, name) in names.enumerated() {
                    bytes[index].append(Double(fleet.residentBytes(of: name) ?? 0))
                }
            }
            let span = (ContinuousClock.now - begin).inSeconds
            return try zip(zip(names, before), bytes).map { process, bytes in
                guard let before = process.1, let after = fleet.processorSeconds(of: process.0) else {
                    throw ProcessFailure(
                        .workFailed, "\(process.0) ended; see its log: \(fleet.logFile(of: process.0))")
                }
                return IdleFigures.Process(
                    name: process.0, medianBytes: median(bytes), largestBytes: bytes.max() ?? 0,
                    corePercent: (after - before) / span * 100, bytes: bytes)
            }
        }
    }
}

/// The results of `./gaia bench idle`.
private struct IdleFigures: BenchFigures {
    struct Process: Encodable, Sendable {
        let name: String
        let medianBytes, largestBytes: Double
        /// Processor time in percent of one core.
        let corePercent: Double
        /// One sample per second.
        let bytes: [Double]
    }

    let seconds: Int
    let processes: [Process]

    var text: PrintableText {
        Terminal.table(
            ["process", "median memory", "peak memory", "of one core"],
            processes.map {
                [
                    $0.name, Terminal.megabytes(Int($0.medianBytes)), Terminal.megabytes(Int($0.largestBytes)),
                    String(format: "%.2f %%", $0.corePercent),
                ]
            }) + "\nMeasured for \(seconds) s, from 15 s after the start."
    }

    var axis: String { "seconds" }
    var panels: [Plot.Panel] {
        [
            Plot.Panel(
                title: "resident memory, MB",
                curves: processes.map { process in
                    Plot.Curve(
                        name: process.name,
                        points: process.bytes.enumerated().map { (Double($0.offset + 1), $0.element / 1e6) })
                })
        ]
    }
}
