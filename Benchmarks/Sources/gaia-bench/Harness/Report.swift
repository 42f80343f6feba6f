import CLedgerFloor
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import Foundation
import Synchronization

/// The figures of a benchmark, in the order in which they were measured.
final class Report: Sendable {
    struct Row: Encodable {
        let name, unit: String
        /// One for each round or sample.
        var values: [Double]
        /// The value to reach, if there is one.
        let target: Double?
    }

    struct Times: Encodable {
        let name: String
        let milliseconds: Spread
    }

    struct Contents: Encodable {
        var machine: Machine?
        var rows: [Row] = []
        var times: [Times] = []
        var notes: [String] = []
        /// Guarantees that did not hold. The program prints the figures, and then exits with status 1.
        var faults: [String] = []
    }

    private let state = Mutex(Contents())

    var contents: Contents { state.withLock { $0 } }

    /// Adds values to the row with this name.
    func add(_ name: String, _ values: [Double], _ unit: String = "", target: Double? = nil) {
        state.withLock { contents in
            if let index = contents.rows.firstIndex(where: { $0.name == name }) {
                contents.rows[index].values += values
            } else if !values.isEmpty {
                contents.rows.append(Row(name: name, unit: unit, values: values, target: target))
            }
        }
    }

    func add(_ name: String, _ value: Double, _ unit: String = "", target: Double? = nil) {
        add(name, [value], unit, target: target)
    }

    func add(_ name: String, count: Int) { add(name, Double(count)) }

    func add(_ name: String, bytes: Int) { add(name, Double(bytes) / 1e6, "MB") }

    /// Adds the percentiles of these times.
    func add(_ name: String, times: [Duration]) {
        state.withLock { $0.times.append(Times(name: name, milliseconds: Spread(times))) }
    }

    /// Adds the ratio of two rows in each round.
    func addRatio(_ first: String, to second: String) {
        let rows = contents.rows
        let values = [first, second].map { name in rows.first { $0.name == name }?.values ?? [] }
        add("\(first) / \(second)", zip(values[0], values[1]).map { $0 / $1 }, "ratio")
    }

    func note(_ sentence: String) { state.withLock { if !$0.notes.contains(sentence) { $0.notes.append(sentence) } } }

    func fail(_ fault: String) { state.withLock { $0.faults.append(fault) } }

    func describeMachine(_ stack: Stack, _ store: FleetStore) async throws {
        guard contents.machine == nil else { return }
        let machine = try await Machine(stack, store)
        state.withLock { $0.machine = machine }
    }
}

extension Report.Contents {
    var text: PrintableText {
        var parts = machine.map { [$0.text] } ?? []
        if !times.isEmpty { parts.append(Spread.table(times.map { ($0.name, $0.milliseconds) })) }
        if !rows.isEmpty {
            parts.append(
                Terminal.table(["measurement", "median", "unit", "lowest", "highest", "target"], rows.map(\.cells)))
        }
        if !notes.isEmpty { parts.append(notes.map(PrintableText.init(_:)).joined(separator: "\n")) }
        return parts.joined(separator: "\n\n")
    }

    /// A panel for each unit, and one for the times.
    var panels: [Plot.Panel] {
        let units = Dictionary(grouping: rows.filter { $0.values.count > 1 }, by: \.unit).sorted { $0.key < $1.key }
        let panels = units.map { Plot.Panel(title: $0.key, curves: $0.value.map(\.curve)) }
        let percentiles = times.map { row in
            let spread = row.milliseconds
            return Plot.Curve(
                name: row.name, points: [(0, spread.fastest), (50, spread.p50), (95, spread.p95), (99, spread.p99)])
        }
        return panels + (times.isEmpty ? [] : [Plot.Panel(title: "ms by percentile", curves: percentiles)])
    }
}

extension Report.Row {
    var median: Double {
        let sorted = values.sorted()
        return (sorted[(sorted.count - 1) / 2] + sorted[sorted.count / 2]) / 2
    }

    fileprivate var cells: [String] {
        func cell(_ value: Double?) -> String {
            guard let value, value.isFinite else { return "" }
            if abs(value) >= 1_000 || value == value.rounded() { return Terminal.grouped(Int(value)) }
            return String(format: abs(value) < 10 ? "%.3f" : "%.1f", value)
        }
        let sorted = values.sorted()
        let span = sorted.count > 1 ? [cell(sorted.first), cell(sorted.last)] : ["", ""]
        return [name, cell(median), unit] + span + [cell(target)]
    }

    fileprivate var curve: Plot.Curve {
        Plot.Curve(name: name, points: values.enumerated().map { (Double($0.offset + 1), $0.element) })
    }
}

/// The machine on which a benchmark ran.
struct Machine: Encodable {
    let processor: String
    let cores = ProcessInfo.processInfo.activeProcessorCount
    let memoryBytes = Int(ProcessInfo.processInfo.physicalMemory)
    let system = ProcessInfo.processInfo.operatingSystemVersionString
    /// The versions of gaia, the servers, and the C libraries.
    let versions: [String: String]

    init(_ stack: Stack, _ store: FleetStore) async throws {
        let processors = try String(contentsOfFile: "/proc/cpuinfo", encoding: .utf8)
        let model = processors.split(separator: "\n").first { $0.hasPrefix("model name") }
        processor = model?.split(separator: ":").last.map { $0.trimmingCharacters(in: .whitespaces) } ?? "unknown"
        versions = [
            "gaia": FleetModel.version,
            "RabbitMQ": try await stack.broker.control(["version"]).trimmingCharacters(in: .whitespacesAndNewlines),
            "PostgreSQL": try await store.serverVersion(),
            "librabbitmq": String(cString: gaia_floor_librabbitmq()), "libpq": String(cString: gaia_floor_libpq()),
        ]
    }

    var text: PrintableText {
        let servers = versions.sorted { $0.key < $1.key }.map { "\($0.key) \($0.value)" }.joined(separator: ", ")
        return """
            \(processor), \(cores) cores, \(memoryBytes >> 30) GiB, \(system)
            \(servers); servers, fleet and benchmark run on this one machine
            """
    }
}
