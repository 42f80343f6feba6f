import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStatus

/// `gaia backlog list|set|skip`
struct BacklogCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "backlog", abstract: "See the waiting jobs by subject, set weights, and unblock groups.",
        subcommands: [List.self, Set.self, Skip.self], defaultSubcommand: List.self)

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list",
            abstract: "List the backlogs, the subjects with the most jobs, and the blocked groups.",
            discussion: "Counts stop at 10,000. In a larger backlog, the counts of subjects are lower bounds.")

        @OptionGroup var settings: SettingsOptions
        @Argument(
            help: "Only this subsystem, with more subjects and groups, and its weights.", transform: subsystemName)
        var subsystem: String?
        @Option(help: "Only this subject.")
        var subject: String?
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let request = ListBacklogs(subsystem: subsystem, subject: subject)
            let views = try await settings.load().perform(request).backlogs
            let empty: PrintableText = "no subsystem has a backlog; to switch one: gaia subsystem set NAME --mode fair"
            try format.print(views, or: views.isEmpty ? empty : BacklogView.tables(views).joined(separator: "\n\n"))
        }
    }

    struct Set: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Set the weight of a subject.",
            discussion: """
                While both have jobs, a subject with the weight 2 gets twice the slot time of one with the weight 1. Exit \
                status 65 if a weight has no effect in the subsystem.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A subsystem in the mode fair.", transform: subsystemName)
        var subsystem: String
        @Argument(help: "The subject, or '' for the jobs without one.")
        var subject: String
        @Option(parsing: .unconditional, help: "From 0.01 to 1000; at first 1.")
        var weight: Double
        @OptionGroup var format: OutputFormat

        func validate() throws {
            guard weight.isFinite else { throw ValidationError("--weight must be from 0.01 to 1000.") }
        }

        func run() async throws {
            let answer = try await settings.load().perform(SetWeight(weight, of: subject, in: subsystem))
            try format.print(answer, or: "'\(subject)' has the weight \(Format.weight(weight)) in \(subsystem)")
        }
    }

    struct Skip: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "skip", abstract: "Let a group go on without the discarded job that blocks it.",
            discussion: """
                The job stays among the discarded jobs. If you retry it later, it joins the end of its group. Exit status 65 if \
                it blocks no group.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var argument: JobArgument
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let loaded = try settings.load()
            guard let job = try await argument.lookUp(loaded) else {
                throw ProcessFailure(
                    .notFound, "no job has the key '\(argument.key)'; 'gaia backlog list' shows blocked groups")
            }
            let answer = try await loaded.perform(SkipJob(job))
            try format.print(answer, or: "\(job) was skipped, and its group goes on")
        }
    }
}
