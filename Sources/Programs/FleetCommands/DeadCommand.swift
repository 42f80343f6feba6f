import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus

/// `gaia dead`
struct DeadCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dead",
        abstract: "List, replay or drop discarded jobs and dead-lettered messages.",
        discussion: """
            Both are grouped by cause. Groups that start with d- contain discarded jobs of the ledger. Groups that start \
            with m- contain messages in gaia.dead and gaia.unroutable. TARGET is a group, a subgroup, an idempotency key, or \
            SUBSYSTEM/KEY.
            """,
        subcommands: [List.self, Show.self, Replay.self, Drop.self])

    /// `gaia dead list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list",
            abstract: "List discarded jobs and dead-lettered messages by cause, the largest first.",
            discussion: """
                A cause is a type, an error code and a host. If its jobs have different messages, its three largest subgroups \
                follow it, or up to --limit if it is the only cause. The messages in the broker are on the first page.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A type, to list only its causes; or a cause, to list its subgroups.")
        var of: String?
        @Option(name: .long, help: "The maximum number of causes or subgroups.")
        var limit = 50
        @Option(name: .long, help: "How many of them to skip.")
        var offset = 0
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                let isRemote = RemoteFleet.ofEnvironment != nil && loaded.databaseURL == nil
                let answer = try await loaded.perform(ListFailures(of: of, offset: offset, limit: limit))
                var groups = answer.groups
                if isRemote {
                    Terminal.error("gaia: to list dead-lettered messages too, set GAIA_AMQP_URL and GAIA_DATABASE_URL")
                } else if offset == 0 {
                    groups += try await DeadSession.use(loaded) { try await $0.messageGroups() }
                        .filter { of == nil || $0.type == of }
                }
                defer { if let next = answer.next { Terminal.error("gaia: there are more; add --offset \(next)") } }
                if json { return Terminal.print(try Terminal.json(groups)) }
                if groups.isEmpty {
                    if offset > 0 { return Terminal.print("no more causes") }
                    return Terminal.print(
                        isRemote ? "no discarded jobs" : "no discarded jobs and no dead-lettered messages")
                }
                Terminal.print(
                    Terminal.table(
                        ["group", "count", "last hour", "24 hours", "last", "type", "cause", "host", "message"],
                        groups.flatMap(Self.rows)))
            }
        }

        private static func rows(_ group: ListFailures.Group) -> [[String]] {
            func row(_ part: ListFailures.Group, _ cause: [String], _ message: String) -> [String] {
                let trend = part.trend.map { Format.curve($0.map(Double.init), width: $0.count) }
                let figures = [
                    Format.count(part.count), Format.count(part.trend?.last), trend ?? "-", part.last ?? "-",
                ]
                let shortened = message.count <= 90 ? message : "\(message.prefix(89))…"
                return [part.group] + figures + cause + [shortened]
            }
            let cause = [group.type, group.cause, group.host ?? "-"]
            guard group.subgroups.count > 1 else { return [row(group, cause, group.message ?? "-")] }
            let hasMore = group.subgroups.map(\.count).reduce(0, +) < group.count
            return [row(group, cause, hasMore ? "for all subgroups: \(shell: "gaia dead list \(group.group)")" : "")]
                + group.subgroups.map { row($0, ["", "", ""], $0.message ?? "-") }
        }
    }

    /// `gaia dead show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show", abstract: "Show the jobs or messages of a group, or one of them.",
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
            commandName: "replay", abstract: "Run discarded jobs again, or publish dead-lettered messages again.",
            discussion: """
                A group of jobs runs as a bulk action, in waves of 1, 5, 25 … jobs. Each wave starts when the last one has \
                succeeded. A job keeps its key, its errors and its steps, and starts again at attempt 1. \
                --payload and --patch change the payload; the new payload must be valid for the job's type. \
                Exit status 1 if a job failed again, 66 if there is no such group or key.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A group, a key, or SUBSYSTEM/KEY.")
        var target: String
        @Option(
            name: .long,
            help:
                "How many messages must succeed before the others follow (default: 1). With 0, the command does not wait."
        )
        var canary: Int?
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
            guard canary ?? 0 >= 0 else { throw ValidationError("--canary must not be negative") }
            if payload != nil, patch != nil { throw ValidationError("give --payload or --patch, not both") }
        }

        func run() async throws {
            try await report {
                let change = try PayloadChange(payload: payload, patch: patch, isUnchecked: unchecked)
                let loaded = try settings.load()
                if case .jobs(let cause) = DeadTarget(target) { return try await replay(cause: cause, change, loaded) }
                if let remote = RemoteFleet.ofEnvironment, loaded.databaseURL == nil {
                    return try await replay(change, through: remote, loaded)
                }
                try await DeadSession.use(loaded) { [target, canary, within, from] session in
                    try await session.replay(
                        DeadTarget(target), canary: canary ?? 1, within: within, change: change, from: from)
                }
            }
        }
    }

    /// `gaia dead drop`
    struct Drop: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "drop", abstract: "Remove a group or a key from the list.",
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
                let loaded = try settings.load()
                if case .jobs(let cause) = DeadTarget(target) { return try await drop(cause: cause, loaded) }
                try await DeadSession.use(loaded) { [target, yes] session in
                    try await session.drop(DeadTarget(target), isConfirmed: yes)
                }
            }
        }

        private func drop(cause: String, _ loaded: FleetConfiguration) async throws {
            let counted = try await loaded.count("drop", cause: cause)
            let others =
                counted.downstream == 0 ? "" : ", and cancel at least \(Format.jobs(counted.downstream)) downstream"
            guard yes else {
                return Terminal.print(
                    "this would remove \(Format.jobs(counted.jobs)) from the list\(others); to do it, add --yes")
            }
            let action = try await loaded.complete(counted, patience: .seconds(60))
            Terminal.print(
                "\(Format.jobs(action.changed)) removed from the list; dropped jobs stay in the ledger as discarded")
        }
    }
}
