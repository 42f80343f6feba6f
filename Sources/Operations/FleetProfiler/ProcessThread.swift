import Foundation

/// A thread of this process.
package struct ProcessThread: Sendable, Codable {
    package let identifier: pid_t
    package let name: String
    /// The state from proc(5): `R` running or runnable, `S` sleeping, `D` waiting for a disk.
    package let state: String
    /// CPU time in seconds, in user mode and in the kernel.
    package let user, system: Double

    enum CodingKeys: String, CodingKey {
        case name, state
        case identifier = "id"
        case user = "user_s"
        case system = "system_s"
    }

    /// - Returns: nil if the thread has ended.
    private init?(_ identifier: pid_t) {
        guard let file = FileManager.default.contents(atPath: "/proc/self/task/\(identifier)/stat") else { return nil }
        let line = String(decoding: file, as: UTF8.self)
        // The name can contain spaces and brackets.
        guard let open = line.firstIndex(of: "("), let close = line.lastIndex(of: ")"), open < close else { return nil }
        let fields = line[line.index(after: close)...].split(separator: " ")
        guard fields.count > 12, let user = Double(fields[11]), let system = Double(fields[12]) else { return nil }
        let ticks = Double(sysconf(Int32(_SC_CLK_TCK)))
        self.identifier = identifier
        name = String(line[line.index(after: open)..<close])
        state = String(fields[0])
        self.user = user / ticks
        self.system = system / ticks
    }

    /// All threads of this process.
    package static func all() throws -> [ProcessThread] {
        let names = try FileManager.default.contentsOfDirectory(atPath: "/proc/self/task")
        return names.compactMap { pid_t($0) }.sorted().compactMap { ProcessThread($0) }
    }
}
