/// Measurements of processes over time. `gaia profile growth` writes them next to its report and can read them again.
package struct GrowthRecord: Codable, Sendable, Equatable {
    /// One measurement of a process.
    package struct Sample: Codable, Sendable, Equatable {
        /// The time since the first sample.
        package let seconds: Double
        /// When the process started, in seconds since 1970. If it changes, the process was restarted.
        package let startedAt: Double
        /// In bytes.
        package let resident, heap: Int
        package let descriptors, threads: Int
        /// Jobs that it has finished since it started, with any outcome.
        package let jobs: Int

        package init(
            seconds: Double, startedAt: Double, resident: Int, heap: Int, descriptors: Int, threads: Int, jobs: Int
        ) {
            (self.seconds, self.startedAt, self.jobs) = (seconds, startedAt, jobs)
            (self.resident, self.heap, self.descriptors, self.threads) = (resident, heap, descriptors, threads)
        }

        enum CodingKeys: String, CodingKey {
            case descriptors, threads, jobs
            case seconds = "at_s"
            case startedAt = "process_start_s"
            case resident = "resident_bytes"
            case heap = "heap_in_use_bytes"
        }
    }

    package struct Process: Codable, Sendable, Equatable {
        package let name: String
        package var samples: [Sample]

        package init(name: String, samples: [Sample] = []) { (self.name, self.samples) = (name, samples) }

        enum CodingKeys: String, CodingKey {
            case name
            case samples = "looks"
        }
    }

    package var processes: [Process]

    package init(_ processes: [Process]) { self.processes = processes }
}

/// The measured quantities.
package enum GrowthMeasure: String, CaseIterable, Sendable {
    case resident, heap, descriptors, threads

    package var title: String {
        switch self {
        case .resident: "resident memory"
        case .heap: "heap in use"
        case .descriptors: "descriptors"
        case .threads: "threads"
        }
    }

    var isMemory: Bool { self == .resident || self == .heap }

    /// A smaller change over the whole time does not count, even if it is significant. 128 KiB is one area of the allocator.
    var least: Double { isMemory ? 128 * 1_024 : 1 }

    func value(_ sample: GrowthRecord.Sample) -> Double {
        switch self {
        case .resident: Double(sample.resident)
        case .heap: Double(sample.heap)
        case .descriptors: Double(sample.descriptors)
        case .threads: Double(sample.threads)
        }
    }
}

/// Decides whether one quantity of a process grows.
///
/// The first fifth of the time since the last start of the process is ignored as the warm-up: pools fill, code is loaded and the
/// allocator creates its areas. A straight line is fitted to the rest, over the number of finished jobs, or over time if there
/// were few. The quantity grows or shrinks if the slope is more than twice its standard error and the total change is large
/// enough.
package struct Growth: Sendable, Equatable {
    package enum Verdict: Sendable, Equatable {
        case tooFewSamples
        case flat
        case grows
        case shrinks
    }

    package enum Per: Sendable, Equatable {
        case thousandJobs
        case hour
    }

    package let measure: GrowthMeasure
    package let verdict: Verdict
    package let per: Per
    /// In bytes, descriptors or threads, per 1,000 jobs or per hour. `uncertainty` is twice the standard error.
    package let slope, uncertainty: Double
    /// The standard error itself.
    package let slopeError: Double
    /// The end of the warm-up, in seconds since the first sample.
    package let from: Double
    /// The points of the fitted line, for drawing: seconds and value.
    let line: [(x: Double, y: Double)]

    package static func == (left: Growth, right: Growth) -> Bool {
        left.measure == right.measure && left.verdict == right.verdict && left.per == right.per
            && left.slope == right.slope && left.slopeError == right.slopeError && left.from == right.from
    }

    /// The share of the time that is ignored.
    package static let warmUpShare = 0.2
    package static let samplesMin = 10
    /// With fewer jobs, the slope is calculated over time.
    package static let jobsMin = 1_000

    package init(_ measure: GrowthMeasure, of process: GrowthRecord.Process) {
        self.measure = measure
        let alive = process.samples.filter { $0.startedAt == process.samples.last?.startedAt }
        let (first, last) = (alive.first?.seconds ?? 0, alive.last?.seconds ?? 0)
        let from = first + (last - first) * Self.warmUpShare
        let samples = alive.filter { $0.seconds >= from }
        let jobs = (samples.last?.jobs ?? 0) - (samples.first?.jobs ?? 0)
        let per: Per = jobs >= Self.jobsMin ? .thousandJobs : .hour
        func x(_ sample: GrowthRecord.Sample) -> Double {
            per == .thousandJobs ? Double(sample.jobs) / 1_000 : sample.seconds / 3_600
        }
        self.from = from
        self.per = per
        guard samples.count >= Self.samplesMin, let begin = samples.first, let end = samples.last,
            let fit = StraightLine(samples.map { (x($0), measure.value($0)) })
        else {
            (verdict, slope, uncertainty, slopeError, line) = (.tooFewSamples, 0, 0, 0, [])
            return
        }
        slope = fit.slope
        slopeError = fit.slopeError
        uncertainty = 2 * fit.slopeError
        line = samples.map { ($0.seconds, fit.y(at: x($0))) }
        let change = fit.slope * (x(end) - x(begin))
        let isSure = abs(fit.slope) > 2 * fit.slopeError && abs(change) >= measure.least
        verdict = !isSure ? .flat : change > 0 ? .grows : .shrinks
    }

    /// The result as text, as in `grows by 12.0 ± 0.4 KiB per 1,000 jobs`.
    package var words: String {
        func amount(_ value: Double) -> String { Markup.number(measure.isMemory ? value / 1_024 : value) }
        let unit = measure.isMemory ? " KiB" : ""
        let base = per == .thousandJobs ? "1,000 jobs" : "hour"
        let figure = "\(amount(abs(slope))) ± \(amount(uncertainty))\(unit) per \(base)"
        return switch verdict {
        case .tooFewSamples: "not enough data: \(Self.samplesMin) measurements are needed after the warm-up"
        case .flat: "flat: \(slope < 0 ? "−" : "")\(figure)"
        case .grows: "grows by \(figure)"
        case .shrinks: "shrinks by \(figure)"
        }
    }
}
