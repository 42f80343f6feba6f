import ArgumentParser
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetObservability
import FleetStack
import FleetStore
import FleetWeb
import FleetWorker
import Foundation
import ServiceLifecycle

/// The directory of the private servers.
struct StackOptions: ParsableArguments {
    @Option(name: .long, help: ArgumentHelp("The directory for the servers' files.", valueName: "path"))
    var directory: String = Stack.defaultDirectory()
}

/// `./gaia stack up|down|status`
struct StackCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "stack",
        abstract: "Run a private RabbitMQ and PostgreSQL from the installed packages.",
        discussion: "They listen on free ports of the loopback interface and keep their data in a separate directory.",
        subcommands: [Up.self, Down.self, Status.self])

    struct Up: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "up", abstract: "Start both servers and leave them running.",
            discussion: """
                Prints the environment variables that the other commands need to find the servers. Servers that already run are \
                not restarted.
                """)

        @OptionGroup var stack: StackOptions
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            Progress.shared.show("starting RabbitMQ and PostgreSQL in \(stack.directory) …")
            let running = try await Stack.up(Stack.Options(directory: stack.directory, detached: true))
            Progress.shared.clear()
            if json {
                Terminal.print(try Terminal.json(running.addresses))
            } else {
                for (name, value) in running.environment.sorted(by: { $0.key < $1.key }) {
                    Terminal.print("\(shell: "export \(name)=\(value)")")
                }
            }
        }
    }

    struct Down: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "down", abstract: "Stop both servers.")

        @OptionGroup var stack: StackOptions
        @Flag(name: .long, help: "Also delete their data.")
        var remove = false

        func run() async throws {
            try await Stack.down(directory: stack.directory, remove: remove)
        }
    }

    struct Status: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "status",
            abstract: "Show whether the servers run.", discussion: "Exits with status 69 if one does not run.")

        @OptionGroup var stack: StackOptions

        func run() async throws {
            let status = try Stack.status(directory: stack.directory)
            for (name, process) in [("RabbitMQ", status.brokerProcessID), ("PostgreSQL", status.databaseProcessID)] {
                let state = process.map { "runs, process \($0)" } ?? "does not run"
                Terminal.print("\(name.padding(toLength: 12, withPad: " ", startingAt: 0))\(state)")
            }
            guard status.isRunning else {
                throw ProcessFailure(
                    .unavailable,
                    "Start the servers: \(CommandName.lab) \(shell: "stack up --directory \(stack.directory)")")
            }
        }
    }
}

/// `gaia-lab up`
struct DevelopCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "up",
        abstract: "Run a whole fleet for development, with private servers.",
        discussion: """
            Starts private servers unless amqp.url and database.url are set, migrates the schema, and runs a dispatcher and a \
            worker until Ctrl-C. Then the servers stop too. Their data, the port and the token are kept for the next start. \
            Servers that were already running are used, and keep running.

            The worker serves all built-in subsystems. Unless you set them otherwise, jobs can use the folder 'files' in the \
            directory as the root 'data', run a few harmless programs, and reach this machine as well as public addresses.
            """)

    @OptionGroup var settings: SettingsOptions
    @OptionGroup var stack: StackOptions

    /// What a start leaves for the next one, so that terminals and workers can keep their variables.
    private struct LastStart: Codable {
        var access = DevelopmentAccess()
        var servers: [String: String] = [:]
    }

    private var file: String { "\(stack.directory)/fleet.json" }

    private func lastStart() throws -> LastStart {
        guard FileManager.default.fileExists(atPath: file) else { return LastStart() }
        do { return try JSONDecoder().decode(LastStart.self, from: Data(contentsOf: URL(filePath: file))) } catch {
            throw ProcessFailure(.configuration, "\(file) cannot be read; delete it to get a new port and token")
        }
    }

    private func save(_ start: LastStart) throws {
        let mask = umask(0o077)
        defer { umask(mask) }
        try JSONEncoder().encode(start).write(to: URL(filePath: file), options: .atomic)
    }

    /// A second fleet would take over the file, and lose its servers when the first one stops.
    private func lockUntilExit() throws {
        let path = "\(stack.directory)/fleet.lock"
        let descriptor = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        if descriptor >= 0, flock(descriptor, LOCK_EX | LOCK_NB) == 0 { return }
        throw ProcessFailure(
            .unavailable,
            errno == EWOULDBLOCK
                ? "a fleet already runs in \(stack.directory); use it, stop it, or choose another --directory"
                : "cannot lock \(path): \(String(cString: strerror(errno)))")
    }

    /// - Returns: the fleet's settings, and the lines that give the same to commands and workers in another terminal.
    private func load(adding servers: [String: String], to given: FleetConfiguration) throws -> (
        FleetConfiguration, exports: [PrintableText]
    ) {
        let environment = ProcessInfo.processInfo.environment
        let added = try developmentVariables(in: stack.directory, given: given).merging(servers) { $1 }
        var exports = added.sorted(by: <).map(ReadyBanner.export)
        let programs = try Programs.directory()
        if environment["PATH"]?.split(separator: ":").contains(programs[...]) != true {
            exports.append(ReadyBanner.export("PATH", programs) + ":\"$PATH\"")
        }
        return (try settings.read(environment.merging(added) { $1 }), exports)
    }

    func run() async throws {
        let given = try settings.load()
        var start = try lastStart()
        // The terminal can still have the variables that the last start has printed.
        let hasOwnURLs = ["GAIA_AMQP_URL", "GAIA_DATABASE_URL"].allSatisfy {
            start.servers[$0] != nil && start.servers[$0] == ProcessInfo.processInfo.environment[$0]
        }
        guard hasOwnURLs || given.amqpURL == nil && given.databaseURL == nil else {
            guard stack.directory == Stack.defaultDirectory() else {
                throw ProcessFailure(
                    .usage,
                    "--directory is for private servers, but amqp.url or database.url names others; "
                        + "remove the option, or unset GAIA_AMQP_URL and GAIA_DATABASE_URL")
            }
            let (loaded, exports) = try load(adding: [:], to: given)
            return try await loaded.runAll(
                saying: ["Using the servers of amqp.url and database.url."], exports: exports)
        }
        let isOurs = try !Stack.status(directory: stack.directory).isRunning
        Progress.shared.show("starting RabbitMQ and PostgreSQL in \(stack.directory) …")
        let servers = try await Stack.up(directory: stack.directory)
        Progress.shared.clear()
        try lockUntilExit()
        do {
            let (loaded, exports) = try load(adding: servers.environment, to: given)
            var introduction: [PrintableText] = []
            if let url = servers.broker.managementURL {
                introduction.append(
                    "RabbitMQ's management UI: \(url) (user \(PrivateBroker.user), password \(servers.broker.password))"
                )
            }
            start.servers = servers.environment
            if start.access.port == 0 || !Ports.isFree(start.access.port) {
                if start.access.port != 0 {
                    introduction.insert("Port \(start.access.port) is in use, so GAIA_URL has changed.", at: 0)
                }
                start.access.port = try Ports(count: 1).numbers[0]
            }
            try await loaded.runAll(saying: introduction, exports: exports, access: start.access, replacesRoots: true) {
                token in
                start.access.token = token
                try save(start)
            }
        } catch {
            if isOurs { try await servers.down() }
            throw error
        }
        if isOurs { try await servers.down() }
    }
}
