import AMQPClient
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import Foundation

/// `gaia migrate`
struct MigrateCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "migrate",
        abstract: "Create the database schema or bring it up to date.",
        discussion: """
            You can usually run it while the fleet runs, even several times at once. To upgrade from 0.1.0, or to skip a \
            release, stop the fleet first. If it is interrupted, run it again. It creates the tables of the features that \
            are on, and applies migrations and functions that have changed. It keeps the tables and functions of a newer \
            program.
            """)

    @OptionGroup var settings: SettingsOptions
    @Flag(
        help: "Replace the functions of a newer program with those of this one, after you have rolled back a release.")
    var revertFunctions = false

    func run() async throws {
        let loaded = try settings.load()
        let definitions = try await loaded.features.definitions()
        // Building an index takes longer than the normal timeouts, and waits for long transactions without blocking the fleet.
        try await loaded.withStore("gaia migrate", connections: 2, statementTimeout: .zero) { [revertFunctions] store in
            let schemas = loaded.features.schemas
            let applied = try await store.migrate(
                schemas, ifPresent: loaded.features.unusedSchemas, prerelease: loaded.features.prerelease,
                revertsFunctions: revertFunctions, progress: { Terminal.print("\($0)") })
            for name in applied { Terminal.print("applied \(name)") }
            if case .ahead(let names) = try await store.schemaStatus(schemas) {
                return Terminal.print(
                    "kept the functions of a newer program (\(names.joined(separator: ", "))); to replace them: --revert-functions"
                )
            }
            // These two follow even if nothing was applied, because an earlier run may have been interrupted before them.
            // Register the types, so that a misspelt one is rejected even before the first worker starts.
            try await store.remember(definitions)
            try await store.beginTimeline()
            if applied.isEmpty { Terminal.print("the schema is up to date") }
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

/// `gaia topology apply|definitions|users`
struct TopologyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "topology", abstract: "Manage the exchanges, queues and bindings in RabbitMQ, and its users.",
        subcommands: [Apply.self, Definitions.self, Users.self])

    struct Apply: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "apply", abstract: "Declare all exchanges, queues and bindings.",
            discussion: """
                You can run it at any time. Workers and dispatchers do the same when they start, if their user has the \
                permission. The subsystems of your own services are included once their workers have started. To enqueue jobs \
                before that, use gaia subsystem add.

                If a queue has other arguments, it moves the messages to a new queue of the same name. If it is interrupted, run \
                it again. To move a queue that has consumers, it needs management.url.
                """)

        @OptionGroup var settings: SettingsOptions
        @Option(
            duration: "How long a move waits for consumers, for room in a queue, or for another move.",
            in: .seconds(1) ... .seconds(86_400))
        var wait: Duration = .seconds(180)

        func run() async throws {
            let loaded = try settings.load()
            let amqp = try loaded.amqp("gaia topology")
            // From the database if there is one: gaia web cannot start before the first run of this command.
            let types =
                try await loaded.databaseURL == nil ? loaded.perform(ListTypes()) : ListTypes().performDirectly(loaded)
            types.warn()
            var topology = FleetBroker.topology(subsystems: types.subsystems)
            let update = TopologyUpdate(amqp, management: try loaded.management(fallback: amqp), patience: wait) {
                Terminal.print("\($0)")
            }
            try await update.requireKnownFormat()
            var refusals = try await update.apply(topology)
            // A broker can close the connection when it refuses a type of queue. So each feature has its own.
            for feature in loaded.features.on where !feature.topology.queues.isEmpty {
                do {
                    refusals += try await update.apply(feature.topology)
                    topology = topology.adding(feature.topology)
                } catch {
                    guard (error as? AMQPError)?.refusesQueueType == true else { throw error }
                    let advice = "If it has no streams, add \(feature.name) to features.off. All jobs still run."
                    Terminal.error("the broker refused the queues of the feature \(feature.name). \(advice)")
                    Terminal.error("\(error)")
                }
            }
            try await update.conclude(refusals)
            Terminal.print(
                "declared \(topology.exchanges.count) exchanges, \(topology.queues.count) queues, "
                    + "\(topology.bindings.count) bindings"
            )
        }
    }

    struct Definitions: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "definitions",
            abstract: "Print the virtual host, its limits and its topology for 'rabbitmqctl import_definitions'.",
            discussion: "You can import it again at any time.")

        @OptionGroup var settings: SettingsOptions
        @Option(help: ArgumentHelp("The fleet's virtual host.", valueName: "name"))
        var virtualHost = "gaia"
        @OptionGroup var subsystems: SubsystemOptions

        func run() async throws {
            let loaded = try settings.load()
            let types = try await loaded.perform(ListTypes())
            types.warn()
            let definitions = BrokerDefinitions(
                virtualHost: virtualHost, subsystems: types.subsystems + subsystems.others,
                additions: loaded.features.addedTopology)
            Terminal.print(PrintableText(json: definitions.topology))
        }
    }

    struct Users: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "users",
            abstract: "Print users and their permissions for 'rabbitmqctl import_definitions'.",
            discussion: """
                The users have no passwords. Set one with 'rabbitmqctl change_password' before they can log in. Importing them \
                again removes their passwords.
                """)

        @Option(help: ArgumentHelp("The fleet's virtual host.", valueName: "name"))
        var virtualHost = "gaia"
        @Option(help: ArgumentHelp("The prefix of the user names.", valueName: "name"))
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
