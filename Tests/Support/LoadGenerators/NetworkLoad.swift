import FleetModel
import FoundationEssentials

@testable import NetworkSubsystem

/// Measures the speed of this subsystem, and of a minimal baseline on the same machine. Used by `gaia bench` and the tests.
///
/// The caller provides the servers.
package struct NetworkLoad: Sendable {
    /// One measurement and its baseline.
    package struct Row: Sendable {
        package let title: String
        /// The limit that was set; nil if there is none.
        package let setting: Double?
        package let measured: Double
        /// The baseline, measured with a simpler tool or without the cache.
        package let floor: Double?
        package let unit: String

        /// The relative difference between the measurement and the limit.
        package var deviation: Double? { setting.map { abs(measured - $0) / $0 } }
    }

    private let subsystem: NetworkSubsystem

    package init(_ subsystem: NetworkSubsystem) { self.subsystem = subsystem }

    /// Measures downloads with their own bandwidth limit.
    ///
    /// - Parameters:
    ///   - rates: limits in bytes per second. Each is measured for about `seconds`.
    ///   - url: returns the URL of a file with at least this many bytes.
    ///   - root: the name of a writable root.
    ///   - floor: the baseline, such as `curl --limit-rate`. Downloads a URL and returns the number of bytes.
    package func throttle(
        rates: [Int], seconds: Double, url: (_ bytes: Int) async throws -> String, root: String,
        floor: (_ url: String, _ bytesPerSecond: Int) async throws -> Int64
    ) async throws -> [Row] {
        var rows: [Row] = []
        for rate in rates {
            let url = try await url(Int(Double(rate) * seconds))
            let output = try await download(
                DownloadParameters(url: url, path: "\(root):load/throttled", bytesPerSecond: rate))
            let begin = ContinuousClock.now
            let bytes = try await floor(url, rate)
            let seconds = (ContinuousClock.now - begin) / .seconds(1)
            rows.append(
                Row(
                    title: "download with its own limit", setting: Double(rate),
                    measured: Double(output.bytesPerSecond), floor: Double(bytes) / seconds, unit: "B/s"))
        }
        return rows
    }

    /// Measures the total bandwidth of several concurrent downloads that share a limit of the fleet.
    ///
    /// - Parameter limits: must limit `network.bytes` to `rate`.
    package func shared(
        rate: Int, downloads: Int, url: String, root: String, limits: any JobLimits
    ) async throws -> Row {
        let begin = ContinuousClock.now
        let bytes = try await withThrowingTaskGroup(of: Int64.self) { group in
            for number in 0..<downloads {
                group.addTask {
                    try await download(
                        DownloadParameters(url: url, path: "\(root):load/shared-\(number)"), key: "shared-\(number)",
                        limits: limits
                    ).bytes
                }
            }
            return try await group.reduce(0, +)
        }
        return Row(
            title: "\(downloads) downloads under the fleet's limit", setting: Double(rate),
            measured: Double(bytes) / ((ContinuousClock.now - begin) / .seconds(1)), floor: nil, unit: "B/s")
    }

    /// Runs concurrent downloads from a server that does not respond before all have connected.
    package func connections(_ count: Int, url: @escaping @Sendable (_ number: Int) -> String, root: String)
        async throws -> Row
    {
        let begin = ContinuousClock.now
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<count {
                group.addTask {
                    _ = try await download(
                        DownloadParameters(url: url(number), path: "\(root):load/\(number % 100)/\(number)"),
                        key: "connection-\(number)")
                }
            }
            try await group.waitForAll()
        }
        return Row(
            title: "\(count) concurrent downloads, total time", setting: nil,
            measured: (ContinuousClock.now - begin) / .milliseconds(1), floor: nil, unit: "ms")
    }

    /// Measures lookups with a realistic distribution of names (Zipf's law: few names are looked up often).
    ///
    /// The names are loopback addresses, which the system resolves without a name server.
    ///
    /// - Returns: the cache's hit ratio, and lookups per second. The baseline is lookups per second without the cache.
    package func cache(questions: Int, names: Int, concurrency: Int = 50) async throws -> [Row] {
        var random = SplitMix64(seed: 7)
        let ranks = ZipfRanks(names)
        let asked = (0..<questions).map { _ in ranks.pick(using: &random) }.map { "127.0.\($0 / 256).\($0 % 256)" }
        let (cached, rate) = try await ask(asked, concurrency, fresh: false)
        let (_, floor) = try await ask(Array(asked.prefix(questions / 10)), concurrency, fresh: true)
        return [
            Row(
                title: "questions answered by the cache", setting: nil, measured: Double(cached) / Double(questions),
                floor: nil, unit: "of 1"),
            Row(title: "questions answered", setting: nil, measured: rate, floor: floor, unit: "/s"),
        ]
    }

    private func ask(_ questions: [String], _ concurrency: Int, fresh: Bool) async throws -> (
        cached: Int, perSecond: Double
    ) {
        let begin = ContinuousClock.now
        let resolver = subsystem.resolver
        let cached = try await withThrowingTaskGroup(of: Int.self) { group in
            for lane in 0..<concurrency {
                group.addTask {
                    var cached = 0
                    for index in stride(from: lane, to: questions.count, by: concurrency) {
                        let found = try await resolver.resolve(questions[index], fresh: fresh)
                        if found.isCached { cached += 1 }
                    }
                    return cached
                }
            }
            return try await group.reduce(0, +)
        }
        return (cached, Double(questions.count) / ((ContinuousClock.now - begin) / .seconds(1)))
    }

    private func download(
        _ parameters: DownloadParameters, key: String = "load", limits: any JobLimits = InMemoryLimits()
    ) async throws -> DownloadOutput {
        let context = JobContext(
            type: DownloadParameters.type, key: key, attempt: 1, token: 1, subject: nil, traceparent: nil,
            limits: limits)
        let output = try await subsystem.download.prepare(Array(try JSONEncoder().encode(parameters)))(context)
        return try JSONDecoder().decode(DownloadOutput.self, from: Data(output.utf8))
    }
}

/// Random ranks from 0, with a probability proportional to 1 / (rank + 1).
private struct ZipfRanks {
    private var sums: [Double] = []

    init(_ count: Int) {
        var sum = 0.0
        for rank in 1...count {
            sum += 1 / Double(rank)
            sums.append(sum)
        }
    }

    func pick(using random: inout SplitMix64) -> Int {
        let wanted = Double.random(in: 0..<(sums.last ?? 1), using: &random)
        var (low, high) = (0, sums.count - 1)
        while low < high {
            let middle = (low + high) / 2
            if sums[middle] > wanted { high = middle } else { low = middle + 1 }
        }
        return low
    }
}
