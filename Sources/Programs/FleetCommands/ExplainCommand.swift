import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStatus

extension JobCommand {
    /// `gaia job explain`
    struct Explain: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "explain", abstract: "Explain what a job is waiting for, and what happened to it so far.",
            discussion: """
                A job that no worker has claimed yet exists only in its queue, and a queue cannot be searched by key. Name the \
                subsystem (SUBSYSTEM/KEY or --subsystem) to see the state of its queue. Exit status 66 if the job was not found \
                and there is no queue in which it could be.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var job: JobArgument
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let answer = try await settings.load().perform(ExplainJob(job.key, in: job.subsystem))
            for note in answer.notes { Terminal.error("gaia: \(note)") }
            let found = answer.explanations
            try format.print(found, or: found.map(\.text).joined(separator: "\n\n"))
        }
    }
}
