import AMQPClient
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStack
import FleetStore
import Foundation
import PostgresClient
import Synchronization

extension StackError: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { .unavailable }
    package var hasLines: Bool { true }
}

/// The programs of one build, which are in one directory.
package enum Programs {
    package static func directory() throws -> String {
        let own = try FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe")
        return String(own[..<(own.lastIndex(of: "/") ?? own.startIndex)])
    }

    package static func path(_ name: String) throws -> String {
        let path = "\(try directory())/\(name)"
        guard FileManager.default.isExecutableFile(atPath: path) else {
            throw ProcessFailure(
                .unavailable, "\(path) does not exist; start this program with ./gaia, which builds it")
        }
        return path
    }
}

/// Worker and dispatcher processes for the demo and the benchmarks.
package final class Fleet: Sendable {
    private let running = Mutex<[String: ChildProcess]>([:])
    private let environment: [String: String]
    package let logs: String

    /// - Parameters:
    ///   - environment: where broker and database are, and settings for the processes.
    ///   - logs: the directory for their logs.
    package init(environment: [String: String], logs: String) throws {
        // Settings in the caller's environment must not change the results.
        var clean = ProcessInfo.processInfo.environment.filter { !$0.key.hasPrefix("GAIA_") }
        clean.merge(environment) { $1 }
        self.environment = clean
        self.logs = logs
        try FileManager.default.createDirectory(atPath: logs, withIntermediateDirectories: true)
    }

    /// The settings of its processes. They log to files, and in the output of this process only warnings and errors may appear.
    package func configuration() throws -> FleetConfiguration {
        try FleetConfiguration(environment: environment.merging(["GAIA_LOG_LEVEL": "warning"]) { $1 })
    }

    private var processes: [String: ChildProcess] { running.withLock { $0 } }

    package func logFile(of name: String) -> String { "\(logs)/\(name).log" }

    /// - Parameter command: a command of the program, with a space before its subcommand.
    package func start(_ command: String, name: String, program: String = "gaia") throws {
        let process = try ChildProcess.start(
            executable: try Programs.path(program),
            arguments: command.split(separator: " ").map(String.init) + ["--name", name],
            environment: environment,
            output: .file(logFile(of: name)))
        running.withLock { $0[name] = process }
    }

    /// Starts `gaia web` under the name `web`, and returns the host and port on which it listens.
    package func startWeb() async throws -> String {
        let said = "http listens on "
        try start("web", name: "web")
        try await awaitOutput(of: ["web"], containing: said)
        let log = try String(contentsOfFile: logFile(of: "web"), encoding: .utf8)
        return String(log.components(separatedBy: said)[1].prefix { !$0.isWhitespace })
    }

    /// Sends SIGKILL, so the process cannot clean up, and waits until it has ended.
    package func killAndWait(_ name: String) async throws {
        guard let process = running.withLock({ $0.removeValue(forKey: name) }) else {
            throw ProcessFailure(.internalError, "there is no process \(name)")
        }
        try process.signal(SIGKILL)
        _ = await process.exitStatus()
    }

    /// Waits until the log of each process contains `text`.
    package func awaitOutput(of names: [String], containing text: String, within limit: Duration = .seconds(60))
        async throws
    {
        let deadline = ContinuousClock.now + limit
        for name in names {
            while try !String(contentsOfFile: logFile(of: name), encoding: .utf8).contains(text) {
                guard ContinuousClock.now < deadline else {
                    throw ProcessFailure(
                        .internalError, "\(name) did not log '\(text)' in time; see its log: \(logFile(of: name))")
                }
                try await Task.sleep(for: .milliseconds(20))
            }
        }
    }

    /// The name of a process that ended unexpectedly, if there is one.
    package func ended() -> String? { processes.first { !$0.value.isRunning }?.key }

    /// Sends SIGTERM to the named processes, or to all, and waits until they have ended.
    package func stop(_ names: [String]? = nil) async throws {
        let all = running.withLock { running in
            (names ?? Array(running.keys)).compactMap { running.removeValue(forKey: $0) }
        }
        try await withThrowingTaskGroup(of: Void.self) { group in
            for process in all { group.addTask { _ = try await process.stop(grace: .seconds(40)) } }
            try await group.waitForAll()
        }
    }

    package func processID(of name: String) -> pid_t? { processes[name]?.processID }

    /// Waits until this many workers are live and a dispatcher leads.
    package func awaitReady(_ store: FleetStore, workers: Int, within limit: Duration) async throws {
        let deadline = ContinuousClock.now + limit
        while true {
            let live = try await store.workers().filter { $0.state == "live" }.count
            if live >= workers, try await store.leader()?.leads == true { return }
            if let name = ended() {
                throw ProcessFailure(.internalError, "\(name) ended at its start; see its log: \(logFile(of: name))")
            }
            guard ContinuousClock.now < deadline else {
                throw ProcessFailure(.internalError, "the fleet was not ready within \(limit); see the logs in \(logs)")
            }
            try await Task.sleep(for: .milliseconds(50))
        }
    }
}

/// Runs `body` with private servers and a fleet without processes. When it ends, the processes stop and the servers are removed.
///
/// - Parameters:
///   - management: whether the broker runs its management plugin, whose statistics slow it down.
///   - databasePrefix: where PostgreSQL is installed, if not in /usr.
///   - settings: more settings for the processes of the fleet.
package func withBenchStack<Value>(
    in directory: String = Stack.temporaryDirectory(for: "bench"),
    management: Bool = false, databasePrefix: String? = nil, databaseSettings: [String: String] = [:],
    settings: [String: String] = [:],
    _ body: (FleetConfiguration, Fleet, Stack) async throws -> Value
) async throws -> Value {
    Progress.shared.show("starting RabbitMQ and PostgreSQL …")
    var options = Stack.Options(directory: directory, management: management)
    options.databasePrefix = databasePrefix
    options.databaseSettings = databaseSettings
    let stack = try await Stack.up(options)
    return try await withCleanup {
        let fleet = try Fleet(environment: stack.environment.merging(settings) { $1 }, logs: "\(stack.directory)/logs")
        return try await withCleanup {
            try await body(fleet.configuration(), fleet, stack)
        } cleanup: {
            try await fleet.stop()
        }
    } cleanup: {
        try await stack.down(remove: true)
        Progress.shared.clear()
    }
}
