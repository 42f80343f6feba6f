import ArgumentParser
import FleetModel

/// The option `--json`. A command passes it both forms of its result, and it prints one of them.
package struct OutputFormat: ParsableArguments, Sendable {
    @Flag(help: "Print JSON.")
    package var json = false

    package init() {}

    package func print(_ value: some Encodable, or text: @autoclosure () -> PrintableText) throws {
        Terminal.print(json ? try Terminal.json(value) : text())
    }

    /// Prints the items as JSON, or as a table with one row for each.
    ///
    /// - Parameter empty: replaces a table without rows.
    package func printTable<Item: Encodable>(
        _ head: [String], _ items: [Item], empty: PrintableText, row: (Item) -> [String]
    ) throws {
        try self.print(items, or: items.isEmpty ? empty : Terminal.table(head, items.map(row)))
    }
}
