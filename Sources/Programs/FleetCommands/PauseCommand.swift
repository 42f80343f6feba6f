import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStore

/// `gaia pause`
struct PauseCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Pause a type, a subsystem or the whole fleet, or list what is paused.",
        discussion: """
            Running jobs finish. No new ones start until gaia resume, even if workers restart. Jobs of a paused subsystem wait \
            in its queue, jobs of a paused type in the ledger. Retries and scheduled jobs wait too.
            """)

    @OptionGroup var settings: SettingsOptions
    @Argument(
        help: "A type, a subsystem, or 'all' for the whole fleet. With 'list' or nothing, it lists what is paused.")
    var scope: String?
    @Option(help: "The reason; it is shown with the pause.")
    var reason: String?
    @OptionGroup var format: OutputFormat

    mutating func validate() throws {
        if scope == "list" { scope = nil }
        if scope == nil, reason != nil { throw ValidationError("--reason needs a type, a subsystem or 'all'") }
    }

    func run() async throws {
        guard let scope else { return try await list() }
        let answer = try await settings.load().perform(Pause(scope, reason: reason))
        if format.json { return Terminal.print(try Terminal.json(answer)) }
        Terminal.print("\(Pauses.text(answer.scope)) is \(answer.changed ? "" : "already ")paused")
        if let warning = answer.warning {
            Terminal.error("gaia: \(warning)")
            Terminal.error("gaia: to undo this: \(shell: "gaia resume \(scope)"); to see what is paused: gaia pause")
        }
    }

    private func list() async throws {
        let pauses = try await settings.load().perform(ListPauses()).pauses
        try format.printTable(["paused", "since", "reason"], pauses, empty: "nothing is paused") {
            [Pauses.text($0.scope), $0.since, $0.reason]
        }
    }
}

/// `gaia resume`
struct ResumeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resume", abstract: "Resume a type, a subsystem or the whole fleet.",
        discussion: "Exit status 66 if it is not paused.")

    @OptionGroup var settings: SettingsOptions
    @Argument(help: "A type, a subsystem, or 'all' for the whole fleet.")
    var scope: String

    func run() async throws {
        let request = Resume(scope)
        let others = try await settings.load().perform(request).pauses.map { Pauses.text($0.scope) }
        Terminal.print("\(request.name) is resumed")
        if !others.isEmpty { Terminal.print("still paused: \(others.joined(separator: ", "))") }
    }
}
