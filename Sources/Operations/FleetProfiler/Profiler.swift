import CProfiler
import Foundation
import Synchronization
import SystemThreads

/// Takes profiles of this process with gperftools, in the format of `pprof`.
///
/// ```
///  cpu(seconds:) ── ProfilerStart, ProfilerStop ──┐
///                                                 ├─▶ stacks of addresses ──▶ Profile ──▶ profile.proto, with names
///  heap() ───────── tcmalloc's samples ───────────┘                          libdw, FrameName
/// ```
///
/// gperftools has only addresses, and `pprof` cannot demangle Swift's symbols. So the process adds the names itself, and you can
/// read a saved profile without the program. A program that links this target uses tcmalloc in place of glibc's allocator.
package enum Profiler {
    /// A CPU profile ends early when it has this many samples, because they are kept in memory.
    private static let samplesMax = 100_000
    private static let cpuLock = TryLock()
    private static let heapLock = TryLock()

    /// Samples the threads that use CPU time. If the task is cancelled, this throws at once.
    package static func cpu(seconds: Int) async throws -> [UInt8] {
        try await cpuLock.hold {
            // gperftools writes to a path, and the file system can be read-only.
            let file = gaia_profile_file()
            guard file >= 0 else { throw ProfileError.failed(String(cString: strerror(errno))) }
            defer { close(file) }
            let path = "/proc/self/fd/\(file)"
            let duration = try await ContinuousClock().measure { try await sample(to: path, seconds: seconds) }
            return try await onThread {
                try cpuProfile(Data(contentsOf: URL(fileURLWithPath: path)), duration).encoded()
            }
        }
    }

    private static func sample(to path: String, seconds: Int) async throws {
        guard ProfilerStart(path) != 0 else {
            throw ProfileError.failed("gperftools did not start; is CPUPROFILE set?")
        }
        defer { ProfilerStop() }
        var state = ProfilerState()
        for _ in 0..<seconds where state.samples_gathered < samplesMax {
            try await Task.sleep(for: .seconds(1))
            ProfilerGetCurrentState(&state)
        }
    }

    /// The file consists of words. Its header has five, and the fourth is the period in microseconds. Each record has a count, a
    /// depth and a stack. A count of 0 ends the records.
    private static func cpuProfile(_ file: Data, _ duration: Duration) throws -> Profile {
        var words = file.withUnsafeBytes { Array($0.bindMemory(to: UInt.self)) }[...]
        guard words.count > 5 else { throw ProfileError.failed("gperftools wrote no profile") }
        let period = Int(words[3]) * 1_000
        var profile = Profile(
            counting: "samples", measuring: ("cpu", "nanoseconds"), period: period, duration: duration)
        words.removeFirst(5)
        while let count = words.popFirst(), count > 0, let depth = words.popFirst(), let top = words.first {
            // The first address is the interrupted instruction. The others are return addresses, which follow their calls.
            let stack = [top] + words.prefix(Int(depth)).dropFirst().map { $0 &- 1 }
            profile.add(stack, count: Int(count), amount: Int(count) * period)
            words = words.dropFirst(Int(depth))
        }
        return profile
    }

    /// Estimates which functions have allocated the memory that is in use.
    package static func heap() async throws -> [UInt8] {
        try await heapLock.hold { try await onThread { try heapProfile().encoded() } }
    }

    /// The same estimate in bytes, by the innermost functions that are not the allocator's or the standard library's.
    static func heapByPlace() async throws -> [String: Int] {
        try await heapLock.hold { try await onThread { try heapProfile().amountsByPlace() } }
    }

    private static func heapProfile() throws -> Profile {
        typealias Samples = [(bytes: Double, stack: [UInt])]
        var samples: Samples = []
        let period = withUnsafeMutablePointer(to: &samples) {
            gaia_heap_samples($0) { samples, bytes, stack, depth in
                let calls = UnsafeBufferPointer(start: stack, count: depth).map { $0 &- 1 }
                samples.assumingMemoryBound(to: Samples.self).pointee.append((Double(max(bytes, 1)), calls))
            }
        }
        guard period > 0 else {
            throw ProfileError.failed("tcmalloc takes no samples; start it with TCMALLOC_SAMPLE_PARAMETER=2097152")
        }
        var profile = Profile(counting: "inuse_objects", measuring: ("inuse_space", "bytes"), period: Int(period))
        profile.hiddenFrames =
            #"\[libtcmalloc.*|tcmalloc::.*|tc_.*|(__libc_)?(m|c|re)alloc|\w*memalign|aligned_alloc|operator new.*|"#
            + #"(swift::)?_?swift_(slowAlloc|alloc).*"#
        for (bytes, stack) in samples {
            // A small allocation is rarely sampled, so its sample stands for many.
            let count = -1 / expm1(-bytes / Double(period))
            profile.add(stack, count: Int(count.rounded()), amount: Int(count * bytes))
        }
        return profile
    }

    /// Reading the symbols takes too long for a thread of Swift's pool.
    private static func onThread<Value: Sendable>(_ read: @escaping @Sendable () throws -> Value) async throws -> Value
    {
        try await withCheckedThrowingContinuation { continuation in
            do {
                try SystemThread.start("profile") { continuation.resume(with: Result { try read() }) }
            } catch { continuation.resume(throwing: error) }
        }
    }

    /// Allows one profile of a kind at a time.
    private final class TryLock: Sendable {
        private let isTaken = Atomic(false)

        func hold<Value>(_ body: () async throws -> Value) async throws -> Value {
            if isTaken.exchange(true, ordering: .acquiring) { throw ProfileError.busy }
            defer { isTaken.store(false, ordering: .releasing) }
            return try await body()
        }
    }
}

/// Why a profile could not be taken.
package enum ProfileError: Error, Equatable, CustomStringConvertible {
    case busy
    case failed(String)

    package var description: String {
        switch self {
        case .busy: "another profile of this process is in progress; try again when it has finished"
        case .failed(let reason): "this process cannot be profiled: \(reason)"
        }
    }
}
