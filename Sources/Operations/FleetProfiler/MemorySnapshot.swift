import CProfiler
import Glibc

/// A snapshot of this process's memory. Sizes are in bytes. Values that the kernel does not provide are nil.
package struct MemorySnapshot: Codable, Sendable {
    package struct Heap: Codable, Sendable {
        /// Allocated memory, including large blocks with their own mapping.
        package let inUse: Int
        /// Free memory in the allocator's areas. It is kept for reuse, and only some of it returns to the kernel.
        package let free: Int
        /// Large blocks with their own mapping; part of `inUse`.
        package let mapped: Int
        package let mappedBlocks: Int
        /// The total size of the allocator's areas.
        package let areas: Int

        enum CodingKeys: String, CodingKey {
            case inUse = "in_use_bytes"
            case free = "free_bytes"
            case mapped = "mapped_bytes"
            case mappedBlocks = "mapped_blocks"
            case areas = "areas_bytes"
        }
    }

    /// All mappings of one file, or with one purpose, such as stacks.
    package struct Use: Codable, Sendable, Equatable {
        package let name: String
        package var parts = 0
        package var size = 0
        package var resident = 0
        package var proportional = 0
        package var dirty = 0
        package var swapped = 0

        enum CodingKeys: String, CodingKey {
            case name, parts
            case size = "size_bytes"
            case resident = "resident_bytes"
            case proportional = "proportional_bytes"
            case dirty = "private_dirty_bytes"
            case swapped = "swap_bytes"
        }
    }

    /// Memory in RAM (RSS), including shared pages.
    package let resident: Int?
    /// The proportional set size (PSS): a page shared by n processes counts as 1/n.
    package let proportional: Int?
    /// Private pages that were written to. They are freed when the process exits.
    package let dirty: Int?
    package let swapped: Int?
    /// The highest value of `resident` so far.
    package let peak: Int?
    package let heap: Heap
    /// The resident size of all stacks except the main thread's.
    package let stacks: Int
    package let threads: Int
    package let descriptors: Int
    /// The largest mappings by resident size.
    package let uses: [Use]

    /// The maximum length of `uses`.
    static let usesMax = 16

    enum CodingKeys: String, CodingKey {
        case heap, threads, descriptors, uses
        case resident = "resident_bytes"
        case proportional = "proportional_bytes"
        case dirty = "private_dirty_bytes"
        case swapped = "swap_bytes"
        case peak = "peak_resident_bytes"
        case stacks = "stacks_resident_bytes"
    }

    /// Takes a snapshot. This takes some milliseconds, because the kernel counts pages.
    package static func take() -> MemorySnapshot {
        let rollup = ProcFile.fields("/proc/self/smaps_rollup")
        var heap = gaia_heap()
        gaia_heap_read(&heap)
        let uses = Self.uses(ProcFile.text("/proc/self/smaps") ?? "")
        return MemorySnapshot(
            resident: bytes(rollup["Rss"]), proportional: bytes(rollup["Pss"]), dirty: bytes(rollup["Private_Dirty"]),
            swapped: bytes(rollup["Swap"]), peak: bytes(ProcFile.fields("/proc/self/status")["VmHWM"]),
            heap: Heap(
                inUse: Int(heap.in_use + heap.mapped), free: Int(heap.free), mapped: Int(heap.mapped),
                mappedBlocks: Int(heap.mapped_blocks), areas: Int(heap.areas)),
            stacks: uses.first { $0.name == stacksName }?.resident ?? 0,
            threads: ProcFile.names("/proc/self/task").count,
            // Do not count the descriptor that reads this directory.
            descriptors: ProcFile.names("/proc/self/fd").count - 1,
            uses: Array(uses.sorted { ($0.resident, $0.size) > ($1.resident, $1.size) }.prefix(usesMax)))
    }

    /// Parses a size such as `1234 kB`.
    private static func bytes(_ text: String?) -> Int? {
        text?.split(separator: " ").first.flatMap { Int($0) }.map { $0 * 1_024 }
    }

    private static let stacksName = "stacks of threads"
    /// The maximum size of the guard pages below a stack.
    private static let guardBytesMax: UInt = 64 << 10
    /// glibc aligns all allocator areas except the first one to this size.
    private static let areaBytes: UInt = 64 << 20

    /// - Parameter smaps: the content of `/proc/self/smaps`.
    static func uses(_ smaps: String) -> [Use] {
        var uses: [String: Use] = [:]
        var name = ""
        var followsGuard = false
        for line in smaps.split(separator: "\n") {
            if let mapping = Mapping.all(String(line)).first {
                name = use(of: mapping, followsGuard: followsGuard)
                followsGuard =
                    mapping.path.isEmpty && mapping.permissions.hasPrefix("---")
                    && mapping.end - mapping.start <= guardBytesMax
                uses[name, default: Use(name: name)].parts += 1
                uses[name]?.size += Int(mapping.end - mapping.start)
                continue
            }
            guard let colon = line.firstIndex(of: ":") else { continue }
            let value = bytes(line[line.index(after: colon)...].split(separator: " ").first.map { "\($0)" }) ?? 0
            switch line[..<colon] {
            case "Rss": uses[name]?.resident += value
            case "Pss": uses[name]?.proportional += value
            case "Private_Dirty": uses[name]?.dirty += value
            case "Swap": uses[name]?.swapped += value
            default: break
            }
        }
        return Array(uses.values)
    }

    private static func use(of mapping: Mapping, followsGuard: Bool) -> String {
        if !mapping.path.isEmpty {
            return mapping.path.hasPrefix("/") ? String(mapping.path.split(separator: "/").last ?? "/") : mapping.path
        }
        if mapping.permissions.hasPrefix("---") { return "reserved" }
        if mapping.start % areaBytes == 0 { return "heap areas of threads" }
        // glibc puts an inaccessible guard page below each stack.
        return followsGuard && mapping.permissions.hasPrefix("rw") ? stacksName : "anonymous"
    }
}
