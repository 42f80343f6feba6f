import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel

/// `gaia dead`
struct DeadCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dead",
        abstract: "List, replay or drop failed jobs and dead-lettered messages.",
        discussion: """
            Both are grouped by cause. Groups that start with d- contain discarded jobs of the ledger. Groups that start \
            with m- contain messages in gaia.dead and gaia.unroutable. TARGET is a group, an idempotency key, or \
            SUBSYSTEM/KEY.
            """,
        subcommands: [List.self, Show.self, Replay.self, Drop.self])

    /// `gaia dead list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "List failed jobs and dead-lettered messages by cause, latest first.")

        @OptionGroup var settings: SettingsOptions
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                let isRemote = RemoteFleet.ofEnvironment != nil && loaded.databaseURL == nil
                let groups: [ListFailures.Group]
                if isRemote {
                    groups = try await loaded.perform(ListFailures()).groups
                    Terminal.error("gaia: to list dead-lettered messages too, set GAIA_AMQP_URL and GAIA_DATABASE_URL")
                } else {
                    groups = try await DeadSession.use(loaded) { try await $0.groups() }
                }
                if json { return Terminal.print(try Terminal.json(groups)) }
                if groups.isEmpty {
                    return Terminal.print(isRemote ? "no failed jobs" : "no failed jobs and no dead-lettered messages")
                }
                Terminal.print(
                    Terminal.table(
                        ["group", "count", "last", "type", "cause", "message"],
                        groups.map { group -> [String] in
                            let message = group.message ?? "-"
                            return [
                                group.group, Terminal.grouped(group.count), group.last ?? "-", group.type, group.cause,
                                message.count <= 90 ? message : message.prefix(89) + "…",
                            ]
                        }))
            }
        }
    }

    /// `gaia dead show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Show the jobs or messages of a group, or one of them.",
            discussion:
                "'gaia job show KEY' shows all errors of a job. Exit status 66 if there is no such group or key.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A group, a key, or SUBSYSTEM/KEY.")
        var target: String
        @Option(name: .long, help: "The maximum number to show.")
        var limit = 20
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func validate() throws {
            guard (1...DeadSession.messagesMax).contains(limit) else {
                throw ValidationError("--limit must be from 1 to \(DeadSession.messagesMax)")
            }
        }

        func run() async throws {
            try await report {
                let items = try await DeadSession.use(settings.load()) { [target, limit] session in
                    try await session.items(DeadTarget(target), atMost: limit)
                }
                if json { return Terminal.print(try Terminal.json(items)) }
                Terminal.print(items.map(\.text).joined(separator: "\n\n"))
            }
        }
    }

    /// `gaia dead replay`
    struct Replay: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Run failed jobs again, or publish dead-lettered messages again.",
            discussion: """
                A group runs in waves of 1, 5, 25 … jobs. Each wave starts when the last one has succeeded. A job keeps its \
                key, its errors and its steps, and starts again at attempt 1. Jobs that have succeeded in the meantime are skipped. \
                --payload and --patch change the payload; the new payload must be valid for the job's type. \
                Exit status 1 if a job failed again, 66 if there is no such group or key.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A group, a key, or SUBSYSTEM/KEY.")
        var target: String
        @Option(name: .long, help: "The size of the first wave; 0 runs everything at once.")
        var canary = 1
        @Option(
            duration: "How long to wait for the next job of a wave to succeed.", in: .seconds(1) ... .seconds(86_400))
        var within: Duration = .seconds(60)
        @Option(name: .long, help: "A new payload for a single job, as JSON.")
        var payload: String?
        @Option(name: .long, help: "A JSON object; its members replace those of the payload.")
        var patch: String?
        @Option(name: .long, help: "The first step to run again. Each job must have it.")
        var from: String?
        @Flag(name: .long, help: "Accept a changed payload even if this program does not know the job's type.")
        var unchecked = false

        func validate() throws {
            guard canary >= 0 else { throw ValidationError("--canary must not be negative") }
            if payload != nil, patch != nil { throw ValidationError("give --payload or --patch, not both") }
        }

        func run() async throws {
            try await report {
                let change = try PayloadChange(payload: payload, patch: patch, isUnchecked: unchecked)
                let loaded = try settings.load()
                if let remote = RemoteFleet.ofEnvironment, loaded.databaseURL == nil {
                    return try await replay(change, through: remote, loaded)
                }
                try await DeadSession.use(loaded) { [target, canary, within, from] session in
                    try await session.replay(
                        DeadTarget(target), canary: canary, within: within, change: change, from: from)
                }
            }
        }
    }

    /// `gaia dead drop`
    struct Drop: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Remove a group or a key from the list.",
            discussion: """
                Messages are deleted. Jobs stay in the ledger as discarded. Jobs that wait for them to succeed are cancelled. \
                Exit status 66 if there is no such group or key.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A group, a key, or SUBSYSTEM/KEY.")
        var target: String
        @Flag(name: .long, help: "Drop them. Without this flag, the command only shows what it would drop.")
        var yes = false

        func run() async throws {
            try await report {
                try await DeadSession.use(settings.load()) { [target, yes] session in
                    try await session.drop(DeadTarget(target), isConfirmed: yes)
                }
            }
        }
    }
}
