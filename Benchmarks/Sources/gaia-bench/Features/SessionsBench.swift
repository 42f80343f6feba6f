import ArgumentParser
import CurlClient
import FleetChaos
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStore
import FleetWeb
import Foundation
import PullWorkersFeature
import SessionsFeature

struct SessionsBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "sessions", abstract: "Latency, throughput and recovery of hundreds of AI coding sessions.",
        discussion: """
            Starts a dispatcher, gaia web, and five processes with sessions. Each session sends heartbeats \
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

    @Option(help: "The number of sessions.")
    var sessions = 500
    @Option(help: "The number of lessons. At most one for every five sessions is used.")
    var lessons = 50
    @Option(parsing: .upToNextOption, help: "Run only these phases.")
    var only = Phase.allCases
    @Option(help: "For latency: the number of tasks per second.")
    var rate = 50
    @Option(help: "For latency and backlog: the number of measurements.")
    var rounds = 500
    @Option(help: "For throughput: the number of tasks.")
    var tasks = 5_000
    @Option(help: "For outage: how many seconds the database is down.")
    var outage = 20
    @Option(help: "For backlog: the number of waiting tasks.")
    var backlog = 100_000
    @Option(help: "The lease of a session in seconds.")
    var lease = 30
    @OptionGroup var output: OutputOptions

    func validate() throws {
        try checkCounts(lessons, rate, rounds, tasks, outage, backlog)
        // More would exceed one token's half of http.waits.
        try check("sessions", [sessions], in: SessionRun.hosts...1_000)
        try check("lease", [lease], in: 3...600)
    }

    func measure(_ report: Report) async throws {
        let (secret, subsystem) = (AccessSecret.random(), SessionTask.type.subsystem)
        let settings = ["GAIA_TOKEN": secret, "GAIA_PULL_WORKERS": "100000", "GAIA_PULL_LEASE_MS": "\(lease * 1_000)"]
        try await Lab.run(report, settings: settings) { lab in
            _ = try await lab.store.addToken("sessions", secret: secret, grants: [Grant("work", subsystem)])
            try await lab.start(workers: 0)
            let run = SessionRun(self, lab, url: "http://\(try await lab.fleet.startWeb())", secret: secret)
            try await lab.withResults(of: [subsystem]) { try await run.measure($0) }
        }
    }
}

/// A process with many sessions. A task's title is the time that it takes, in milliseconds.
struct SessionHost: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "session-host", shouldDisplay: false)

    @Option var name: String
    @Option var url: String
    @Option var sessions: Int
    @Option var lessons: Int

    func validate() throws { try checkCounts(sessions, lessons) }

    func run() async throws {
        guard let token = ProcessInfo.processInfo.environment["GAIA_TOKEN"] else {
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

    private func session(_ number: Int, _ client: PullClient) -> PullLoop {
        var profile = PullProfile(name: "\(name).\(number)", host: name, subsystems: [SessionTask.type.subsystem])
        (profile.lesson, profile.continues) = ("lesson-\(number % lessons)", true)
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
