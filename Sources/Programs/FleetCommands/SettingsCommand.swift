import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel

/// `gaia settings`
struct SettingsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "settings", abstract: "List all settings with their environment variables and defaults.",
        discussion: "The twenty that matter most come first. Few deployments change the others.")

    @Flag(help: "Print a settings file with all defaults.")
    var yaml = false
    @OptionGroup var format: OutputFormat

    func validate() throws {
        if yaml, format.json { throw ValidationError("give --yaml or --json, not both") }
    }

    func run() async throws {
        if yaml { return Terminal.print(PrintableText(lines: String(Features.ofProgram.settingsFile.dropLast()))) }
        let settings = FleetConfiguration.descriptions(Features.ofProgram.settings)
        if format.json {
            let views: [[String: String?]] = settings.map {
                ["setting": $0.key, "variable": $0.variable, "default": $0.fallback, "meaning": $0.summary]
            }
            return Terminal.print(try Terminal.json(views))
        }
        var rows = settings.map { [$0.key, $0.variable, $0.fallback ?? "-", $0.summary] }
        // An empty line separates the main settings from the others.
        rows.insert(["", "", "", ""], at: settings.count { FleetConfiguration.mainKeys.contains($0.key) })
        Terminal.print(Terminal.table(["setting", "variable", "default", "meaning"], rows))
    }
}
