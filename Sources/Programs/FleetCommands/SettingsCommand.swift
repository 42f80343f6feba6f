import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel

/// `gaia settings`
struct SettingsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "settings", abstract: "List all settings with their environment variables and defaults.")

    @Flag(name: .long, help: "Print a settings file with all defaults.")
    var yaml = false

    func run() async throws {
        if yaml { return Terminal.print(PrintableText(lines: String(Features.ofProgram.settingsFile.dropLast()))) }
        let rows = FleetConfiguration.descriptions(Features.ofProgram.settings).map {
            [$0.key, $0.variable, $0.fallback ?? "-", $0.summary]
        }
        Terminal.print(Terminal.table(["setting", "variable", "default", "meaning"], rows))
    }
}
