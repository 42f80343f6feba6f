import AMQPClient
import FleetStack
import Glibc
import Synchronization

/// The supervisors of a run.
struct Supervisors: Sendable {
    let workers, dispatchers, webs, sessions: [Supervisor]
    /// Runs the ``ProbeJobs``.
    let probeWorker: Supervisor
    let live: LiveProbe

    /// In the order in which they stop.
    var all: [Supervisor] { sessions + webs + workers + [probeWorker] + dispatchers }
}

/// Keeps one process of the fleet running: when it ends, the next one starts. The process reaches broker and database over its
/// own links.
final class Supervisor: Sendable {
    /// How a process ended.
    struct Exit: Sendable {
        let at: Duration
        let process: String
        let status: ChildProcess.ExitStatus
        /// Whether the harness ended it.
        let wasRequested: Bool
        /// If it ended with status 69: whether it was ready before. Only a failed start may end with this status.
        var wasReady = false
        /// If it ended with an error status: the last line of its log.
        var lastLine: Substring?
    }

    /// The options of the next process.
    struct LaunchOptions: Sendable {
        var environment: [String: String] = [:]
        /// The log file; nil for the default.
        var log: String?
    }

    private struct State {
        var child: ChildProcess?
        var generation = 0
        var isExitRequested = false
        var isClosing = false
        var isSuspended = false
        var launchOptions = LaunchOptions()
        var ends: [Exit] = []
    }

    let name: String
    let brokerLinks: [FaultyLink]
    let databaseLink: FaultyLink
    private let command: [String]
    private let environment: [String: String]
    private let logFile: String
    private let clock: RunClock
    private let state = Mutex(State())

    /// The pause before the next process starts.
    private static let respawn: Duration = .milliseconds(300)

    /// - Parameter command: the program and its arguments. The option `--name` is added.
    init(
        _ name: String, command: [String], environment: [String: String], amqp: AMQPConfiguration,
        databaseURL url: String, logs: String, clock: RunClock
    ) async throws {
        guard let databasePort = url.split(separator: ":").last?.split(separator: "/").first.flatMap({ Int($0) }) else {
            throw ChaosError("the database URL has no port")
        }
        self.name = name
        self.command = command
        self.clock = clock
        var links: [FaultyLink] = []
        for endpoint in amqp.endpoints { links.append(try await FaultyLink.start(to: endpoint.port)) }
        brokerLinks = links
        databaseLink = try await FaultyLink.start(to: databasePort)
        let hosts = links.map { "127.0.0.1:\($0.port)" }.joined(separator: ",")
        let linkedURL = url.replacing(":\(databasePort)/", with: ":\(databaseLink.port)/")
        self.environment = environment.merging([
            "GAIA_AMQP_URL": "amqp://\(amqp.user):\(amqp.password)@\(hosts)/?heartbeat=5",
            // After a restart of the database, all processes log in at once. If a slow machine needs longer than the timeout for
            // that, they all start again, for ever.
            "GAIA_DATABASE_URL": "\(linkedURL)?connect_timeout=\(ChaosOptions.patience.components.seconds)",
        ]) { $1 }
        logFile = "\(logs)/\(name).log"
    }

    /// The name of the current process in the ledger.
    var process: String { state.withLock { processName($0.generation) } }
    func processName(_ generation: Int) -> String { "\(name).\(generation)" }
    var processID: Int32? { state.withLock { $0.child.flatMap { $0.isRunning ? $0.processID : nil } } }
    var ends: [Exit] { state.withLock { $0.ends } }
    /// Whether the current process, a Swift worker, has logged that it is ready.
    var hasServed: Bool { ((try? readText(logFile)) ?? "").contains("\(process) serves") }

    /// Keeps a process running until ``close(grace:)``.
    func run() async throws {
        while true {
            let child = try state.withLock { state -> ChildProcess? in
                guard !state.isClosing, !state.isSuspended else { return nil }
                state.generation += 1
                state.isExitRequested = false
                let child = try ChildProcess.start(
                    executable: command[0],
                    arguments: command.dropFirst() + ["--name", "\(name).\(state.generation)"],
                    environment: environment.merging(state.launchOptions.environment) { $1 },
                    output: .file(state.launchOptions.log ?? logFile),
                    // Linux can share the processor by session, and each process of PostgreSQL has its own.
                    ownSession: true)
                state.child = child
                return child
            }
            guard let child else {
                if state.withLock({ $0.isClosing }) { return }
                try await Task.sleep(for: .milliseconds(50))
                continue
            }
            let status = await child.exitStatus()
            let log = if case .exited(1...) = status { (try? readText(logFile)) ?? "" } else { "" }
            let wasReady = status == .exited(69) && log.contains("\(process) serves")
            state.withLock { state in
                state.ends.append(
                    Exit(
                        at: clock.now, process: "\(name).\(state.generation)", status: status,
                        wasRequested: state.isExitRequested || state.isClosing, wasReady: wasReady,
                        lastLine: log.suffix(1000).split(separator: "\n").last))
            }
            if state.withLock({ $0.isClosing }) { return }
            try await Task.sleep(for: Self.respawn)
        }
    }

