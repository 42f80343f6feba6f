import ArgumentParser
import CurlClient
import FleetChaos
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStore
import FleetWeb
import Foundation
import Synchronization

extension BenchCommand {
    /// `./gaia bench sessions`
    struct Sessions: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Latency, throughput and recovery of hundreds of AI coding sessions.",
            discussion: """
                Starts private servers, a dispatcher, gaia web, and five processes with sessions. Each session sends heartbeats \
                and waits for one task at a time with a long poll. Tasks are published to the broker, and each has a lesson \
                and a path of its own. The phases are:

                latency: the time from the start of a publish until a session has the task.
                throughput: tasks that take no time, from the first publish to the last result.
                outage: the database stops while the sessions work and more tasks arrive.
                kill: a fifth of the sessions get SIGKILL under load.
                backlog: the time of one session's claims over HTTP while many tasks wait.

                Exits with status 1 if a task was lost, or had two valid tokens.
                """)

        enum Phase: String, CaseIterable, ExpressibleByArgument { case latency, throughput, outage, kill, backlog }

        @Option(name: .long, help: "The number of sessions.")
        var sessions = 500
        @Option(name: .long, help: "The number of lessons. At most one for every five sessions is used.")
        var lessons = 50
        @Option(name: .long, parsing: .upToNextOption, help: "Run only these phases.")
        var only = Phase.allCases
        @Option(name: .long, help: "For latency: the number of tasks per second.")
        var rate = 50
        @Option(name: .long, help: "For latency and backlog: the number of measurements.")
        var rounds = 500
        @Option(name: .long, help: "For throughput: the number of tasks.")
        var tasks = 5_000
        @Option(name: .long, help: "For outage: how many seconds the database is down.")
        var outage = 20
        @Option(name: .long, help: "For backlog: the number of waiting tasks.")
        var backlog = 100_000
        @Option(name: .long, help: "The lease of a session in seconds.")
        var lease = 30
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(lessons, rate, rounds, tasks, outage, backlog)
            // More would exceed the default of http.waits.
            if !(SessionRun.hosts...1_000).contains(sessions) {
                throw ValidationError("--sessions must be from \(SessionRun.hosts) to 1000")
            }
            if !(3...600).contains(lease) { throw ValidationError("--lease must be from 3 to 600") }
        }

        func run() async throws {
            let hasFailed = Mutex(false)
            try await output.run(title: "\(sessions) sessions") {
                let secret = AccessSecret.random()
                let settings = [
                    "GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": AccessSecret.random(),
                    "GAIA_PULL_TOKEN": secret, "GAIA_PULL_LEASE_MS": "\(lease * 1_000)",
                ]
                return try await withBenchStack(settings: settings) { loaded, fleet, stack in
                    let subsystems = [SessionTask.type.subsystem]
                    let address = try await loaded.withStore("gaia bench") { store in
                        try await store.migrate()
                        _ = try await store.addAccessToken(
                            "bench", hash: AccessSecret.hash(secret), subsystems: subsystems)
                        try fleet.start("dispatcher", name: "dispatcher")
                        try await fleet.awaitReady(store, workers: 0, within: .seconds(60))
                        return try await fleet.startWeb()
                    }
                    let figures = try await withBenchLinks(loaded, subsystems: subsystems) { results, producer in
                        try await SessionRun(self, fleet, stack, producer, url: "http://\(address)", secret: secret)
                            .measure(results)
                    }
                    try await fleet.stop()
                    hasFailed.withLock { $0 = figures.lost + figures.doubled > 0 }
                    return (try await Machine.here(stack, loaded), figures)
                }
            }
            if hasFailed.withLock({ $0 }) { throw ExitCode(ProcessFailure.Status.workFailed.rawValue) }
        }
    }

    /// `./gaia bench session-host`: a process with many sessions. A task's title is the time that it takes, in milliseconds.
    struct SessionHost: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "session-host", shouldDisplay: false)

        @Option(name: .long) var name: String
        @Option(name: .long) var url: String
        @Option(name: .long) var sessions: Int
        @Option(name: .long) var lessons: Int

        func validate() throws { try checkCounts(sessions, lessons) }

        func run() async throws {
            try await report {
                guard let token = ProcessInfo.processInfo.environment["GAIA_PULL_TOKEN"] else {
                    throw ProcessFailure(.usage, "this command is only for internal use by './gaia bench sessions'")
                }
                // A heartbeat must not wait for the connection of a long poll.
                let curl = CurlMulti(
                    maxConnections: 2 * sessions, maxConnectionsPerHost: 2 * sessions, maxInFlight: 2 * sessions)
                let client = PullClient(urls: [url], token: token, curl: curl)
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for number in 0..<sessions { group.addTask { try await session(number, client).run() } }
                    for try await _ in group {}
                }
                await curl.close()
            }
        }

        private func session(_ number: Int, _ client: PullClient) -> PullLoop {
            var profile = PullProfile(name: "\(name).\(number)", host: name, subsystems: [SessionTask.type.subsystem])
            profile.lesson = "lesson-\(number % lessons)"
            return PullLoop(client, profile) { [session = profile.name] job, lease in
                try SessionEvent.write(.claimed, job, session)
                do {
                    if let time = job["payload"]?["title"]?.string.flatMap({ Int($0) }), time > 0 {
                        try await Task.sleep(for: .milliseconds(time))
                    }
                    try SessionEvent.write(await lease.send(.complete, job) ? .completed : .revoked, job, session)
                } catch {
                    try SessionEvent.write(.revoked, job, session)
                    throw error
                }
            }
        }
    }
}

