import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStatus

/// `gaia run`
struct RunCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "run", abstract: "Find, show, cancel or retry runs: the jobs of one pipeline.",
        discussion: "To start a run: gaia enqueue --run NAME. Each tick of a schedule starts one too.",
        subcommands: [List.self, Show.self, Cancel.self, Retry.self])

    /// `gaia run list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the runs, the newest first.")

        @OptionGroup var settings: SettingsOptions
        @Option(help: "The start of the name.")
        var prefix: String?
        @Option(help: "The maximum number to list.")
        var limit = 50
        @OptionGroup var format: OutputFormat

        func validate() throws {
            guard (1...100_000).contains(limit) else { throw ValidationError("--limit must be from 1 to 100000") }
        }

        func run() async throws {
            let loaded = try settings.load()
            var request = ListRuns(prefix: prefix)
            var runs: [RunView] = []
            repeat {
                let answer = try await loaded.perform(request)
                runs += answer.runs.prefix(limit - runs.count)
                request.after = answer.next
            } while request.after != nil && runs.count < limit
            try format.printTable(["run", "state", "progress", "started", "finished"], runs, empty: "no runs found") {
                [$0.name, $0.state, $0.progress, $0.startedAt ?? "-", $0.finishedAt ?? "-"]
            }
        }
    }

    /// `gaia run show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show", abstract: "Show the progress of a run, its failures and the tree of its jobs.",
            discussion: """
                Many jobs with the same type and state share a line. To see each one: gaia job list --run NAME. Exit status 66 if \
                the ledger has no such run.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The run's name.")
        var name: String
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let answer = try await settings.load().perform(ShowRun(name))
            try format.print(answer, or: Self.text(answer))
        }

        private static func text(_ answer: ShowRun.Answer) -> PrintableText {
            let run = answer.run
            let counts = run.parts.map { "\(Format.count($0.count)) \($0.state)" }.joined(separator: ", ")
            let facts: [(String, String?)] = [
                ("state", run.state), ("progress", "\(Progress.bar(run.ended, of: run.jobs)) \(run.progress)"),
                ("jobs", counts.isEmpty ? nil : counts), ("started", run.startedAt), ("finished", run.finishedAt),
                ("cancelled", run.cancellation.map { "\($0.at)\($0.all ? ", with its clean-up" : ""): \($0.reason)" }),
            ]
            var lines: [PrintableText] = ["\(run.name)"]
            lines += facts.compactMap { name, value in value.map { Terminal.field(name, $0, width: 11) } }
            if !answer.failures.isEmpty { lines.append("  Failures") }
            for failure in answer.failures {
                let error = [failure.code, failure.message].compactMap(\.self).joined(separator: ": ")
                lines.append("    \(failure.job)  \(failure.state)  \(error)")
                let remedy: PrintableText = "      → \(failure.remedy)"
                if !failure.remedy.isEmpty { lines.append(remedy.withCommandsApart()) }
            }
            if answer.furtherFailures > 0 { lines.append("    and \(Format.count(answer.furtherFailures)) more") }
            if !answer.tree.isEmpty { lines.append("  Jobs") }
            return (lines + answer.tree.map(\.text)).joined(separator: "\n")
        }
    }

    /// `gaia run cancel`
    struct Cancel: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "cancel", abstract: "Cancel the jobs of a run.",
            discussion: """
                It also reaches jobs that are still in a queue or are added later, so the ledger need not know the run yet. \
                Clean-up jobs still run, after the others have stopped. 'gaia run retry' ends the cancellation.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The run's name.")
        var name: String
        @Flag(help: "Cancel its clean-up jobs too.")
        var all = false
        @Option(help: "The reason; it is part of each job's result.")
        var reason = "cancelled by an operator"
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let answer = try await settings.load().perform(CancelRun(name, reason: reason, all: all))
            try format.print(answer, or: "\(name): \(answer.text)")
        }
    }

    /// `gaia run retry`
    struct Retry: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "retry",
            abstract: "Run the failed and the cancelled jobs of a run again, under their keys.",
            discussion: """
                It first prints what will run, what it keeps, and what it leaves alone. Exit status 66 if the ledger has no \
                such run; 65 if there is nothing to retry, a job is still stopping or cleaning up, the run would overlap \
                another tick of its schedule, or you have not confirmed.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The run's name.")
        var name: String
        @Option(
            name: .customLong("repeat"),
            help: ArgumentHelp(
                "An ended job that runs again with new idempotency keys, as SUBSYSTEM/KEY. It cannot be a called child or have a group. You can name several.",
                valueName: "job"))
        var jobs: [String] = []
        @OptionGroup var consent: RetryConsent
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let loaded = try settings.load()
            let request = PlanRunRetry(name, repeating: jobs)
            let plan = try await loaded.perform(request)
            if format.json, consent.dryRun { return Terminal.print(try Terminal.json(plan)) }
            let sentences = format.json && (consent.yes || !Terminal.canAsk) ? [] : plan.sentences
            guard try consent.allows(sentences, refusal: plan.refusal, repeats: plan.needsConfirmation) else {
                return
            }
            let answer = try await loaded.perform(RetryRun(request, confirm: plan.needsConfirmation))
            try format.print(answer, or: "\(name): \(answer.text)")
        }
    }
}
