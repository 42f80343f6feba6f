import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetStatus
import FleetStore

/// `gaia bulk`
struct BulkCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "bulk",
        abstract: "Retry, cancel, drop, run or wake all jobs that match a filter, or take a cancel back.",
        discussion: """
            'gaia bulk add' counts the jobs and changes nothing. 'gaia bulk start' lets the dispatcher act on exactly those. \
            Exit status 66 if there is no such action or no job to act on, 65 if its state does not allow the command.
            """,
        subcommands: [Add.self, Start.self, List.self, Show.self, Continue.self, Stop.self])

    /// The options of the commands that name one action.
    struct Target: ParsableArguments {
        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The action's id.")
        var id: String
        @Flag(help: "Wait for its end. Exit status 1 if it was stopped, or a job failed again.")
        var wait = false
        @OptionGroup var format: OutputFormat

        func perform<Request: FleetOperation>(_ request: Request) async throws where Request.Answer == BulkView {
            let loaded = try settings.load()
            var action = try await loaded.perform(request)
            if wait { action = try await loaded.follow(action, while: .running) }
            try format.print(action, or: BulkCommand.text(action))
            if wait { try action.requireSuccess() }
        }
    }

    private static func text(_ action: BulkView) -> PrintableText {
        var lines = action.findings
        let isEmpty = action.state == .ready && action.jobs == 0
        switch action.state {
        case .counting: break
        case .ready: lines += isEmpty ? [] : [action.effect, "To do it: \(shell: "gaia bulk start \(action.id)")"]
        default: lines.append(action.progress)
        }
        if let job = action.waitsFor { lines.append("Wave \(action.waves) waits for \(job).") }
        if let job = action.failedJob { lines.append("The latest failure is \(job).") }
        if action.state == .failed, action.changed + action.skipped < action.jobs {
            lines.append("To go on past failures: \(shell: "gaia bulk continue \(action.id)")")
        }
        if action.canTakeBack {
            lines.append("To take it back: \(shell: "gaia bulk add take-back --action \(action.id)")")
        }
        let title = isEmpty ? action.emptyTitle : "\(action.title): \(action.state.rawValue)"
        let details = lines.map { "  \($0)" as PrintableText }.joined(separator: "\n")
        return "\(action.id)  \(title)\n\(details.withCommandsApart())"
    }

    /// `gaia bulk add`
    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add", abstract: "Count the jobs for a new action.",
            discussion:
                "retry takes discarded jobs, and those that were cancelled only because of others. drop takes discarded jobs, "
                + "cancel takes unfinished ones and dead letters, and run ends the wait of those that wait for a time. "
                + "wake replays those that wait in a step. Other matches are left alone. take-back needs --action, and no filter."
        )

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "retry, cancel, drop, run, wake or take-back.")
        var verb: String
        @OptionGroup var filter: JobFilterOptions
        @Option(name: .customLong("action"), help: ArgumentHelp("The cancel to take back.", valueName: "id"))
        var cancel: String?
        @Flag(help: "Cancel clean-up jobs too.")
        var all = false
        @Flag(help: "Start it at once, without options.")
        var yes = false
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let loaded = try settings.load()
            var request = CountBulkAction(verb, filter: filter.fields, all: all)
            request.action = cancel
            var action = try await loaded.count(request)
            if yes, action.jobs > 0 { action = try await loaded.perform(StartBulkAction(action.id)) }
            try format.print(action, or: BulkCommand.text(action))
            guard action.jobs == 0 else { return }
            if action.verb == .takeBack {
                throw ProcessFailure(
                    .notFound, "there is no job to take back; you can retry those that are left by name")
            }
            let other = action.verb == .cancel ? ", or use gaia bulk add drop or retry for discarded jobs" : ""
            let advice = action.leavesDecisions ? "retry each match by name" : "change the filter\(other)"
            throw ProcessFailure(.notFound, "there is no job to \(verb); \(advice)")
        }
    }

    /// `gaia bulk start`
    struct Start: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "start", abstract: "Start an action within an hour of its count.")

        @OptionGroup var target: Target
        @Option(help: "Act on at most this many jobs.")
        var limit: Int?
        @Flag(help: "Go on with a retry if jobs fail again.")
        var pastFailures = false
        @Option(help: "The reason of a cancellation; it is part of each job's result.")
        var reason: String?

        func run() async throws {
            try await target.perform(
                StartBulkAction(target.id, limit: limit, pastFailures: pastFailures, reason: reason))
        }
    }

    /// `gaia bulk list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the actions that run or have failed, and the latest others.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let actions = try await settings.load().perform(ListBulkActions()).actions
            let head = ["id", "state", "progress", "by", "counted", "filter"]
            try format.printTable(head, actions, empty: "no bulk actions") {
                [$0.id, $0.state.rawValue, $0.progress, $0.actor, $0.createdAt, $0.filter]
            }
        }
    }

    /// `gaia bulk show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show", abstract: "Show the count and the progress of an action.")
        @OptionGroup var target: Target

        func run() async throws { try await target.perform(ShowBulkAction(target.id)) }
    }

    /// `gaia bulk continue`
    struct Continue: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "continue",
            abstract: "Go on with a retry that has stopped at a failure, also past further failures.")
        @OptionGroup var target: Target

        func run() async throws { try await target.perform(ContinueBulkAction(target.id)) }
    }

    /// `gaia bulk stop`
    struct Stop: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "stop", abstract: "Stop an action for good. Jobs that it has retried still run.")
        @OptionGroup var target: Target

        func run() async throws { try await target.perform(StopBulkAction(target.id)) }
    }
}

