import ArgumentParser
import FleetChaos
import FleetCommands
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import Foundation

extension ChaosCommand {
    /// `./gaia chaos soak`
    struct Soak: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "soak", abstract: "Run the fleet without faults for a long time, and check for leaks.",
            discussion: """
                Runs the same fleet and jobs as 'chaos run', but without faults and without jobs that kill their workers. \
                Samples the memory, descriptors, threads and sockets of each process every second. Exits with status 1 if one of \
                them has grown since the first minutes.
                """)

        @OptionGroup var fleet: FleetOptions
        @Option(name: .customLong("for"), duration: "The length of the run.", in: .seconds(60) ... .seconds(7 * 86_400))
        var length: Duration = .seconds(3_600)
        @Option(name: .long, help: "The number of jobs per second.")
        var rate = 100
        @Option(
            name: .long,
            help: ArgumentHelp("Write a plot of the samples to this PNG file; needs gnuplot.", valueName: "file"))
        var plot: String?
        @Option(name: .long, help: ArgumentHelp("Write the samples to this JSON file.", valueName: "file"))
        var json: String?

        func validate() throws { try checkCounts(rate) }

        func run() async throws {
            if let plot { try Plot.prepare(plot) }
            if let json { try requireWritable(json) }
            var options = fleet.options()
            options.jobs = Int(length.components.seconds) * rate
            options.faults = []
            options.length = length
            options.hasPoison = false
            Terminal.error(
                "seed \(fleet.seed): \(length.text), \(rate) jobs/s, \(fleet.workers) workers, "
                    + "\(fleet.dispatchers) dispatchers")
            let result = try await ChaosRun.perform(options, keep: false)
            Terminal.print(result.text(verbose: false) + "\n\n" + result.footprint.text)
            if let json {
                try JSONEncoder().encode(result.footprint).write(to: URL(fileURLWithPath: json))
            }
            if let plot { try await picture(result.footprint).write(to: plot) }
            if let failure = result.failure { throw failure }
            let trends = result.footprint.trends
            guard !trends.isEmpty else {
                throw ProcessFailure(.internalError, "the run was too short to check for leaks")
            }
            if trends.contains(where: { !$0.isFlat }) || !result.violations.isEmpty {
                throw ExitCode(ProcessFailure.Status.workFailed.rawValue)
            }
        }

        private func picture(_ footprint: Footprint) -> Plot {
            func panel(_ title: String, _ measure: Footprint.Measure, of names: [String], in unit: Double = 1)
                -> Plot.Panel
            {
                Plot.Panel(
                    title: title,
                    curves: names.map { name in
                        Plot.Curve(
                            name: name,
                            points: footprint.values(measure, of: name).map { ($0.at / 60, $0.value / unit) })
                    })
            }
            let processes = footprint.processes
            return Plot(
                title: "seed \(fleet.seed), \(rate) jobs/s", axis: "minutes",
                panels: [
                    panel("resident memory, MB", .memory, of: processes, in: 1_048_576),
                    panel("descriptors", .descriptors, of: processes), panel("threads", .threads, of: processes),
                    panel("sockets", .sockets, of: processes),
                    panel("connections to the database", .connections, of: ["fleet"]),
                ])
        }
    }
}

extension Footprint {
    /// A table row for each process. Values that have grown are marked.
    var text: PrintableText {
        let trends = trends
        func cell(_ trend: Trend?) -> String {
            guard let trend else { return "-" }
            func number(_ value: Double) -> String {
                trend.measure == .memory ? String(format: "%.1f", value / 1_048_576) : String(format: "%.0f", value)
            }
            return "\(number(trend.early)) → \(number(trend.late))" + (trend.isFlat ? "" : " GROWN")
        }
        let measures: [Measure] = [.memory, .descriptors, .threads, .sockets]
        let rows = processes.map { name in
            [name] + measures.map { measure in cell(trends.first { $0.name == name && $0.measure == measure }) }
        }
        let connections = trends.first { $0.measure == .connections }
        return Terminal.table(["process", "memory, MB", "descriptors", "threads", "sockets"], rows)
            + "\ndatabase connections of the fleet: \(cell(connections))"
    }
}
