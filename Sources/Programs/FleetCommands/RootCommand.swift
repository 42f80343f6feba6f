import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetOperations
import FleetStatus
import FleetStore

/// `gaia root list|set|remove`
struct RootCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "root", abstract: "List the roots of the fleet, or change which storage one of them is.",
        subcommands: [List.self, Set.self, Remove.self])

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the roots, and which workers have them.",
            discussion: """
                The first line of a root is what the fleet has recorded. Workers run its jobs if their STATE is 'same' or \
                'local'. The others leave those jobs to them: 'different' is another directory or bucket, or a copy. \
                'unreadable' does not answer, 'unproved' waits for a test by another worker, and 'absent' is not in the worker's \
                file.roots. A worker with 'read-only' leaves only the jobs that write.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let roots = try await settings.load().perform(ListRoots()).roots
            func short(_ identity: String?) -> String { identity.map { String($0.prefix(12)) } ?? "-" }
            var rows: [[String]] = []
            for root in roots {
                rows.append([root.name, "recorded", short(root.identity), root.location, "-"])
                for group in root.workers {
                    let workers = [group].workers + (group.problem.map { ": \($0)" } ?? "")
                    rows.append([
                        root.name, group.state.rawValue, short(group.identity), group.location ?? "-", workers,
                    ])
                }
            }
            let head = ["root", "state", "identity", "location", "workers"]
            if format.json { return try format.print(roots, or: "") }
            try format.printTable(head, rows, empty: "no worker has reported a root") { $0 }
        }
    }

    struct Set: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Make the directory or bucket of a running worker the fleet's root.",
            discussion: """
                Use it when the files have moved, or if the wrong worker has started first. It copies no files. Workers that have \
                this storage begin to run the root's jobs at once, and the others start no more of them.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The root's name, such as data.")
        var name: String
        @Option(help: "The worker that has the right storage. You can omit it if all workers have the same.")
        var worker: String?

        func run() async throws {
            Terminal.print("\(try await settings.load().perform(SetRoot(name, worker: worker)).summary)")
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Forget a root that no worker has any more.",
            discussion: "Its files stay. Its jobs no longer wait for a worker that has it, and are discarded.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The root's name.")
        var name: String

        func run() async throws {
            Terminal.print("\(try await settings.load().perform(RemoveRoot(name)).summary)")
        }
    }
}
