import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// `gaia subsystem add|list`
struct SubsystemCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "subsystem",
        abstract: "Add subsystems, and choose whether Swift workers or pull workers serve them.",
        subcommands: [Add.self, List.self])

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Add a subsystem, or change who serves it.",
            discussion: """
                A switch loses no job. Before you switch to --pull, stop the Swift workers of the subsystem. After a switch \
                back, pull workers can still complete the jobs that they have. To remove a subsystem: gaia topology remove.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The first part of its job types, such as video.", transform: subsystemName)
        var name: String
        @Flag(name: .long, help: "Pull workers serve it, over HTTP. Without this flag, Swift workers do.")
        var pull = false
        @Option(name: .long, help: "The most attempts, unless a job sets its own. Default for a new subsystem: 10.")
        var attempts: Int?
        @Option(
            name: .long,
            help: ArgumentHelp(
                "How long a claim lasts without progress. Default for a new subsystem: 600.", valueName: "seconds"))
        var claimLimit: Int?
        @Flag(
            inversion: .prefixedNo, help: "Whether an interrupted job can run again. Default for a new subsystem: yes.")
        var repeatable: Bool?

        func validate() throws {
            guard pull || (attempts == nil && claimLimit == nil && repeatable == nil) else {
                throw ValidationError("--attempts, --claim-limit and --repeatable need --pull.")
            }
            guard (1...RetryPolicy.attemptsCeiling).contains(attempts ?? 1), (1...604_800).contains(claimLimit ?? 1)
            else {
                throw ValidationError("--attempts must be from 1 to 1000, and --claim-limit from 1 to 604800.")
            }
        }

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                if loaded.features.idlePullSubsystems.contains(name) {
                    throw ProcessFailure(.refused, "\(name) belongs to a feature that is off; see features.off")
                }
                if loaded.features.subsystems.contains(name),
                    pull != loaded.features.pullTypes.map(\.subsystem).contains(name)
                {
                    throw ProcessFailure(
                        .refused, "\(name) is built into gaia, and only \(pull ? "Swift" : "pull") workers serve it")
                }
                try await loaded.withMigratedStore("gaia subsystem") { store in
                    guard pull else { return try await store.serveByPush(name) }
                    try await store.serveByPull(
                        name, attemptsMax: attempts, claimLimit: claimLimit.map { .seconds($0) },
                        isRepeatable: repeatable)
                }
                Terminal.print("\(pull ? "pull" : "Swift") workers serve \(name)")
                do {
                    let topology = FleetBroker.topology(subsystems: [name])
                    try await FleetBroker.provide(topology, try loaded.amqp("gaia subsystem"), logger: loaded.logger)
                } catch {
                    Terminal.error("gaia: its queues could not be declared; run gaia topology apply: \("\(error)")")
                }
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the subsystems and who serves them.")

        @OptionGroup var settings: SettingsOptions

        func run() async throws {
            try await report {
                let (known, pulled) = try await settings.load().withMigratedStore("gaia subsystem") {
                    (try await $0.knownTypes().subsystems, try await $0.pullSubsystems())
                }
                let rows = known.union(pulled.map(\.name)).sorted().map { name -> [String] in
                    guard let pull = pulled.first(where: { $0.name == name }) else {
                        return [name, "Swift", "", "", ""]
                    }
                    return [
                        name, "pull", "\(pull.attemptsMax)", "\(Int(pull.claimLimit.inSeconds)) s",
                        pull.isRepeatable ? "yes" : "no",
                    ]
                }
                Terminal.print(Terminal.table(["subsystem", "workers", "attempts", "claim limit", "repeatable"], rows))
            }
        }
    }
}
