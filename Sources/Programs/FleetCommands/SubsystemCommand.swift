import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStore

/// `gaia subsystem add|set|list|remove`
struct SubsystemCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "subsystem",
        abstract: "Manage subsystems: their mode, and whether Swift or pull workers serve them.",
        subcommands: [Add.self, Set.self, List.self, Remove.self])

    struct Options: ParsableArguments {
        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The first part of its job types, such as video.", transform: subsystemName)
        var name: String
        @Flag var workers: SubsystemWorkers?
        @Option(
            help: "fair: with priorities, groups and a share for each subject. fifo: first in, first out; the default.",
            transform: { text in
                guard let mode = SubsystemMode(rawValue: text) else { throw ValidationError("use fair or fifo.") }
                return mode
            })
        var mode: SubsystemMode?
        @Option(help: "For pull workers: the most attempts, unless a job or its type sets its own; at first 10.")
        var attempts: Int?
        @Option(
            duration: "For pull workers: how long a claim lasts without progress; at first 10m.",
            in: .seconds(1) ... .seconds(7 * 86_400))
        var claimLimit: Duration?
        @Flag(inversion: .prefixedNo, help: "For pull workers: whether an interrupted job can run again; at first yes.")
        var repeatable: Bool?

        var defaults: RemoteDefaults {
            RemoteDefaults(attemptsMax: attempts, claimLimit: claimLimit, isRepeatable: repeatable)
        }

        func validate() throws {
            if workers == .pull, mode == .fifo { throw ValidationError("pull workers need the mode fair.") }
        }

        var changesWorkers: Bool { workers != nil || defaults != RemoteDefaults() }

        func apply(adds: Bool) async throws {
            let loaded = try settings.load()
            if adds || changesWorkers {
                let answer = try await loaded.perform(SetSubsystem(name, adds: adds, workers: workers, defaults))
                Terminal.print("\(answer.workers.text) workers serve \(name)")
            }
            guard let mode else { return }
            let answer = try await loaded.perform(SetMode(mode, of: name))
            Terminal.print("\(name) \(answer.changed ? "has" : "already has") the mode \(answer.mode)")
        }
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add",
            abstract:
                "Add a subsystem and declare its queues, so that its jobs are accepted before a worker has started.",
            discussion: """
                Swift workers serve it, unless you give --pull. You can repeat the command. Exit status 65 if the subsystem \
                exists with the other kind of workers, 78 if the broker user cannot declare its queue.
                """)

        @OptionGroup var options: Options

        func run() async throws { try await options.apply(adds: true) }
    }

    struct Set: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set",
            abstract: "Change the mode of a subsystem, who serves it, or the defaults for its jobs.",
            discussion: """
                A switch loses no job. Before you switch to --pull, stop the Swift workers of the subsystem. After a switch \
                to --swift, pull workers get no more of its jobs, but can complete those that they have. After a switch \
                to --mode fifo, new jobs with a priority or a group are refused. Exit status 65 if pull workers, a schedule or \
                a weight need the mode fair.
                """)

        @OptionGroup var options: Options

        func validate() throws {
            if !options.changesWorkers, options.mode == nil {
                throw ValidationError("give --mode, --swift, --pull, --attempts, --claim-limit or --repeatable")
            }
        }

        func run() async throws { try await options.apply(adds: false) }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the subsystems, their modes, and who serves them.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let views = try await settings.load().perform(ListSubsystems()).subsystems
            let rows = views.map { view -> [String] in
                [
                    view.name, view.mode, view.workers.text, view.maxAttempts.map { String($0) } ?? "",
                    view.claimLimitMs.map { Backoff.text(.milliseconds($0)) } ?? "",
                    view.repeatable.map { $0 ? "yes" : "no" } ?? "",
                ]
            }
            let head = ["subsystem", "mode", "workers", "attempts", "claim limit", "repeatable"]
            try format.print(views, or: Terminal.table(head, rows))
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove",
            abstract: "Remove a subsystem that is no longer used, with its types and queues.",
            discussion: """
                Its queues must be empty. If a worker that serves it starts later, it creates them again. Exit status 66 if \
                there is no such subsystem, 65 if it is still in use.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A subsystem such as hello.", transform: subsystemName)
        var name: String

        func run() async throws {
            _ = try await settings.load().perform(RemoveSubsystem(name))
            Terminal.print("\(name) was removed")
        }
    }
}

extension SubsystemWorkers: EnumerableFlag {
    package static func help(for value: SubsystemWorkers) -> ArgumentHelp? { "Let \(value.text) workers serve it." }
}
