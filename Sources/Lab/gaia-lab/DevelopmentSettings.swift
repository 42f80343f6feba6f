import FleetConfiguration
import FleetModel
import FleetStack
import Foundation

/// None of them opens a file or starts another program.
private let harmlessCommands = [
    #"echo: {run: [/usr/bin/echo, -n, "{text}"], values: {text: text}}"#, "fail: {run: [/usr/bin/false]}",
    #"seq: {run: [/usr/bin/seq, "{last}"], values: {last: integer}}"#,
    #"sleep: {run: [/usr/bin/sleep, "{seconds}"], values: {seconds: number}}"#, "uname: {run: [/usr/bin/uname]}",
    "upper: {run: [/usr/bin/tr, a-z, A-Z]}",
]

/// Creates the key for saved sign-ins, unless an earlier start has. It is beside the root and the database, and in neither.
private func signInKeyFile(in directory: String) throws -> String {
    let file = URL(filePath: directory).appending(path: "sign-in-key")
    if !FileManager.default.fileExists(atPath: file.path) {
        let mask = umask(0o077)
        defer { umask(mask) }
        try Data((0..<33).map { _ in UInt8.random(in: .min ... .max) }).base64EncodedData()
            .write(to: file, options: .atomic)
    }
    return file.path
}

/// The variables with which workers serve all built-in subsystems on a developer's machine.
///
/// - Parameter given: its settings replace these.
func developmentVariables(in directory: String, given: FleetConfiguration = FleetConfiguration()) throws
    -> [String: String]
{
    var defaults = [
        "file.roots": "data=\(try Stack.filesFolder(in: directory))",
        "process.commands": "{\(harmlessCommands.joined(separator: ", "))}",
        // These commands cannot read a file, so they are safe on any kernel. A developer's own commands need a decision.
        "process.require_landlock": given.text(of: "process.commands") == nil ? "false" : "true",
        // The services that a developer calls run on this machine.
        "api.allow": "127.0.0.1,::1", "browser.allow": "127.0.0.1,::1", "network.allow": "127.0.0.1,::1",
    ]
    if given.text(of: "browser.sign_in_key") == nil {
        defaults["browser.sign_in_key_file"] = try signInKeyFile(in: directory)
    }
    return defaults.reduce(into: [:]) {
        $0[SettingDescription.variable(of: $1.key)] = given.text(of: $1.key) ?? $1.value
    }
}
