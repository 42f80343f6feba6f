import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import Foundation

/// A subcommand that measures something.
protocol Benchmark: AsyncParsableCommand {
    var output: OutputOptions { get }
    /// The label of the plot's horizontal axis.
    var axis: String { get }

    func measure(_ report: Report) async throws
    /// What `--plot` draws.
    func panels(of contents: Report.Contents) -> [Plot.Panel]
}

struct OutputOptions: ParsableArguments {
    @Flag(help: "Print JSON.")
    var json = false
    @Option(help: "Write a plot to this PNG file.")
    var plot: String?
}

extension Benchmark {
    var axis: String { "round, sample or percentile" }

    func panels(of contents: Report.Contents) -> [Plot.Panel] { contents.panels }

    func run() async throws {
        if let path = output.plot { try Plot.prepare(path) }
        let report = Report()
        try await measure(report)
        let contents = report.contents
        // As raw JSON, its members keep their names.
        Terminal.print(
            output.json ? try Terminal.json(RawJSON(unchecked: PayloadCoding.encode(contents))) : contents.text)
        if let path = output.plot {
            let drawn = panels(of: contents)
            let plot = Plot(title: Self._commandName, axis: axis, panels: drawn)
            if !drawn.isEmpty { try await plot.write(to: path) }
            Terminal.error(drawn.isEmpty ? "single values are not plotted" : "plot written to \(path)")
        }
        if !contents.faults.isEmpty { throw failure(contents.faults.joined(separator: "; ")) }
    }
}

func failure(_ message: String) -> ProcessFailure { ProcessFailure(.workFailed, "\(message)") }

/// Rejects an option whose values are not in the range.
func check(_ option: String, _ values: [Int], in range: ClosedRange<Int> = 1...1_000_000_000) throws {
    guard !values.isEmpty, values.allSatisfy(range.contains) else {
        throw ValidationError("--\(option) must be from \(range.lowerBound) to \(range.upperBound)")
    }
}

/// Runs each case once in each round. The cases take turns at being first, because the machine's speed changes, the servers get
/// warmer and the ledger grows.
///
/// - Parameter body: gets the case, and a prefix for keys that no other turn has.
func inTurns<Case>(_ cases: [Case], rounds: Int, _ body: (Case, String) async throws -> Void) async throws {
    for round in 0..<rounds {
        for turn in cases.indices {
            showProgress("round \(round + 1) of \(rounds), turn \(turn + 1) of \(cases.count) …")
            try await body(cases[(round + turn) % cases.count], "turn-\(round)-\(turn)-")
        }
    }
}

/// Repeats a measurement of a time.
///
/// - Parameter body: gets a key that no other round has.
func timeRounds(_ rounds: Int, _ body: (String) async throws -> Duration) async throws -> [Duration] {
    var times: [Duration] = []
    for round in 0..<rounds {
        showProgress(round, of: rounds, "rounds")
        times.append(try await body("round-\(round)"))
    }
    return times
}

/// Splits the numbers below `count` into batches, and handles `lanes` batches at once.
///
/// - Returns: the seconds that it took.
func inLanes(
    _ count: Int, batch: Int, lanes: Int, _ body: @escaping @Sendable (Range<Int>) async throws -> Void
) async throws -> Double {
    let begin = ContinuousClock.now
    try await withThrowingDiscardingTaskGroup { group in
        for lane in 0..<lanes {
            group.addTask {
                for start in stride(from: lane * batch, to: count, by: lanes * batch) {
                    try await body(start..<min(start + batch, count))
                }
            }
        }
    }
    return begin.secondsAgo
}

/// Runs `body` with a new directory, which is removed afterwards.
func withDirectory<Value>(in parent: String = "/var/tmp", _ body: (String) async throws -> Value) async throws -> Value
{
    let directory = "\(parent)/gaia-bench-files-\(ProcessInfo.processInfo.processIdentifier)"
    try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
    return try await withCleanup {
        try await body(directory)
    } cleanup: {
        try FileManager.default.removeItem(atPath: directory)
    }
}

extension ContinuousClock.Instant {
    var secondsAgo: Double { (ContinuousClock.now - self).inSeconds }
}

func showProgress(_ text: PrintableText) { Progress.shared.show(text) }

func showProgress(_ done: Int, of total: Int, _ what: String) {
    showProgress("\(Progress.bar(done, of: total)) \(Terminal.grouped(done)) of \(Terminal.grouped(total)) \(what)")
}
