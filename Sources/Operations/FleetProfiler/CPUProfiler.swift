import CProfiler
import Glibc

/// Takes CPU profiles of this process.
package enum CPUProfiler {
    /// How often the ring buffer is emptied. At 1,000 Hz on 64 CPUs, it does not fill up in this time.
    private static let round: Duration = .milliseconds(50)
    /// How often to look for new threads, in rounds. This costs more than emptying the buffer.
    private static let roundsPerThreadScan = 5
    /// The maximum number of threads with a timer.
    static let threadsMax = 4_096
    /// The maximum number of different stacks. Samples of further stacks are dropped.
    static let stacksMax = 65_536

    /// Samples all threads for the requested time.
    ///
    /// - Throws: ``ProfileError``. If the task is cancelled, this throws at once.
    package static func take(_ request: CPUProfile.Request) async throws(ProfileError) -> CPUProfile {
        let (counts, threads) = try await sample(request)
        var symbolizer = Symbolizer()
        symbolizer.resolve(Set(counts.stacks.keys.flatMap(\.frames)))
        var profile = CPUProfile(request: request)
        for (stack, count) in counts.stacks {
            let name = threads.names[stack.thread] ?? "thread"
            let cut = stack.frames.count == Int(GAIA_PROFILE_FRAMES_MAX) ? ["[truncated]"] : []
            let frames = [name] + cut + stack.frames.reversed().map { symbolizer.name(of: $0) }
            profile.stacks[frames, default: 0] += count
        }
        profile.dropped = counts.dropped
        profile.threads = threads.names.count
        profile.unsampledThreads = threads.unsampled.count
        return profile
    }

    private static func sample(_ request: CPUProfile.Request) async throws(ProfileError) -> (
        SampleCounts, SampledThreads
    ) {
        switch gaia_profile_begin() {
        case 0: break
        case EBUSY: throw .busy
        case let code: throw .refused(String(cString: strerror(code)))
        }
        defer { gaia_profile_end() }
        var threads = SampledThreads(hertz: request.hertz)
        // Delete the timers before the ring buffer is unmapped.
        defer { threads.release() }
        var counts = SampleCounts()
        let end = ContinuousClock.now + .seconds(request.seconds)
        var rounds = 0
        while true {
            if rounds % roundsPerThreadScan == 0 { threads.update() }
            rounds += 1
            let left = end - .now
            if left <= .zero { break }
            do { try await Task.sleep(for: min(round, left), tolerance: .zero) } catch { throw .cancelled }
            counts.collect()
        }
        threads.updateNames()
        threads.release()
        counts.collect()
        counts.dropped += Int(gaia_profile_dropped())
        return (counts, threads)
    }
}

/// The threads that are sampled, with their timers.
private struct SampledThreads {
    private var timers: [pid_t: UnsafeMutableRawPointer?] = [:]
    /// The names of all sampled threads, including those that have ended.
    private(set) var names: [pid_t: String] = [:]
    private(set) var unsampled: Set<pid_t> = []
    private let interval: Int

    init(hertz: Int) { interval = 1_000_000_000 / hertz }

    mutating func update() {
        let present = ProcessThread.identifiers()
        for (thread, timer) in timers where !present.contains(thread) {
            if let timer { gaia_profile_unfollow(timer) }
            timers[thread] = nil
        }
        for thread in present where timers[thread] == nil && timers.count < CPUProfiler.threadsMax {
            guard let described = ProcessThread(thread) else { continue }
            names[thread] = Symbolizer.sanitized(described.name)
            var timer: UnsafeMutableRawPointer?
            let code = gaia_profile_follow(thread, Int.random(in: 1...interval), interval, &timer)
            if described.blocks(SIGPROF) || code == EAGAIN { unsampled.insert(thread) }
            timers[thread] = .some(timer)
        }
    }

    /// Reads the names again, because a thread gets its name shortly after it starts.
    mutating func updateNames() {
        for thread in timers.keys {
            if let described = ProcessThread(thread) { names[thread] = Symbolizer.sanitized(described.name) }
        }
    }

    mutating func release() {
        for case let timer? in timers.values { gaia_profile_unfollow(timer) }
        timers = [:]
    }
}

/// The number of samples of each stack.
private struct SampleCounts {
    struct Stack: Hashable {
        let thread: pid_t
        /// Innermost first.
        let frames: [UInt]
    }

    private(set) var stacks: [Stack: Int] = [:]
    var dropped = 0

    mutating func collect() {
        withUnsafeTemporaryAllocation(of: gaia_profile_sample.self, capacity: 1) { buffer in
            guard let sample = buffer.baseAddress else { return }
            while gaia_profile_take(sample) { add(sample) }
        }
    }

    private mutating func add(_ sample: UnsafeMutablePointer<gaia_profile_sample>) {
        let frames = withUnsafeBytes(of: &sample.pointee.frames) { bytes in
            Array(bytes.assumingMemoryBound(to: UInt.self).prefix(Int(sample.pointee.depth)))
        }
        let stack = Stack(thread: sample.pointee.thread, frames: frames)
        let ticks = Int(sample.pointee.ticks)
        if stacks[stack] == nil, stacks.count == CPUProfiler.stacksMax {
            dropped += ticks
        } else {
            stacks[stack, default: 0] += ticks
        }
    }
}