extension FleetConfiguration {
    func count(_ request: CountBulkAction) async throws -> BulkView {
        let action = try await follow(perform(request), while: .counting, patience: .seconds(60))
        guard action.state == .counting else { return action }
        let why = action.reading ?? "No dispatcher goes on with it."
        throw ProcessFailure(
            .unavailable,
            "the count has not ended. \(why) To see how far it is: \(shell: "gaia bulk show \(action.id)")")
    }

    /// Counts the jobs of a cause, for `gaia dead`.
    func count(_ verb: String, cause: String, patch: RawJSON? = nil) async throws -> BulkView {
        var request = CountBulkAction(verb, filter: ["cause": cause])
        request.patch = patch
        let counted = try await count(request)
        if counted.jobs > 0 { return counted }
        let rest =
            counted.leftAlone.isEmpty ? "to see all: gaia dead list" : "see: \(shell: "gaia bulk show \(counted.id)")"
        throw ProcessFailure(.notFound, "there is no job to \(verb) in 'd-\(cause)'; \(rest)")
    }

    /// Starts an action and waits for its success. It goes on if this process ends.
    func complete(_ counted: BulkView, patience: Duration) async throws -> BulkView {
        let action = try await follow(perform(StartBulkAction(counted.id)), while: .running, patience: patience)
        if action.state != .done || action.failedJob != nil { Terminal.error("\(action.progress)") }
        try action.requireSuccess()
        if !action.leftAlone.isEmpty, action.verb != .wake {
            Terminal.error("gaia: some jobs were left alone; see: \(shell: "gaia bulk show \(action.id)")")
        }
        if action.isCut { Terminal.error("gaia: more jobs match than one action takes; repeat the command") }
        return action
    }

    /// Returns when the action has left the state, or has not got further for `patience`.
    func follow(_ action: BulkView, while state: BulkAction.State, patience: Duration? = nil) async throws -> BulkView {
        var (action, since) = (action, ContinuousClock.now)
        defer { Progress.shared.clear() }
        while action.state == state, patience.map({ ContinuousClock.now < since + $0 }) ?? true {
            if state == .counting || action.changed > 0 {
                Progress.shared.show("\(state == .counting ? action.reading ?? action.title : action.progress)")
            }
            try await Task.sleep(for: .milliseconds(500))
            let next = try await perform(ShowBulkAction(action.id))
            if next.changedAt != action.changedAt { since = .now }
            action = next
        }
        return action
    }
}

extension BulkView {
    func requireSuccess() throws {
        if let failedJob {
            let rest = state == .failed && changed + skipped < jobs ? ", so the rest was not retried" : ""
            throw ProcessFailure(.workFailed, "\(failedJob) failed again\(rest); see: \(shell: "gaia bulk show \(id)")")
        }
        guard state != .done else { return }
        throw ProcessFailure(.workFailed, "the bulk action is \(state.rawValue); see: \(shell: "gaia bulk show \(id)")")
    }
}
