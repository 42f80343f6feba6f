import AMQPClient
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import Foundation

/// `gaia migrate`
struct MigrateCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "migrate",
        abstract: "Create the database schema or bring it up to date.",
        discussion: """
            You can run it at any time, even several times at once. All changes are one transaction. It creates the tables of \
            the features that are on, and applies functions that have changed. It keeps the functions of a newer program.
            """)

    @OptionGroup var settings: SettingsOptions
    @Flag(
        help: "Replace the functions of a newer program with those of this one, after you have rolled back a release.")
    var revertFunctions = false

    func run() async throws {
        try await report {
            let loaded = try settings.load()
            let definitions = try await loaded.features.definitions()
            // Reading a large ledger takes longer than the normal statement timeout.
            try await loaded.withStore("gaia migrate", statementTimeout: .zero) { [revertFunctions] store in
                let schemas = loaded.features.schemas
                let isNew = try await store.schemaStatus() == .empty
                let applied = try await store.migrate(schemas, revertsFunctions: revertFunctions)
                // Register the types, so that a misspelt one is rejected even before the first worker starts.
                if !applied.isEmpty { try await store.remember(definitions) }
                // A new ledger records where it is, so that restoring even its first backup is noticed.
                if isNew, !applied.isEmpty { try await store.checkTimeline() }
                for name in applied { Terminal.print("applied \(name)") }
                if case .ahead(let names) = try await store.schemaStatus(schemas) {
                    Terminal.print(
                        "kept the functions of a newer program (\(names.joined(separator: ", "))); to replace them: --revert-functions"
                    )
                } else if applied.isEmpty {
                    Terminal.print("the schema is up to date")
                }
            }
        }
    }
}

/// The option `--subsystem`, for the subsystems of your own services.
struct SubsystemOptions: ParsableArguments {
    @Option(
        name: .customLong("subsystem"),
        help: ArgumentHelp(
            "Include the queues of this subsystem, which your own service handles; can be repeated.", valueName: "name"),
        transform: subsystemName)
    var others: [String] = []
}

/// `gaia topology apply|remove|definitions|users`
struct TopologyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "topology", abstract: "Manage the exchanges, queues and bindings in RabbitMQ, and its users.",
        subcommands: [Apply.self, Remove.self, Definitions.self, Users.self])

    struct Apply: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Declare all exchanges, queues and bindings.",
            discussion: """
                You can run it at any time. Workers and dispatchers do the same when they start, if their user has the \
                permission. The subsystems of your own services are included once their workers have started. To enqueue jobs \
                before that, name the subsystem with --subsystem.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var subsystems: SubsystemOptions

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                let types = try await FleetTypes(loaded, "gaia topology")
                types.warn()
                let topology = loaded.features.topology(subsystems: types.subsystems + subsystems.others)
                try await AMQPSession.withConnection(try loaded.amqp("gaia topology")) { session in
                    try await session.declare(topology)
                }
                Terminal.print(
                    "declared \(topology.exchanges.count) exchanges, \(topology.queues.count) queues, "
                        + "\(topology.bindings.count) bindings"
                )
                try await remember(loaded)
            }
        }

        /// Registers the subsystems from `--subsystem` in the ledger, so that dispatchers accept their jobs.
        private func remember(_ loaded: FleetConfiguration) async throws {
            if subsystems.others.isEmpty { return }
            let names = subsystems.others.joined(separator: ", ")
            do {
                try await loaded.askLedger("gaia topology") { [others = subsystems.others] store in
                    try await store.remember(subsystems: others)
                }
                Terminal.print("jobs of \(names) are accepted from now on")
            } catch {
                Terminal.error(
                    "gaia: dispatchers will not accept jobs of \(names) until a worker that serves it has started: \(error)"
                )
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Remove a subsystem that is no longer used, or a single type.",
            discussion: """
                Deletes the queues of the subsystem; they must be empty. If a worker that serves it starts later, it creates \
                them again. Exit status 66 if there is no such subsystem or type, 65 if it is still in use.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A subsystem such as hello, or a type such as hello.greet.v1.")
        var name: String

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                if loaded.features.subsystems.contains(name) || loaded.features.offSubsystems[name] != nil {
                    throw ProcessFailure(.refused, "\(name) is built into gaia and cannot be removed")
                }
                try await loaded.withMigratedStore("gaia topology") { [name] store in
                    let known = try await store.knownTypes()
                    if known.subsystems.contains(name) {
                        try await Self.deleteQueues(of: name, store, try loaded.amqp("gaia topology"))
                    } else if !known.types.contains(name) {
                        throw ProcessFailure(
                            .notFound, "there is no subsystem or type '\(name)'; to see all: gaia types")
                    }
                    _ = try await store.forget(type: name)
                }
                Terminal.print("\(name) was removed")
            }
        }

        private static func deleteQueues(of name: String, _ store: FleetStore, _ amqp: AMQPConfiguration) async throws {
            func refused(_ reason: String) -> ProcessFailure {
                ProcessFailure(.refused, "\(name) is still in use: \(reason)")
            }
            switch try await store.need(ofSubsystem: name) {
            case .worker(let worker): throw refused("the worker \(worker) serves it; stop it first")
            case .schedule(let schedule):
                throw refused("a schedule creates jobs for it; remove it: gaia cron remove \(schedule)")
            case .job(let key): throw refused("it has a scheduled job; cancel it: gaia job cancel \(name)/\(key)")
            case nil: break
            }
            let queues = [FleetBroker.jobsQueue(name), FleetBroker.urgentQueue(name), FleetBroker.parkedQueue(name)]
            try await AMQPSession.withConnection(amqp) { session in
                for queue in queues {
                    guard let jobs = try await session.queueStatus(queue)?.messages, jobs > 0 else { continue }
                    throw refused(
                        "\(queue) has \(jobs) jobs; start a worker to run them, or delete them: rabbitmqctl purge_queue \(queue)"
                    )
                }
                for queue in queues { try await session.deleteQueue(queue) }
            }
        }
    }

    struct Definitions: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Print the virtual host, its limits and its topology for 'rabbitmqctl import_definitions'.",
            discussion: "You can import it again at any time.")

        @OptionGroup var settings: SettingsOptions
        @Option(name: .long, help: ArgumentHelp("The fleet's virtual host.", valueName: "name"))
        var virtualHost = "gaia"
        @OptionGroup var subsystems: SubsystemOptions

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                let types = try await FleetTypes(loaded, "gaia topology")
                types.warn()
                let definitions = BrokerDefinitions(
                    virtualHost: virtualHost, subsystems: types.subsystems + subsystems.others,
                    additions: loaded.features.addedTopology)
                Terminal.print(PrintableText(json: definitions.topology))
            }
        }
    }

    struct Users: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Print users and their permissions for 'rabbitmqctl import_definitions'.",
            discussion: """
                The users have no passwords. Set one with 'rabbitmqctl change_password' before they can log in. Importing them \
                again removes their passwords.
                """)

        @Option(name: .long, help: ArgumentHelp("The fleet's virtual host.", valueName: "name"))
        var virtualHost = "gaia"
        @Option(name: .long, help: ArgumentHelp("The prefix of the user names.", valueName: "name"))
        var prefix = "gaia"

        func run() async throws {
            // For all features, because you import the users only once.
            let definitions = BrokerDefinitions(
                virtualHost: virtualHost, userPrefix: prefix, subsystems: [],
                additions: Features.ofProgram.addedTopology)
            Terminal.print(PrintableText(json: definitions.users))
        }
    }
}
