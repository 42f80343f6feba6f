import Foundation

/// The processes of this machine at one moment.
struct ProcessTable {
    /// By process id. The processor time includes the children that have ended.
    private(set) var processes: [Int32: (parent: Int32, seconds: Double)] = [:]

    init() throws {
        for id in try FileManager.default.contentsOfDirectory(atPath: "/proc").compactMap({ Int32($0) }) {
            // A process can end at any time, and its name can contain spaces and parentheses.
            guard let text = try? String(contentsOfFile: "/proc/\(id)/stat", encoding: .utf8),
                let fields = text.split(separator: ")").last?.split(separator: " "), fields.count > 14
            else { continue }
            let ticks = fields[11...14].compactMap { Double($0) }.reduce(0, +)
            processes[id] = (Int32(fields[1]) ?? 0, ticks / Double(sysconf(Int32(_SC_CLK_TCK))))
        }
    }

    /// The process, its parent, and so on.
    func ancestry(of id: Int32) -> [Int32] {
        Array(sequence(first: id) { processes[$0]?.parent }.prefix(processes.count))
    }

    /// The process and all its descendants.
    func family(of id: Int32) -> [Int32] { processes.keys.filter { ancestry(of: $0).contains(id) } }

    /// The processor time of these processes and all their descendants.
    func seconds(of ids: [Int32]) -> Double {
        let members = processes.filter { ancestry(of: $0.key).contains(where: { ids.contains($0) }) }
        return members.values.map { $0.seconds }.reduce(0, +)
    }

    /// How long each core has been busy since the machine started, and that with its idle time.
    static func coreTicks() throws -> [(busy: Double, all: Double)] {
        let lines = try String(contentsOfFile: "/proc/stat", encoding: .utf8).split(separator: "\n")
        return lines.filter { $0.hasPrefix("cpu") && !$0.hasPrefix("cpu ") }.map { line in
            let ticks = line.split(separator: " ").dropFirst().prefix(8).compactMap { Double($0) }
            let all = ticks.reduce(0, +)
            // The fourth and fifth fields are idle time, and idle time while waiting for a disk.
            return (all - ticks.dropFirst(3).prefix(2).reduce(0, +), all)
        }
    }
}

/// What some threads have used since they started.
struct ThreadUsage {
    var seconds = 0.0
    /// How often one of them got a core.
    var switches = 0.0

    /// - Parameter name: counts only the threads with this name.
    init(of processes: [Int32], name: String? = nil) throws {
        for process in processes {
            for thread in try FileManager.default.contentsOfDirectory(atPath: "/proc/\(process)/task") {
                // A thread can end at any time.
                func fields(_ file: String) -> [Substring] {
                    let text = try? String(contentsOfFile: "/proc/\(process)/task/\(thread)/\(file)", encoding: .utf8)
                    return text?.split(whereSeparator: \.isWhitespace) ?? []
                }
                // Nanoseconds on a core, nanoseconds waiting for one, and time slices.
                let numbers = fields("schedstat").compactMap { Double($0) }
                guard numbers.count == 3, name == nil || fields("comm").first == name?[...] else { continue }
                seconds += numbers[0] / 1e9
                switches += numbers[2]
            }
        }
    }
}
