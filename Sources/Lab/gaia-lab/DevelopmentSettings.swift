import FleetConfiguration
import FleetModel
import FleetStack
import Foundation

/// None of them opens a file or starts another program.
private let harmlessPrograms = ["echo", "false", "seq", "sleep", "tr", "uname"].map { "/usr/bin/\($0)" }

/// The variables with which workers serve all built-in subsystems on a developer's machine.
///
/// - Parameter given: its settings replace these.
func developmentVariables(in directory: String, given: FleetConfiguration = FleetConfiguration()) throws
    -> [String: String]
{
    let defaults = [
        "file.roots": "data=\(try Stack.filesFolder(in: directory))",
        "process.executables": harmlessPrograms.filter(FileManager.default.isExecutableFile).joined(separator: ","),
        // The services that a developer calls run on this machine.
        "api.allow": "127.0.0.1,::1", "browser.allow": "127.0.0.1,::1", "network.allow": "127.0.0.1,::1",
    ]
    return defaults.reduce(into: [:]) {
        $0[SettingDescription.variable(of: $1.key)] = given.text(of: $1.key) ?? $1.value
    }
}
