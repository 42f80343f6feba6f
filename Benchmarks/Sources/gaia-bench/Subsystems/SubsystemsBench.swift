import ArgumentParser
import CFloors
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import Foundation
import LoadGenerators

struct SubsystemsBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "subsystems", abstract: "The same work by a minimal program, by a subsystem alone, and as jobs.",
        discussion: """
            The numbers are the defaults of --count.

            api: HTTP calls at once to a slow server (1,000).
            file: one large file copied, hashed and parsed; small operations at once (500).
            process: programs at once (200). The loop in C sets no limits and captures no output.
            network: downloads from nginx with a limit each and with a shared one; cached names; connections at once (1,000).
            browser: new tabs, warm tabs, screenshots, and visits at once (100). It uses the settings browser.executable, \
            browser.user and browser.sandbox.
            mixed: keeps jobs of each of nine types running (8). A job's time runs from its publish to its result.
            """)

    enum Phase: String, CaseIterable, ExpressibleByArgument { case api, file, process, network, browser, mixed }

    @Option(parsing: .upToNextOption, help: "The phases to run.")
    var only = Phase.allCases
    @Option(help: "The number of jobs at once.")
    var count: Int?
    @Option(help: "The number of rounds. The default is 3 for network and browser, otherwise 5.")
    var rounds: Int?
    @Option(help: "The number of worker processes. The default is 4 for network, 1 for browser, otherwise 2.")
    var workers: Int?
    @Option(help: "The seconds for each limit of network (10), and for mixed (60).")
    var seconds: Int?
    @Option(help: "The directory for files. It needs three times the size of the large file.")
    var directory = "/var/tmp"
    @Option(help: "For api: how long the server takes to answer, in milliseconds.")
    var delay = 50
    @Option(help: "For file: the size of the large file in MiB; 0 skips it.")
    var large = 1_024
    @Option(parsing: .upToNextOption, help: "For network: the limits, in bytes per second.")
    var rates = [1_000_000, 10_000_000, 100_000_000]
    @OptionGroup(title: "For browser") var browsing: BrowserOptions
    @OptionGroup var output: OutputOptions

    private static let program = "/bin/echo"
    private static let commands = #"{echo: {run: [\#(program), job, "{number}"], values: {number: integer}}}"#
    private static let programs = JobKind("process.run.v1") {
        #"{"command":"echo","values":{"number":\#($0)}}"#
    }
    private static let document = #""path":"bench:document.json""#
    private static let reads = JobKind("file.read.v1", #"{\#(document),"length":4096}"#)
    private static let hashes = JobKind("file.hash.v1", "{\(document)}")

    func validate() throws {
        try checkCounts(rounds ?? 1, workers ?? 1, seconds ?? 1, orZero: large)
        try check("count", [count ?? 1], in: 1...5_000)
        try check("delay", [delay], in: 0...60_000)
        try check("rates", rates, in: 10_000...1_000_000_000)
    }

    func measure(_ report: Report) async throws {
        for phase in only {
            showProgress("\(phase.rawValue) …")
            try await withDirectory(in: directory) { directory in
                switch phase {
                case .api: try await api(report)
                case .file: try await file(report, directory)
                case .process: try await process(report)
                case .network: try await network(report, directory)
                case .browser: try await browser(report, directory)
                case .mixed: try await mixed(report, directory)
                }
            }
        }
    }

    private func api(_ report: Report) async throws {
        let calls = count ?? 1_000
        var load = APILoad()
        (load.calls, load.delayMilliseconds, load.rounds) = (calls, delay, (rounds ?? 5) + 1)
        let alone = try await load.run()
        for round in alone.floor { report.add("plain C: \(calls) calls, \(round.name)", round.seconds * 1_000, "ms") }
        for round in alone.rounds {
            report.add("alone: \(calls) calls, \(round.name)", round.seconds * 1_000, "ms", target: 250)
        }
        report.add("alone: calls that succeeded", alone.successShare * 100, "%")
        report.add("alone: connections", count: alone.connections)
        report.add("alone: growth of memory", bytes: alone.residentBytes)
        let settings = [
            "GAIA_WORKER_SLOTS_API": "\(calls)", "GAIA_API_CONNECTIONS": "\(calls)",
            "GAIA_API_CONNECTIONS_PER_HOST": "\(calls)", "GAIA_API_ALLOW": "127.0.0.1",
        ]
        try await withSlowServer(milliseconds: delay) { url in
            try await bursts(report, settings, calls, "calls", target: 500) { _ in
                [JobKind("api.request.v1", #"{"url":"\#(url)"}"#)]
            }
        }
    }

    private func file(_ report: Report, _ directory: String) async throws {
        if large > 0 {
            let one = try await FileLoad.large(bytes: large << 20, in: directory)
            for row in one.rows {
                if let floor = row.floorSeconds { report.add("plain C: \(row.operation), \(large) MiB", floor, "s") }
                report.add("alone: \(row.operation), \(large) MiB", row.seconds, "s")
            }
            report.add("alone: peak memory, \(large) MiB", Double(one.residentBytesPeak) / 1e6, "MB", target: 100)
        }
        let count = count ?? 500
        try await FileLoad.small(operations: count, rounds: rounds ?? 5, in: directory, report)
        try writeDocuments(in: directory)
        let settings = ["GAIA_WORKER_SLOTS_FILE": "\(count)", "GAIA_FILE_ROOTS": "bench=\(directory)"]
        // Mostly reads. Every fourth job waits for the disk.
        try await bursts(report, settings, count, "file operations") { round in
            [
                JobKind("file.write.v1") { #"{"path":"bench:w-\#(round)-\#($0)","content":"job \#($0)"}"# },
                JobKind("file.copy.v1") { #"{"from":"bench:document.json","to":"bench:c-\#(round)-\#($0)"}"# },
                Self.hashes, JobKind("file.list.v1", #"{"path":"bench:","limit":20}"#),
                JobKind("file.stat.v1", "{\(Self.document)}"), Self.reads, Self.reads, Self.reads,
            ]
        }
    }

    private func process(_ report: Report) async throws {
        let count = count ?? 200
        let alone = try await ProcessLoad.concurrent(processes: count, rounds: rounds ?? 5)
        report.add("plain C: \(count) programs", alone.floor.rounds, "ms")
        report.add("alone: \(count) programs", alone.jobs.rounds, "ms", target: 300)
        let settings = ["GAIA_WORKER_SLOTS_PROCESS": "\(count)", "GAIA_PROCESS_COMMANDS": Self.commands]
        try await bursts(report, settings, count, "programs", target: 300) { _ in [Self.programs] }
    }

    private func bursts(
        _ report: Report, _ settings: [String: String], _ count: Int, _ what: String, target: Double? = nil,
        kinds: @Sendable (Int) -> [JobKind]
    ) async throws {
        try await Lab.run(report, settings: settings) { lab in
            let names = try await lab.start(workers: workers ?? 2)
            try await lab.bursts(count, what, rounds: rounds ?? 5, workers: names, target: target, kinds: kinds)
        }
    }

    /// Writes a JSON and an XML document with a thousand elements each.
    private func writeDocuments(in directory: String) throws {
        let members = (0..<1_000).map { #"{"name":"member \#($0)","number":\#($0),"tags":["a","b"]}"# }
        try "[\(members.joined(separator: ","))]".write(
            toFile: "\(directory)/document.json", atomically: true, encoding: .utf8)
        let elements = (0..<1_000).map { "<member number='\($0)'><name>member \($0)</name></member>" }
        try "<members>\(elements.joined())</members>".write(
            toFile: "\(directory)/document.xml", atomically: true, encoding: .utf8)
    }

    // MARK: All at once

    private func mixed(_ report: Report, _ directory: String) async throws {
        try writeDocuments(in: directory)
        let settings = [
            "GAIA_API_ALLOW": "127.0.0.1", "GAIA_NETWORK_ALLOW": "127.0.0.1", "GAIA_PROCESS_COMMANDS": Self.commands,
            "GAIA_FILE_ROOTS": "bench=\(directory)",
        ]
        try await DemoTarget(seed: 1, milliseconds: 20...20, canFail: false).serving { port in
            try await Lab.run(report, settings: settings) { try await mixed(Self.allKinds(port: port), $0) }
        }
    }

    private func mixed(_ kinds: [JobKind], _ lab: Lab) async throws {
        let (report, seconds, names) = (lab.report, seconds ?? 60, try await lab.start(workers: workers ?? 2))
        let (before, begin) = (try ProcessTable.coreTicks(), ContinuousClock.now)
        var (looked, bytes) = (0, 0)
        let outcomes = try await lab.keepRunning(kinds, each: count ?? 8, keys: "mixed-") { _ in
            if Int(begin.secondsAgo) > looked {
                (looked, bytes) = (Int(begin.secondsAgo), max(bytes, lab.largest(names)))
                showProgress(min(looked, seconds), of: seconds, "s")
            }
            return looked < seconds
        }
        let busy = zip(before, try ProcessTable.coreTicks()).map { ($1.busy - $0.busy) / max(1, $1.all - $0.all) * 100 }
        for (kind, outcome) in zip(kinds, outcomes) {
            report.add("mixed: \(kind.type)", times: outcome.times)
            report.add("mixed: \(kind.type)", Double(outcome.times.count) / Double(seconds), "jobs/s")
        }
        report.add("mixed: each core busy", busy, "%")
        report.note(
            "mixed", jobs: outcomes.reduce(0) { $0 + $1.times.count }, failures: outcomes.flatMap(\.failures),
            bytes: bytes)
    }

    /// The jobs reuse a thousand file names.
    private static func allKinds(port: Int) -> [JobKind] {
        [
            JobKind("api.request.v1", #"{"url":"http://127.0.0.1:\#(port)/effect","method":"POST","idempotent":true}"#),
            JobKind("file.write.v1") {
                #"{"path":"bench:written/\#($0 % 1_000)","content":"job \#($0)","parents":true}"#
            },
            reads, hashes, JobKind("file.parse-json.v1", #"{\#(document),"pointer":"/500/name"}"#),
            JobKind("file.parse-xml.v1", #"{"path":"bench:document.xml","xpath":"/members/member[500]/name"}"#),
            programs, JobKind("network.resolve.v1", #"{"name":"localhost"}"#),
            JobKind("network.download.v1") {
                #"{"url":"http://127.0.0.1:\#(port)/health","path":"bench:loaded-\#($0 % 1_000)","if_exists":"replace"}"#
            },
        ]
    }
}

/// Runs `body` with the URL of a server that answers each request after this time.
func withSlowServer(milliseconds: Int, _ body: (String) async throws -> Void) async throws {
    guard let server = gaia_delay_server_start(Int32(milliseconds)) else {
        throw failure("cannot start the HTTP server: errno \(errno)")
    }
    defer { gaia_delay_server_stop(server) }
    try await body("http://127.0.0.1:\(gaia_delay_server_port(server))/")
}

extension Lab {
    /// Publishes jobs at once in each round, and reports the time to their last result. Round 0 is not counted, because it opens
    /// connections, fills caches and starts processes.
    ///
    /// - Parameters:
    ///   - kinds: gets the number of the round.
    ///   - pause: runs after each round.
    func bursts(
        _ count: Int, _ what: String, rounds: Int, workers: [String], target: Double? = nil, kinds: (Int) -> [JobKind],
        pause: () async throws -> Void = {}
    ) async throws {
        var outcomes: [LoadOutcome] = []
        for round in 0...rounds {
            let load = Load(count: count, keys: "\(what.prefix { $0.isLetter })-\(round)-", kinds: kinds(round))
            let outcome = try await run(load, workers: workers)
            if round > 0 { outcomes.append(outcome) }
            try await pause()
        }
        report.add("as jobs: \(count) \(what)", outcomes.map { $0.seconds * 1_000 }, "ms", target: target)
        report.note(
            what, jobs: count * rounds, failures: outcomes.flatMap(\.failures),
            bytes: outcomes.map(\.workerBytes).max() ?? 0)
    }
}

extension Report {
    func note(_ what: String, jobs: Int, failures: [String], bytes: Int) {
        note(
            "\(what): \(failures.count) of \(Terminal.grouped(jobs)) jobs failed; largest worker \(Terminal.megabytes(bytes))."
        )
        if let first = failures.first { note("The first failure: \(first)") }
    }
}
