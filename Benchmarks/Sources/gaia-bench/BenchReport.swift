import ArgumentParser
import CFloors
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import Foundation

/// The results of a benchmark, to be printed, plotted, or written as JSON.
protocol BenchFigures: Encodable, Sendable {
    /// The text for a terminal.
    var text: PrintableText { get }
    /// The label of the plots' horizontal axis, with its unit.
    var axis: String { get }
    var panels: [Plot.Panel] { get }
}

/// The machine on which a benchmark ran.
struct Machine: Encodable, Sendable {
    let processor: String
    let cores: Int
    let memoryBytes: Int
    let system: String
    /// The versions of gaia, the servers, and the C libraries.
    let versions: [String: String]

    static func here(_ stack: Stack, _ loaded: FleetConfiguration) async throws -> Machine {
        let processors = (try? String(contentsOfFile: "/proc/cpuinfo", encoding: .utf8)) ?? ""
        let model = processors.split(separator: "\n").first { $0.hasPrefix("model name") }
        let system = ProcessInfo.processInfo.operatingSystemVersionString
        return Machine(
            processor: model?.split(separator: ":").last.map { $0.trimmingCharacters(in: .whitespaces) } ?? "unknown",
            cores: ProcessInfo.processInfo.activeProcessorCount,
            memoryBytes: Int(ProcessInfo.processInfo.physicalMemory), system: system,
            versions: [
                "gaia": FleetModel.version,
                "RabbitMQ": try await stack.broker.control(["version"]).trimmingCharacters(in: .whitespacesAndNewlines),
                "PostgreSQL": try await loaded.withStore("gaia bench") { try await $0.serverVersion() },
                "librabbitmq": String(cString: gaia_floor_librabbitmq()), "libpq": String(cString: gaia_floor_libpq()),
            ])
    }

    var text: PrintableText {
        let servers = versions.sorted { $0.key < $1.key }.map { "\($0.key) \($0.value)" }.joined(separator: ", ")
        return "\(processor), \(cores) cores, \(memoryBytes >> 30) GiB, \(system)\n\(servers); "
            + "servers, fleet and benchmark run on this one machine"
    }
}

/// The output options of all benchmarks.
struct BenchOutput: ParsableArguments {
    @Flag(name: .long, help: "Print JSON.")
    var json = false
    @Option(name: .long, help: "Write a plot to this PNG file.")
    var plot: String?

    private struct Report<Figures: BenchFigures>: Encodable {
        let machine: Machine
        let figures: Figures
    }

    /// Measures, prints the results, and writes the plot.
    func run<Figures: BenchFigures>(
        title: String, _ measure: @Sendable @escaping () async throws -> (Machine, Figures)
    ) async throws {
        try await report {
            if let plot { try Plot.prepare(plot) }
            let (machine, figures) = try await measure()
            Terminal.print(
                json
                    ? try Terminal.json(Report(machine: machine, figures: figures))
                    : "\(machine.text)\n\n\(figures.text)")
            if let plot {
                try await Plot(title: title, axis: figures.axis, panels: figures.panels).write(to: plot)
                Terminal.error("plot written to \(plot)")
            }
        }
    }
}

/// The median. For an even number of values it is the mean of the two in the middle.
func median(_ values: [Double]) -> Double {
    let sorted = values.sorted()
    guard !sorted.isEmpty else { return 0 }
    let middle = sorted.count / 2
    return sorted.count.isMultiple(of: 2) ? (sorted[middle - 1] + sorted[middle]) / 2 : sorted[middle]
}

/// Table cells with the slowest, the median and the fastest round.
func spanCells(_ rates: [Double]) -> [String] {
    [rates.min() ?? 0, median(rates), rates.max() ?? 0].map { Terminal.grouped(Int($0)) }
}

extension Plot.Curve {
    /// One value for each round or measurement, in order.
    init(name: String, rounds: [Double]) {
        self.init(name: name, points: rounds.enumerated().map { (Double($0.offset + 1), $0.element) })
    }
}
