import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb

extension PageUser.Role: ExpressibleByArgument {
    package static var allValueStrings: [String] {
        ([.viewer, .operator] + Features.ofProgram.all.flatMap(\.roles).map(\.role)).map(\.rawValue)
    }

    package init?(argument: String) {
        guard Self.allValueStrings.contains(argument) else { return nil }
        self.init(rawValue: argument)
    }
}

/// `gaia token add|list|remove`
struct TokenCommand: AsyncParsableCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(
            commandName: "token",
            abstract: "Manage the access tokens of workers, services and people.",
            subcommands: [Add.self, List.self, Remove.self] + Features.ofProgram.all.flatMap(\.tokenCommands))
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Create an access token and print its secret.",
            discussion: "Only a hash is stored, so the secret cannot be shown again.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A name for the token, to list and remove it.", transform: shortName)
        var name: String
        @Option(
            name: .customLong("subsystem"),
            help: ArgumentHelp(
                "A subsystem whose jobs it can claim; can be repeated.", valueName: "name"),
            transform: subsystemName)
        var subsystems: [String] = []
        @Option(
            name: .long, help: ArgumentHelp("Allow only the worker with this name.", valueName: "name"),
            transform: shortName)
        var worker: String?
        @Option(
            name: .customLong("service"),
            help: ArgumentHelp("A service whose instances it can register; can be repeated.", valueName: "name"),
            transform: serviceName)
        var services: [String] = []
        @Option(name: .long, help: "Create a token for a person, to sign in to the pages of gaia web.")
        var role: PageUser.Role?

        func validate() throws {
            guard (role != nil) == (subsystems + services).isEmpty, worker == nil || !subsystems.isEmpty else {
                throw ValidationError(
                    "give --subsystem for a worker, --service for a service, or only --role for a person")
            }
        }

        func run() async throws {
            try await report {
                let secret = AccessSecret.random()
                let loaded = try settings.load()
                try loaded.features.require(subsystems: subsystems)
                if let role {
                    try loaded.features.require("the role \(role.rawValue)") { $0.roles.map(\.role).contains(role) }
                }
                if !services.isEmpty { try loaded.features.require("--service") { $0.registersServices } }
                try await loaded.withMigratedStore("gaia token") { store in
                    for subsystem in subsystems { try await Self.check(subsystem, loaded.features, store) }
                    let hash = AccessSecret.hash(secret)
                    if try await store.addAccessToken(
                        name, hash: hash, subsystems: Set(subsystems).sorted(), worker: worker, role: role,
                        services: Set(services).sorted())
                    {
                        return
                    }
                    throw ProcessFailure(
                        .refused, "there is already a token '\(name)'; choose another name, or remove it first")
                }
                Terminal.print("\(secret)")
            }
        }

        private static func check(_ subsystem: String, _ features: Features, _ store: FleetStore) async throws {
            for feature in features.on where try await feature.acceptsTokens(for: subsystem, store) { return }
            throw ProcessFailure(.notFound, "no feature that is on accepts tokens for a subsystem; see features.off")
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the access tokens, without their secrets.")

        @OptionGroup var settings: SettingsOptions

        func run() async throws {
            try await report {
                let tokens = try await settings.load().withMigratedStore("gaia token") { try await $0.accessTokens() }
                if tokens.isEmpty { return Terminal.print("there are no access tokens") }
                Terminal.print(
                    Terminal.table(
                        ["token", "role", "subsystems", "worker", "services", "created"],
                        tokens.map { token -> [String] in
                            [
                                token.name, token.role ?? (token.subsystems.isEmpty ? "service" : "worker"),
                                token.subsystems.joined(separator: ", "),
                                token.worker ?? (token.subsystems.isEmpty ? "" : "any"),
                                token.services.joined(separator: ", "), token.createdAt,
                            ]
                        }))
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Remove an access token.",
            discussion:
                "Its workers or browsers are refused at once. Other workers get the jobs when the leases have ended.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The token's name.")
        var name: String

        func run() async throws {
            try await report {
                guard
                    try await settings.load().withMigratedStore("gaia token", { try await $0.removeAccessToken(name) })
                else {
                    throw ProcessFailure(.notFound, "there is no token '\(name)'; to see all: gaia token list")
                }
                Terminal.print("the token \(name) was removed")
            }
        }
    }
}

/// Parses the name of a service that is not the fleet's own.
private func serviceName(_ text: String) throws -> String {
    if text.wholeMatch(of: #/[a-z][a-z0-9-]{0,62}/#.matchingSemantics(.unicodeScalar)) != nil, !text.hasPrefix("gaia-")
    {
        return text
    }
    throw ValidationError(
        "the name of a service must begin with a letter, and have at most 63 lower-case letters, digits and hyphens; it cannot begin with gaia-"
    )
}
