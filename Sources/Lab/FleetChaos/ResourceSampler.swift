import FleetStack
import FoundationEssentials
import Synchronization

/// Samples the memory, descriptors, threads and sockets of the fleet's processes, and of their descendants.
final class ResourceSampler: Sendable {
    private let state = Mutex(Footprint())

    var footprint: Footprint { state.withLock { $0 } }

    func addSamples(of processes: [(name: String, id: Int32)], at now: Duration) {
        // A process that has just ended has no sample.
        let samples = processes.compactMap { Self.sample($0.name, $0.id, at: now) }
        state.withLock { $0.samples += samples }
        for (name, id) in processes {
            let children = ((try? readText("/proc/\(id)/task/\(id)/children")) ?? "").split(separator: " ")
            for child in children.compactMap({ Int32($0) }) { addSamples(of: [("\(name)/\(child)", child)], at: now) }
        }
    }

    func add(connections: Int, at now: Duration) {
        state.withLock { $0.connections.append(Footprint.Connections(at: now.inSeconds, count: connections)) }
    }

    private static func sample(_ name: String, _ id: Int32, at now: Duration) -> Footprint.Sample? {
        guard let status = try? readText("/proc/\(id)/status") else { return nil }
        func number(_ name: String) -> Int {
            let line = status.split(separator: "\n").first { $0.hasPrefix(name) }
            return line?.split(whereSeparator: { $0 == "\t" || $0 == " " }).dropFirst().first.flatMap { Int($0) } ?? 0
        }
        let directory = "/proc/\(id)/fd"
        let descriptors = (try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []
        let sockets = descriptors.count { descriptor in
            let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "\(directory)/\(descriptor)")
            return target?.hasPrefix("socket:") == true
        }
        return Footprint.Sample(
            at: now.inSeconds, process: name, residentBytes: number("VmRSS:") * 1_024, descriptors: descriptors.count,
            threads: number("Threads:"), sockets: sockets)
    }
}
