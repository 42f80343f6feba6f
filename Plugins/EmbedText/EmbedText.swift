import Foundation
import PackagePlugin

/// Makes the text files of a target available to its code, as constants such as `EmbeddedText.tables_sql`.
///
/// SwiftPM's `.embedInCode` does the same with an array literal of bytes. For the SQL of the engine the compiler needs 18 seconds for
/// that, and less than one for string literals.
@main
struct EmbedText: BuildToolPlugin {
    /// The tables, functions and migrations in these folders are the schema "engine". Only AllCapabilities gets them, so that an edit
    /// of a function rebuilds little. Tools/sqlgen/schemas.py has the same list.
    private static let engineFolders = ["Engine/FleetStore", "Capabilities", "Operations/FleetOperator"]

    func createBuildCommands(context: PluginContext, target: any Target) throws -> [Command] {
        let sources = context.package.directoryURL.appending(path: "Sources")
        let schema = Set(Self.engineFolders.flatMap { texts(in: sources.appending(path: $0)) }.filter(isPartOfSchema))
        let own = Set(texts(in: target.directoryURL))
        let embedded = target.name == "AllCapabilities" ? own.union(schema) : own.subtracting(schema)
        let output = context.pluginWorkDirectoryURL.appending(path: "EmbeddedText.swift")
        let script = context.package.directoryURL.appending(path: "Plugins/EmbedText/embed")
        return [
            .buildCommand(
                displayName: "Embedding the text files of \(target.name)", executable: URL(filePath: "/bin/sh"),
                arguments: [script.path, output.path, target.directoryURL.path] + embedded.sorted(),
                // SwiftPM warns about each file of a target that is no input.
                inputFiles: own.union(embedded).sorted().map { URL(filePath: $0) } + [script], outputFiles: [output])
        ]
    }

    private func texts(in folder: URL) -> [String] {
        guard let enumerator = FileManager.default.enumerator(at: folder, includingPropertiesForKeys: nil)
        else { return [] }
        return enumerator.compactMap { $0 as? URL }
            .filter { ["cfg", "css", "js", "json", "sql", "svg"].contains($0.pathExtension) }.map(\.path)
    }

    private func isPartOfSchema(_ path: String) -> Bool { path.hasSuffix(".sql") && !path.hasSuffix(".queries.sql") }
}
