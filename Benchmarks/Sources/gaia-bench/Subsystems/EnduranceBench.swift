import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import Foundation
import LabTestKit
import PostgresClient

struct EnduranceBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "endurance", abstract: "All five subsystems at once: errors, latency, and whether anything grows.",
        discussion: """
            Of 100 jobs, 40 call an HTTP server that takes 50 ms, 40 write or read 4 KB, 9 run a program, 5 look up a name, \
            5 download 64 KB and 1 visits a page. They are published at a steady rate. A job's time runs from when it was due \
            until its result is read. The fleet adds all of a call's time but the server's 50 ms. Meanwhile gaia web gets \
            ten requests a second: for jobs, for the status, and for events and memories. It uses the settings \
            browser.executable, browser.user and browser.sandbox. It fails if the private memory, descriptors or threads of a \
            process grow by more than a tenth and by more than 4.
            """)

    @Option(name: .customLong("for"), duration: "The length of the run.", in: .seconds(1) ... .seconds(86_400))
    var length: Duration = .seconds(3_600)
    @Option(help: "The jobs per second.")
    var rate = 50
    @Option(help: "The number of worker processes.")
    var workers = 2
    @OptionGroup var settings: SettingsOptions
    @OptionGroup var output: OutputOptions

    private static let serverMilliseconds = 50
    private static let content = String(repeating: "x", count: 4_096)
    /// The title of each panel, and the end of its rows' names.
    private static let titles = [
        ("private memory, MB", "private memory"), ("descriptors", "descriptors"), ("threads", "threads"),
        ("memory of browsers and programs, MB", "with programs"),
    ]
    private static let repeated = PostgresStatement(
        name: "endurance-repeated", sql: "select count(*) from gaia.job where attempt > 1")

    /// The time between two samples of the processes.
    private var interval: Duration { max(.seconds(1), length / 360) }

    func validate() throws {
        try check("rate", [rate], in: 1...10_000)
        try check("workers", [workers], in: 1...100)
    }

    func measure(_ report: Report) async throws {
        let browser = try settings.load().browserVariables()
        try await withDirectory { directory in
            try Self.content.write(toFile: "\(directory)/document", atomically: true, encoding: .utf8)
            let own = [
                "GAIA_API_ALLOW": "127.0.0.1", "GAIA_NETWORK_ALLOW": "127.0.0.1", "GAIA_BROWSER_ALLOW": "127.0.0.1",
                "GAIA_PROCESS_COMMANDS": "{echo: {run: [/bin/echo, job]}}", "GAIA_FILE_ROOTS": "bench=\(directory)",
            ]
            try await PrivateWebServer.with { web in
                try await withSlowServer(milliseconds: Self.serverMilliseconds) { url in
                    let count = Int(length.components.seconds) * rate
                    let load = Load(count: count, keys: "endurance-", kinds: try Self.cycle(calling: url, web))
                    try await Lab.run(report, settings: own.merging(browser) { $1 }) { lab in
                        let names = try lab.launch("dispatcher") + lab.launch("worker", count: workers)
                        try await lab.awaitReady(workers: workers)
                        try await lab.withWeb { try await measure(load, of: names + ["web"], $0, lab) }
                    }
                }
            }
        }
    }

    /// The kinds of 100 jobs. The jobs reuse a thousand file names.
    private static func cycle(calling url: String, _ web: PrivateWebServer) throws -> [JobKind] {
        let (page, file) = (try web.page("page.html", SubsystemsBench.page), try web.url(64 << 10))
        let call = JobKind("api.request.v1", #"{"url":"\#(url)"}"#)
        let write = JobKind("file.write.v1") { #"{"path":"bench:written-\#($0 % 1_000)","content":"\#(content)"}"# }
        let read = JobKind("file.read.v1", #"{"path":"bench:document"}"#)
        let program = JobKind("process.run.v1", #"{"command":"echo"}"#)
        let lookup = JobKind("network.resolve.v1", #"{"name":"localhost"}"#)
        let download = JobKind("network.download.v1") {
            #"{"url":"\#(file)","path":"bench:loaded-\#($0 % 1_000)","if_exists":"replace"}"#
        }
        let visit = JobKind("browser.visit.v1", #"{"url":"\#(page)","want":["text"]}"#)
        let rare: [JobKind] = (0..<20).map { [program, lookup, program, download][$0 % 4] }
        return ([visit] + rare.dropFirst()).flatMap { [$0, call, write, call, read] }
    }

    /// Sends ten requests a second until the end of the run.
    private func visit(_ web: WebClient, from begin: ContinuousClock.Instant) async throws {
        for number in 0..<Int(length.components.seconds) * 10 {
            try await Task.sleep(until: begin + .milliseconds(100 * number), clock: .continuous)
            switch number % 10 {
            case 0: try await web.send("GET", number % 100 == 0 ? "/v1/status?quick=true" : "/health")
            case 1: try await web.send("GET", "/v1/jobs?key=endurance-\(number)*&limit=5")
            case 2, 3:
                try await web.send("POST", "/v1/events?topic=broadcast", Array("\(number)".utf8), expecting: [204])
            case 4:
                let memory = #"{"user":"u\#(number % 7)","content":"likes the number \#(number % 1_000)"}"#
                try await web.send("POST", "/memories", Array(memory.utf8), expecting: [200, 201])
            case 5: try await web.send("POST", "/memories/search", Array(#"{"user":"u1","query":"number"}"#.utf8))
            default:
                let job = #"{"type":"gaia.noop.v1","key":"web-\#(number)","payload":{}}"#
                try await web.send("POST", "/v1/jobs?wait=30", Array(job.utf8))
            }
        }
    }

    private func measure(_ load: Load, of names: [String], _ web: WebClient, _ lab: Lab) async throws {
        var times: [Int: Duration] = [:]
        var failures: [String] = []
        do {
            try await lab.withResults(of: Set(load.kinds.map(\.type.subsystem))) { results in
                let begin = ContinuousClock.now
                let due: @Sendable (Int) -> ContinuousClock.Instant = { [rate] in begin + .seconds($0) / rate }
                async let offering: Void = lab.publish(load, at: due)
                async let visiting: Void = visit(web, from: begin)
                var nextSample = begin
                try await results.read { batch in
                    let now = ContinuousClock.now
                    for result in batch {
                        guard let number = Int(result.key.dropFirst(load.keys.count)), times[number] == nil else {
                            continue
                        }
                        times[number] = now - due(number)
                        if let failure = result.failure { failures.append(failure) }
                    }
                    if now >= nextSample {
                        nextSample += interval
                        showProgress(times.count, of: load.count, "jobs")
                        try sample(names, lab)
                    }
                    return times.count == load.count
                }
                try await offering
                try await visiting
            }
        } catch {
            // The samples so far can show why the run has ended.
            lab.report.fail("the run ended with \(times.count) of \(load.count) results: \(error)")
        }
        summarize(load, times: times, failures: failures, lab.report)
        let rows = try await lab.store.pool.execute(Self.repeated)
        lab.report.add("jobs with a second attempt", count: try rows[0].get(0, as: Int.self))
    }

    private func sample(_ names: [String], _ lab: Lab) throws {
        try lab.checkProcesses()
        let table = try ProcessTable()
        var children: [Int32] = []
        for name in names {
            guard let id = lab.fleet.processID(of: name) else { continue }
            // The pages of the program's files would hide a leak, because the kernel drops them when it needs memory.
            guard let bytes = Fleet.bytes("RssAnon:", in: "/proc/\(id)/status") else {
                throw failure("\(name) has ended")
            }
            lab.report.add("\(name): private memory", bytes: bytes)
            for (directory, unit) in [("fd", "descriptors"), ("task", "threads")] {
                let count = try FileManager.default.contentsOfDirectory(atPath: "/proc/\(id)/\(directory)").count
                lab.report.add("\(name): \(unit)", Double(count), unit)
            }
            children += table.family(of: id).filter { $0 != id }
        }
        lab.report.add("browsers: memory, with programs", bytes: Fleet.proportionalBytes(ofProcesses: children))
    }

    private func summarize(_ load: Load, times: [Int: Duration], failures: [String], _ report: Report) {
        var byType: [String: [Duration]] = [:]
        for (number, time) in times {
            byType[load.kinds[number % load.kinds.count].type.name, default: []].append(time)
        }
        for type in byType.keys.sorted() { report.add(type, times: byType[type] ?? []) }
        func p95(_ type: String) -> Double { Spread(byType[type] ?? []).p95 }
        let added = p95("api.request.v1") - Double(Self.serverMilliseconds)
        report.add("added to an HTTP call, p95", added, "ms", target: 100)
        report.add("reading a small file, p95", p95("file.read.v1"), "ms", target: 500)
        report.add("writing a small file, p95", p95("file.write.v1"), "ms", target: 500)
        let errors = failures.count + load.count - times.count
        report.add("jobs", count: load.count)
        report.add("jobs that failed or have no result", Double(errors) / Double(load.count) * 100, "%", target: 0.1)
        if let first = failures.first { report.note("The first failure: \(first)") }
        // The first fifth is the warm-up.
        for row in report.contents.rows where row.values.count >= 10 {
            let fifth = row.values.count / 5
            let early = Int(row.values[fifth..<2 * fifth].sorted()[fifth / 2])
            let late = Int(row.values.suffix(fifth).sorted()[fifth / 2])
            report.note("\(row.name): a median of \(early) in the second fifth of the run, and \(late) in the last.")
            // Pools and allocators can keep a little more after a peak. Browsers grow until they are replaced.
            if !row.name.hasPrefix("browsers"), late - early > max(4, early / 10) { report.fail("\(row.name) grew") }
        }
    }

    var axis: String { "minutes" }

    func panels(of contents: Report.Contents) -> [Plot.Panel] {
        let minutes = interval.inSeconds / 60
        func curve(_ row: Report.Row) -> Plot.Curve {
            let points = row.values.indices.map { (x: Double($0) * minutes, y: row.values[$0]) }
            return Plot.Curve(name: String(row.name.prefix { $0 != ":" }), points: points)
        }
        return Self.titles.compactMap { (title: String, end: String) -> Plot.Panel? in
            let curves = contents.rows.filter { $0.name.hasSuffix(end) }.map(curve)
            return curves.isEmpty ? nil : Plot.Panel(title: title, curves: curves)
        }
    }
}