    /// Sends a signal to the current process, or to the next one if a poison job has just killed the current one.
    ///
    /// - Returns: the number of processes so far, including this one.
    @discardableResult
    func signal(_ number: Int32, isEnd: Bool = false) async throws -> Int {
        let current = try await current(isEnd: isEnd)
        try current.child.signal(number)
        return current.generation
    }

    /// Pauses the current process, or the next one if a poison job has just killed the current one. Its children go on.
    ///
    /// - Returns: the number of processes so far, including this one.
    func pause() async throws -> Int {
        while true {
            let current = try await current()
            if try await current.child.pause() { return current.generation }
        }
    }

    private typealias Current = (child: ChildProcess, generation: Int)

    private func current(isEnd: Bool = false) async throws -> Current {
        try await awaitValue("\(name) to run", every: .milliseconds(5)) { () -> Current? in
            state.withLock { state -> Current? in
                guard let child = state.child, child.isRunning else { return nil }
                if isEnd { state.isExitRequested = true }
                return (child, state.generation)
            }
        }
    }

    /// Restarts the process with other options, after the current one has drained.
    func set(_ launchOptions: LaunchOptions) async throws {
        state.withLock { $0.launchOptions = launchOptions }
        let generation = try await signal(SIGTERM, isEnd: true)
        try await chaosEventually("\(name) to start again") {
            state.withLock { $0.generation > generation && $0.child?.isRunning == true }
        }
    }

    /// Stops the process, and starts no other until ``resume()``.
    func suspend() async throws {
        let child = state.withLock { state in
            (state.isSuspended, state.isExitRequested) = (true, true)
            return state.child
        }
        if let child, child.isRunning { _ = try await child.stop(grace: ChaosOptions.patience) }
    }

    func resume() { state.withLock { $0.isSuspended = false } }

    /// Stops the process and starts no other.
    ///
    /// - Returns: how it ended; nil if none ran.
    func close(grace: Duration) async throws -> ChildProcess.ExitStatus? {
        let child = state.withLock { state in
            state.isClosing = true
            return state.child
        }
        guard let child, child.isRunning else { return nil }
        try child.signal(SIGCONT)
        return try await child.stop(grace: grace)
    }

    func closeLinks() async throws {
        for link in brokerLinks + [databaseLink] { try await link.close() }
    }
}

/// The harness itself failed, for example because it could not inject a fault. Such a run proves nothing.
package struct ChaosError: Error, CustomStringConvertible, Sendable {
    package let description: String
    init(_ description: String) { self.description = description }

    /// The last system call has failed.
    init(system what: String) { description = "\(what): \(String(cString: strerror(errno)))" }
}

/// Polls until there is a value.
func awaitValue<Value>(
    _ what: String, every pause: Duration = .milliseconds(50), _ question: () async throws -> Value?
) async throws -> Value {
    let limit = ChaosOptions.patience
    guard let value = try await polling(within: limit, every: pause, question) else {
        throw ChaosError("timed out after \(limit) waiting for \(what)")
    }
    return value
}

/// Polls until the condition holds.
func chaosEventually(
    _ what: String, every pause: Duration = .milliseconds(50), _ condition: () async throws -> Bool
) async throws {
    _ = try await awaitValue(what, every: pause) { () -> Bool? in try await condition() ? true : nil }
}

/// Polls until nothing is left. It waits for as long as fewer and fewer are left, so the result does not depend on speed.
///
/// - Returns: what was left when the progress stopped.
func awaitNone(_ left: () async throws -> [String]) async throws -> [String] {
    var (fewest, since) = (Int.max, ContinuousClock.now)
    while true {
        let found = try await left()
        if found.count < fewest { (fewest, since) = (found.count, .now) }
        if found.isEmpty || .now - since > ChaosOptions.patience { return found }
        try await Task.sleep(for: .milliseconds(200))
    }
}