/// What a session saw, as a line in the log of its process. It is written at once, so it survives SIGKILL.
struct SessionEvent {
    /// `revoked`: the server refused the session's token or epoch.
    enum Kind: String { case claimed, completed, revoked }

    let kind: Kind
    let key, session: String
    let token: Int
    /// Seconds since 1970. All processes and the database share the machine's clock.
    let at: Double

    /// Returns nil for other lines.
    init?(_ line: Substring) {
        let words = line.split(separator: " ").map(String.init)
        guard words.count == 5, let kind = Kind(rawValue: words[0]), let token = Int(words[2]),
            let at = Double(words[3])
        else { return nil }
        (self.kind, key, self.token, self.at, session) = (kind, words[1], token, at, words[4])
    }

    static var now: Double { Date().timeIntervalSince1970 }

    static func write(_ kind: Kind, _ job: JSONValue, _ session: String) throws {
        let line = "\(kind.rawValue) \(job["key"]?.string ?? "-") \(job["token"]?.int ?? 0) \(now) \(session)\n"
        try FileHandle.standardOutput.write(contentsOf: Data(line.utf8))
    }
}

/// The results of `./gaia bench sessions`. Those of a phase that did not run are nil.
struct SessionFigures: BenchFigures {
    struct Outage: Encodable {
        /// From the stop of the database until it was ready again, and from then to the last result.
        let seconds, recoverySeconds: Double
        /// The tasks that sessions had at the stop, and how many of them they completed with the same token.
        let held, kept: Int
    }

    struct Kill: Encodable {
        /// The killed sessions, the tasks that they had, and the claims of any task after its first.
        let sessions, hadToMove, moves: Int
        /// From the end of a lease until another session had its task.
        let afterLease: Spread
    }

    struct Backlog: Encodable {
        let waiting: Int
        let claim: Spread
    }

    let sessions, lessons: Int
    var latency: Spread?
    var tasksPerMinute: Double?
    var outage: Outage?
    var kill: Kill?
    var backlog: Backlog?
    /// The memory of `gaia web` while all sessions wait, and its largest sample.
    var webIdleBytes = 0, webPeakBytes = 0
    /// A sample for each second.
    var webBytes: [Int] = []
    /// All tasks but the backlog, those without a successful result, and those that had two valid tokens.
    var tasks = 0, lost = 0, doubled = 0

    var text: PrintableText {
        var spreads: [(name: String, spread: Spread)] = []
        var rows = [["sessions", "\(sessions)"], ["lessons", "\(lessons)"]]
        if let latency { spreads.append(("from enqueue to session", latency)) }
        if let tasksPerMinute { rows.append(["tasks per minute", Terminal.grouped(Int(tasksPerMinute))]) }
        if let outage {
            rows.append(["database down for", String(format: "%.1f s", outage.seconds)])
            rows.append(["tasks kept and completed afterwards", "\(outage.kept) of \(outage.held)"])
            rows.append(["from its return to the last result", String(format: "%.1f s", outage.recoverySeconds)])
        }
        if let kill {
            spreads.append(("from lease end to another session", kill.afterLease))
            rows.append(["sessions killed", "\(kill.sessions)"])
            rows.append(["moves / tasks that had to move", "\(kill.moves) / \(kill.hadToMove)"])
        }
        if let backlog {
            spreads.append(("claim while \(Terminal.grouped(backlog.waiting)) tasks wait", backlog.claim))
        }
        rows.append(["gaia web, all sessions waiting", Terminal.megabytes(webIdleBytes)])
        rows.append(["gaia web, peak", Terminal.megabytes(webPeakBytes)])
        rows.append(["tasks lost", "\(lost) of \(Terminal.grouped(tasks))"])
        rows.append(["tasks with two valid tokens", "\(doubled)"])
        let table = Terminal.table(["what", "measured"], rows)
        return spreads.isEmpty ? table : "\(Spread.table(spreads))\n\n\(table)"
    }

    var axis: String { "seconds" }
    var panels: [Plot.Panel] {
        let curve = Plot.Curve(name: "gaia web", rounds: webBytes.map { Double($0) / 1_048_576 })
        return [Plot.Panel(title: "resident memory, MB", curves: [curve])]
    }
}
