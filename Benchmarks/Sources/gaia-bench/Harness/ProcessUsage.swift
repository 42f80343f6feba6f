import FleetLab
import Foundation

extension Fleet {
    /// Resident memory of a process in bytes.
    func residentBytes(of name: String) -> Int? {
        processID(of: name).flatMap { Self.residentBytes(ofProcess: $0) }
    }

    static func residentBytes(ofProcess id: pid_t) -> Int? {
        guard let text = try? String(contentsOfFile: "/proc/\(id)/status", encoding: .utf8),
            let line = text.split(separator: "\n").first(where: { $0.hasPrefix("VmRSS:") }),
            let kilobytes = Int(line.split(separator: " ").dropFirst().first.map(String.init) ?? "")
        else { return nil }
        return kilobytes * 1_024
    }

    /// Processor time that a process has used, in user and kernel mode.
    func processorSeconds(of name: String) -> Double? {
        processID(of: name).flatMap { Self.processorSeconds(ofProcess: $0) }
    }

    static func processorSeconds(ofProcess id: pid_t) -> Double? {
        guard let text = try? String(contentsOfFile: "/proc/\(id)/stat", encoding: .utf8),
            // The fields after the program's name, which can contain spaces.
            let rest = text.split(separator: ")").last?.split(separator: " "), rest.count > 12,
            let user = Double(rest[11]), let system = Double(rest[12])
        else { return nil }
        return (user + system) / Double(sysconf(Int32(_SC_CLK_TCK)))
    }
}
