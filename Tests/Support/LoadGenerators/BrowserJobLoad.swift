import BrowserSubsystem
import FleetModel
import FoundationEssentials

/// Measures browser jobs as a worker runs them, for `gaia bench` and the tests. The caller provides the pages.
package struct BrowserJobLoad: Sendable {
    /// The total time of a number of jobs, and percentiles of single jobs in milliseconds.
    package struct Row: Sendable {
        package let title: String
        package let jobs: Int
        package let seconds: Double
        package let p50: Double
        package let p99: Double
    }

    /// The resources that a worker and its browsers use.
    package struct ResourceUsage: Sendable, Hashable {
        /// Resident memory of this process, in bytes.
        package var memoryBytes: Int
        package var browserMemoryBytes: Int
        package var descriptors: Int
        package var threads: Int
        /// Running browsers and open tabs.
        package var browsers: Int
        package var tabs: Int
    }

    private let subsystem: BrowserSubsystem
    private let url: String

    /// - Parameter url: the URL of a small real page.
    package init(_ subsystem: BrowserSubsystem, url: String) {
        self.subsystem = subsystem
        self.url = url
    }

    /// Measures visits that wait for `load`, evaluate an expression, and return title and text.
    ///
    /// - Parameter concurrency: the number of concurrent jobs, such as a worker's slots.
    package func visits(_ count: Int, concurrency: Int) async throws -> Row {
        try await run("visits", count, concurrency) { _ in
            VisitParameters(url: url, want: [.text], evaluate: "document.links.length")
        }
    }

    /// Measures visits that take a full-page screenshot.
    package func screenshots(_ count: Int, concurrency: Int) async throws -> Row {
        try await run("full-page screenshots", count, concurrency) { number in
            VisitParameters(url: url, screenshot: ScreenshotOptions(fullPage: true, file: "data:load/\(number).png"))
        }
    }

    package func resourceUsage() throws -> ResourceUsage {
        let status = subsystem.status
        return ResourceUsage(
            memoryBytes: try Self.status("VmRSS") * 1_024, browserMemoryBytes: status.memoryBytes,
            descriptors: try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").count,
            threads: try Self.status("Threads"), browsers: status.instances, tabs: status.tabs)
    }

    private func run(
        _ title: String, _ count: Int, _ concurrency: Int, _ parameters: @escaping @Sendable (Int) -> VisitParameters
    ) async throws -> Row {
        guard let definition = subsystem.definitions.first(where: { $0.type == VisitParameters.type }) else {
            preconditionFailure("a browser subsystem has visits")
        }
        let begin = ContinuousClock.now
        let durations = try await withThrowingTaskGroup(of: [Double].self) { group in
            for lane in 0..<concurrency {
                group.addTask {
                    var durations: [Double] = []
                    for number in stride(from: lane, to: count, by: concurrency) {
                        let payload = Array(try JSONEncoder().encode(parameters(number)))
                        let start = ContinuousClock.now
                        let context = JobContext(
                            type: VisitParameters.type, key: "load-\(number)", attempt: 1, token: 1, subject: nil,
                            traceparent: nil)
                        _ = try await definition.prepare(payload)(context)
                        durations.append((ContinuousClock.now - start) / .milliseconds(1))
                    }
                    return durations
                }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
        let seconds = (ContinuousClock.now - begin) / .seconds(1)
        let sorted = durations.sorted()
        func percentile(_ part: Double) -> Double { sorted[min(sorted.count - 1, Int(Double(sorted.count) * part))] }
        return Row(
            title: title, jobs: count, seconds: seconds, p50: percentile(0.5), p99: percentile(0.99))
    }

    /// Reads a number from `/proc/self/status`.
    private static func status(_ name: String) throws -> Int {
        let text = String(
            decoding: try Data(contentsOf: URL(fileURLWithPath: "/proc/self/status")), as: UTF8.self)
        for line in text.split(separator: "\n") where line.hasPrefix("\(name):") {
            return Int(line.dropFirst(name.count + 1).filter(\.isNumber)) ?? 0
        }
        return 0
    }
}
