import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// What can be paused: a type, a subsystem or the whole fleet.
struct PauseScope: ExpressibleByArgument {
    let name: String

    init?(argument: String) {
        if argument == "all" {
            name = Pauses.fleet
        } else if JobType.isSubsystem(argument) || (try? JobType(validating: argument)) != nil {
            name = argument
        } else {
            return nil
        }
    }

    /// A warning if the fleet has no type or subsystem of this name.
    func warning(_ types: KnownTypes) -> String? {
        let isKnown = name == Pauses.fleet || types.subsystems.contains(name) || types.types.contains(name)
        if isKnown { return nil }
        let closest = types.closest(to: name) ?? types.subsystems.closest(to: name)
        return "the fleet has no type or subsystem '\(name)'" + (closest.map { "; did you mean \($0)?" } ?? "")
    }
}

/// `gaia pause`
struct PauseCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Pause a type, a subsystem or the whole fleet, or list what is paused.",
        discussion: """
            Running jobs finish. No new ones start until gaia resume, even if workers restart. Jobs of a paused subsystem wait \
            in its queues, jobs of a paused type in the ledger. Retries and scheduled jobs wait too.
            """)

    @OptionGroup var settings: SettingsOptions
    @Argument(help: "A type, a subsystem, or 'all' for the whole fleet. Leave it out to list what is paused.")
    var scope: PauseScope?
    @Option(name: .long, help: "The reason; it is shown with the pause.")
    var reason = ""
    @Flag(name: .long, help: "Print JSON.")
    var json = false

    func run() async throws {
        try await report {
            try await settings.load().withMigratedStore("gaia pause") { [scope, reason, json] store in
                guard let scope else { return try PauseCommand.list(try await store.pauses(), json) }
                let isNew = try await store.pause(scope.name, reason: reason)
                Terminal.print("\(Pauses.text(scope.name)) is \(isNew ? "" : "already ")paused")
                // Only a warning: the type may belong to a release that is not deployed yet.
                if let warning = scope.warning(try await store.knownTypes()) { Terminal.error("gaia: \(warning)") }
            }
        }
    }

    private struct View: Encodable { let scope, reason, since: String }

    private static func list(_ pauses: [PauseRecord], _ json: Bool) throws {
        if json {
            let views = pauses.map { View(scope: $0.scope, reason: $0.reason, since: $0.since) }
            return Terminal.print(try Terminal.json(views))
        }
        if pauses.isEmpty { return Terminal.print("nothing is paused") }
        Terminal.print(
            Terminal.table(
                ["paused", "since", "reason"], pauses.map { [Pauses.text($0.scope), $0.since, $0.reason] }))
    }
}

/// `gaia resume`
struct ResumeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resume", abstract: "Resume a type, a subsystem or the whole fleet.",
        discussion: "Exit status 66 if it is not paused.")

    @OptionGroup var settings: SettingsOptions
    @Argument(help: "A type, a subsystem, or 'all' for the whole fleet.")
    var scope: PauseScope

    func run() async throws {
        try await report {
            try await settings.load().withMigratedStore("gaia resume") { [scope] store in
                guard try await store.resume(scope.name) else {
                    throw ProcessFailure(
                        .notFound, "\(Pauses.text(scope.name)) is not paused; to see what is: gaia pause")
                }
                Terminal.print("\(Pauses.text(scope.name)) is resumed")
                let others = try await store.pauses()
                if !others.isEmpty {
                    Terminal.print("still paused: \(others.map { Pauses.text($0.scope) }.joined(separator: ", "))")
                }
            }
        }
    }
}
