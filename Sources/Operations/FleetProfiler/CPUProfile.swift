/// A CPU profile of a process: stacks with their number of samples.
package struct CPUProfile: Sendable, Equatable {
    /// The duration and the sampling rate of a profile.
    package struct Request: Sendable, Equatable {
        package static let secondsRange = 1...300
        package static let hertzRange = 1...1_000

        package static let secondsDefault = 10
        package static let hertzDefault = 99

        package let seconds: Int
        /// Samples per second of a thread's CPU time. The default is 99 instead of 100, so that samples do not coincide with
        /// periodic work.
        package let hertz: Int

        /// - Throws: ``ProfileError/outOfRange(_:_:)``
        package init(seconds: Int = secondsDefault, hertz: Int = hertzDefault) throws(ProfileError) {
            guard Self.secondsRange.contains(seconds) else { throw .outOfRange("seconds", Self.secondsRange) }
            guard Self.hertzRange.contains(hertz) else { throw .outOfRange("hertz", Self.hertzRange) }
            self.seconds = seconds
            self.hertz = hertz
        }
    }

    /// The number of samples of each stack. A stack starts with the thread's name, then has its frames from outermost to
    /// innermost.
    package var stacks: [[String]: Int] = [:]
    package let request: Request
    /// The number of samples in all stacks.
    package var samples: Int { stacks.values.reduce(0, +) }
    /// The number of samples that were lost because the buffer was full.
    package var dropped = 0
    /// The number of sampled threads.
    package var threads = 0
    /// The number of threads without samples, because they block SIGPROF or could not get a timer.
    package var unsampledThreads = 0

    /// The profile as text for speedscope, inferno and flamegraph.pl: one line for each stack, with frames separated by
    /// semicolons, then a space and the count.
    package var folded: String {
        stacks.map { "\($0.key.joined(separator: ";")) \($0.value)\n" }.sorted().joined()
    }
}

/// Why a profile could not be taken.
package enum ProfileError: Error, Equatable, CustomStringConvertible {
    case outOfRange(String, ClosedRange<Int>)
    /// An unknown query parameter.
    case unknown(String)
    /// Another profile is in progress.
    case busy
    /// The system refused it, with this message.
    case refused(String)
    /// The task was cancelled.
    case cancelled

    package var description: String {
        switch self {
        case .outOfRange(let name, let range):
            "\(name) must be a whole number from \(range.lowerBound) to \(range.upperBound)"
        case .unknown(let name): "unknown parameter '\(name)'; available are seconds and hertz"
        case .busy: "another profile of this process is in progress; try again when it has finished"
        case .refused(let words): "this process cannot be profiled: \(words)"
        case .cancelled: "the profile was cancelled"
        }
    }
}
