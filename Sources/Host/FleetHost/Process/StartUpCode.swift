import Foundation

/// Releases memory of code that only runs at startup: parsing arguments, reading settings, creating handlers. The kernel counts
/// these pages as memory of the process until the machine runs short of memory.
package enum StartUpCode {
    /// Releases all pages of code. Code that is still in use comes back from the page cache with its next call, which takes a few
    /// dozen microseconds in total.
    package static func release() {
        guard let maps = try? String(contentsOfFile: "/proc/self/maps", encoding: .utf8) else { return }
        for range in ranges(in: maps) {
            madvise(UnsafeMutableRawPointer(bitPattern: range.lowerBound), range.count, MADV_DONTNEED)
        }
    }

    /// The executable mappings of files, which nobody writes to. Read-only data must stay: the dynamic linker wrote to some of it
    /// when it loaded the program, and these changes are not in the file.
    package static func ranges(in maps: String) -> [Range<UInt>] {
        maps.split(separator: "\n").compactMap { line in
            let fields = line.split(separator: " ", omittingEmptySubsequences: true)
            guard fields.count >= 6, fields[1] == "r-xp", fields[5].hasPrefix("/") else { return nil }
            let ends = fields[0].split(separator: "-").compactMap { UInt($0, radix: 16) }
            return ends.count == 2 ? ends[0]..<ends[1] : nil
        }
    }
}
