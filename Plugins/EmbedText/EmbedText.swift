import Foundation
import PackagePlugin

/// Makes the text files of a target available to its code, as constants such as `EmbeddedText.tables_sql`.
///
/// SwiftPM's `.embedInCode` does the same with an array literal of bytes. For the SQL of FleetStore the compiler needs 18 seconds for
/// that, and less than one for string literals.
@main
struct EmbedText: BuildToolPlugin {
    func createBuildCommands(context: PluginContext, target: any Target) throws -> [Command] {
        guard let enumerator = FileManager.default.enumerator(at: target.directoryURL, includingPropertiesForKeys: nil)
        else { return [] }
        let files = enumerator.compactMap { $0 as? URL }.filter {
            ["cfg", "css", "js", "json", "sql", "svg"].contains($0.pathExtension)
        }
        .sorted { $0.path < $1.path }
        let output = context.pluginWorkDirectoryURL.appending(path: "EmbeddedText.swift")
        let script = context.package.directoryURL.appending(path: "Plugins/EmbedText/embed")
        return [
            .buildCommand(
                displayName: "Embedding the text files of \(target.name)", executable: URL(filePath: "/bin/sh"),
                arguments: [script.path, output.path, target.directoryURL.path] + files.map(\.path),
                inputFiles: files + [script], outputFiles: [output])
        ]
    }
}
