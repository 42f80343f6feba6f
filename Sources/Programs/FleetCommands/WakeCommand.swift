import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations

extension JobCommand {
    /// `gaia job wake`
    struct Wake: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "wake", abstract: "Replay jobs that wait in a step, so that they meet the code of a deploy.",
            discussion: """
                Their waits do not end. Name one job, or give a filter such as --type. A filter starts a bulk action, and the \
                command waits for it. Exit status 66 if there is no such job, 65 if the job does not wait in a step.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The idempotency key, or SUBSYSTEM/KEY.")
        var job: String?
        @Option(help: "The subsystem, if the key alone does not identify the job.", transform: subsystemName)
        var subsystem: String?
        @OptionGroup var filter: JobFilterOptions

        func validate() throws {
            guard (job == nil) != filter.fields.isEmpty else {
                throw ValidationError("name either one job, or a filter such as --type")
            }
            if job == nil, subsystem != nil { throw ValidationError("in a filter, give the subsystem with --type") }
        }

        func run() async throws {
            let loaded = try settings.load()
            if let job {
                let found = try await loaded.perform(FindJobs(job, in: subsystem)).jobs
                guard let identity = try JobCommand.only(found, job) else {
                    throw ProcessFailure(.notFound, "no job has the key '\(job)'")
                }
                _ = try await loaded.perform(RunJobNow(identity, wake: true))
                Terminal.print("\(identity) is due, and its waits stay open")
                return
            }
            let counted = try await loaded.count(CountBulkAction("wake", filter: filter.fields))
            guard counted.jobs > 0 else {
                throw ProcessFailure(.notFound, "no job that matches the filter waits in a step")
            }
            let action = try await loaded.complete(counted, patience: .seconds(60))
            Terminal.print("\(action.progress)")
        }
    }
}
