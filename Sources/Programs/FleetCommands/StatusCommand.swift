import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations

/// `gaia status`
struct StatusCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status",
        abstract: "Show current problems, then the subsystems with their jobs, the workers and the leader.",
        discussion: """
            Exit status 0 if the status could be read; with --check, 1 if there is an alarm of level "bad", which means that \
            some jobs are stuck; 69 if the broker or the database cannot be reached. \
            For more: --json, gaia worker list, gaia backlog list and gaia top.
            """)

    @OptionGroup var settings: SettingsOptions
    @OptionGroup var format: OutputFormat
    @Flag(help: "Skip the counts of jobs by state, which read the whole ledger.")
    var quick = false
    @Flag(help: "Exit with status 1 if there is an alarm of level \"bad\".")
    var check = false

    func run() async throws {
        let status = try await settings.load().perform(ShowStatus(quick: quick))
        try format.print(status, or: status.text)
        guard check, status.isBad else { return }
        throw ExitCode(ProcessFailure.Status.workFailed.rawValue)
    }
}
