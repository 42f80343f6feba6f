import CProfiler
import Foundation

/// What this process holds at one moment. ``LeakReport`` compares several of these.
package struct ProcessUsage: Codable, Sendable {
    /// Differs after a restart, also if the process has the same id.
    package var instance = Self.thisInstance
    /// Resident memory that is not from files, and the part of it that the program has allocated and not freed.
    package var privateBytes = 0, heapBytes = 0
    /// Freed memory that the allocator keeps for reuse, by where it keeps it.
    package var spare: [String: Int] = [:]
    /// An estimate of who has allocated it.
    package var heap: [String: Int] = [:]
    /// Counts by kind, such as `connections to 10.0.0.5:5432`.
    package var descriptors: [String: Int] = [:]
    /// Counts by name.
    package var threads: [String: Int] = [:]
    /// Jobs in progress by type and stage, and what waits in the process's queues.
    package var tasks: [String: Int] = [:]

    private static let thisInstance = UUID().uuidString

    private static let spareMemory = [
        "freed memory in the caches of threads": ["thread_cache"], "free pages that the allocator keeps": ["pageheap"],
        "gaps between objects in pages that are in use": ["central_cache", "transfer_cache"],
    ]

    package init() {}

    package static func read(tasks: [String: Int]) async throws -> ProcessUsage {
        var usage = ProcessUsage()
        // These come first, because the heap profile needs memory, files and a thread itself.
        usage.heapBytes = gaia_allocator_bytes("generic.current_allocated_bytes")
        usage.spare = spareMemory.mapValues {
            $0.map { gaia_allocator_bytes("tcmalloc.\($0)_free_bytes") }.reduce(0, +)
        }
        let status = try String(contentsOfFile: "/proc/self/status", encoding: .utf8)
        usage.privateBytes = (status.firstMatch(of: /RssAnon:\s*(\d+)/).flatMap { Int($0.1) } ?? 0) * 1_024
        for thread in try ProcessThread.all() { usage.threads[thread.name.filter { !$0.isNumber }, default: 0] += 1 }
        usage.descriptors = try descriptorsByKind()
        (usage.tasks, usage.heap) = (tasks, try await Profiler.heapByPlace())
        return usage
    }

    static func descriptorsByKind() throws -> [String: Int] {
        var counts: [String: Int] = [:]
        let open = try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").compactMap { Int32($0) }
        let ownPorts = Set(open.filter(isListening).compactMap { endpoint(of: $0, getsockname)?.port })
        for descriptor in open {
            // `try?`: it was closed meanwhile.
            guard let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(descriptor)")
            else { continue }
            counts[kind(of: descriptor, target, ownPorts), default: 0] += 1
        }
        return counts
    }

    private static func kind(of descriptor: Int32, _ target: String, _ ownPorts: Set<String>) -> String {
        if target.hasPrefix("/") {
            return "files in /" + target.split(separator: "/").dropLast().prefix(3).joined(separator: "/")
        }
        if target.hasPrefix("pipe:") { return "pipes" }
        guard target.hasPrefix("socket:") else { return target }
        if isListening(descriptor) { return "listening sockets" }
        if let port = endpoint(of: descriptor, getsockname)?.port, ownPorts.contains(port) {
            return "connections from clients of port \(port)"
        }
        return endpoint(of: descriptor, getpeername).map { "connections to \($0.host):\($0.port)" } ?? "other sockets"
    }

    private static func isListening(_ socket: Int32) -> Bool {
        var (value, size) = (Int32(0), socklen_t(MemoryLayout<Int32>.size))
        return getsockopt(socket, SOL_SOCKET, SO_ACCEPTCONN, &value, &size) == 0 && value != 0
    }

    /// Nil unless it is an IP socket with this end.
    private static func endpoint(
        of socket: Int32, _ ask: (Int32, UnsafeMutablePointer<sockaddr>, UnsafeMutablePointer<socklen_t>) -> Int32
    ) -> (host: String, port: String)? {
        var (storage, size) = (sockaddr_storage(), socklen_t(MemoryLayout<sockaddr_storage>.size))
        var (host, port) = ([CChar](repeating: 0, count: 64), [CChar](repeating: 0, count: 8))
        let isKnown = withUnsafeMutablePointer(to: &storage) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { address in
                ask(socket, address, &size) == 0 && [AF_INET, AF_INET6].contains(Int32(address.pointee.sa_family))
                    && getnameinfo(address, size, &host, 64, &port, 8, NI_NUMERICHOST | NI_NUMERICSERV) == 0
            }
        }
        func text(_ bytes: [CChar]) -> String {
            String(decoding: bytes.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        }
        return isKnown ? (text(host), text(port)) : nil
    }
}
