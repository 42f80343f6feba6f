import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetProfiler
import Foundation

/// `gaia profile growth`
struct ProfileGrowthCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "growth",
        abstract: "Watch processes for a while, and report whether their memory grows.",
        discussion: """
            --output is an HTML report. The measurements are written next to it as JSON; pass that file instead of URLs to \
            create the report again. If a process does not answer for a while, the charts have a gap.
            """)

    @Argument(
        help: ArgumentHelp("The admin listeners of the processes, or a JSON file of an earlier run.", valueName: "url"))
    var sources: [String]
    @OptionGroup var target: ProfileTarget
    @Option(name: .customLong("for"), duration: "How long to watch.", in: .seconds(3) ... .seconds(7 * 86_400))
    var length: Duration = .seconds(600)
    @Option(duration: "The time between measurements.", in: .milliseconds(200) ... .seconds(3_600))
    var every: Duration = .seconds(5)
    @Option(name: .long, help: ArgumentHelp("Write the report as HTML.", valueName: "file"))
    var output = "growth.html"

    private static let samplesMax = 100_000.0

    func run() async throws {
        try await report {
            guard length / every <= Self.samplesMax else {
                throw ProcessFailure(
                    .usage, "that is more than 100,000 measurements; shorten --for, or lengthen --every")
            }
            try requireWritable(output)
            let record: GrowthRecord
            if sources.count == 1, FileManager.default.fileExists(atPath: sources[0]) {
                record = try read(sources[0])
            } else {
                record = try await watch()
                try writeFile("\(try Terminal.json(record))\n", to: samplesFile)
            }
            try writeFile(
                GrowthReport(record, title: "Growth: \(record.processes.map(\.name).joined(separator: ", "))").html,
                to: output)
            Terminal.print(text(record))
        }
    }

    /// For `report.html`, this is `report.json`.
    private var samplesFile: String {
        URL(fileURLWithPath: output).deletingPathExtension().appendingPathExtension("json").path
    }

    private func read(_ path: String) throws -> GrowthRecord {
        do {
            return try JSONDecoder().decode(GrowthRecord.self, from: try Data(contentsOf: URL(fileURLWithPath: path)))
        } catch {
            throw ProcessFailure(.refused, "\(path) is not a JSON file written by gaia profile growth")
        }
    }

    private func watch() async throws -> GrowthRecord {
        try await ProfileClient.use(sources, tokenFile: target.tokenFile) { clients in
            var record = GrowthRecord([])
            for client in clients { record.processes.append(.init(name: try await client.name())) }
            let begin = ContinuousClock.now
            let end = begin + length
            var next = begin
            while true {
                for (index, client) in clients.enumerated() {
                    // The first measurement must succeed. If it fails, the token is wrong or the process has an older version.
                    do { record.processes[index].samples.append(try await client.sample(since: begin)) } catch {
                        if record.processes[index].samples.isEmpty { throw error }
                    }
                }
                next += every
                if next > end { break }
                let done = (.now - begin) / (end - begin)
                Progress.shared.show(
                    "\(Progress.bar(Int(done * 100), of: 100))  \((length * done).text) of \(length.text)"
                )
                try await Task.sleep(until: next)
            }
            Progress.shared.clear()
            return record
        }
    }

    private func text(_ record: GrowthRecord) -> PrintableText {
        let rows = record.processes.flatMap { process in
            GrowthMeasure.allCases.map { [process.name, $0.title, Growth($0, of: process).words] }
        }
        return Terminal.table(["process", "measure", "after the warm-up"], rows) + "\n\n\(output)"
    }
}

extension ProfileClient {
    fileprivate func sample(since begin: ContinuousClock.Instant) async throws -> GrowthRecord.Sample {
        let (memory, _) = try await document(ProfilePages.memoryPath, MemorySnapshot.self)
        let at = (ContinuousClock.now - begin) / .seconds(1)
        let metrics = String(decoding: try await get("metrics").body, as: UTF8.self)
        /// The sum over all time series of a metric.
        func sum(_ family: String) -> Double {
            metrics.split(separator: "\n").reduce(0) { sum, line in
                guard line.hasPrefix(family), let next = line.dropFirst(family.count).first, next == " " || next == "{",
                    let value = line.split(separator: " ").last.flatMap({ Double($0) })
                else { return sum }
                return sum + value
            }
        }
        return GrowthRecord.Sample(
            seconds: at, startedAt: sum("process_start_time_seconds"), resident: memory.resident ?? 0,
            heap: memory.heap.inUse,
            descriptors: memory.descriptors, threads: memory.threads, jobs: Int(sum("gaia_jobs_total")))
    }
}
