import FleetModel
import FleetStatus
import Foundation
import Synchronization

/// Writes to standard output and standard error. All output of the commands goes through here, and ``PrintableText`` escapes
/// text from outside.
package enum Terminal {
    package static let isInteractive = isatty(STDERR_FILENO) == 1
    /// Whether standard output can have colours. See https://no-color.org.
    package static let hasColours = isatty(STDOUT_FILENO) == 1 && (getenv("NO_COLOR")?.pointee ?? 0) == 0
    package static let canAsk = isInteractive && isatty(STDIN_FILENO) == 1

    package static func print(_ text: PrintableText) { write(text.description + "\n", to: .standardOutput) }

    /// Prints a message that can suggest commands.
    package static func advise(_ text: PrintableText) { print(text.withCommandsApart()) }

    package static func error(_ text: PrintableText) {
        Progress.shared.clear()
        write(text.withCommandsApart().description + "\n", to: .standardError)
    }

    /// Asks a question that is answered with yes or no. Nil if there is no terminal.
    package static func ask(_ question: PrintableText) -> Bool? {
        guard canAsk else { return nil }
        write("\(question.description) [y/N] ", to: .standardError)
        return ["y", "yes"].contains(readLine()?.lowercased() ?? "")
    }

    fileprivate static func write(_ text: String, to handle: FileHandle) {
        // Writing fails if the reader has gone, as in `gaia types | head`. That is not an error.
        try? handle.write(contentsOf: Data(text.utf8))
    }

    /// A table with aligned columns; columns of numbers are right-aligned.
    package static func table(_ head: [String], _ rows: [[String]]) -> PrintableText {
        let rows = rows.map { $0.map(PrintableText.escaped) }
        let widths = head.indices.map { column in
            ([head] + rows).map { $0[column].count }.max() ?? 0
        }
        let isNumeric = head.indices.map { column in
            !rows.isEmpty && rows.allSatisfy { Double($0[column].filter { $0 != "," && $0 != "%" }) != nil }
        }
        func line(_ cells: [String]) -> PrintableText {
            let padded = cells.indices.map { column in
                let space = String(repeating: " ", count: widths[column] - cells[column].count)
                return isNumeric[column] ? space + cells[column] : cells[column] + space
            }
            let text = padded.joined(separator: "  ")
            return PrintableText(String(text.reversed().drop { $0 == " " }.reversed()))
        }
        return ([head.map { $0.uppercased() }] + rows).map(line).joined(separator: "\n")
    }

    /// A line with a name and a value, the values aligned in a column.
    package static func field(_ name: String, _ value: String, width: Int) -> PrintableText {
        "  \(name.padding(toLength: width, withPad: " ", startingAt: 0))\(value)"
    }

    package static func grouped(_ number: Int) -> String { Format.count(number) }

    package static func megabytes(_ bytes: Int) -> String { String(format: "%.1f MB", Double(bytes) / 1e6) }

    package static func seconds(_ duration: Duration) -> String { String(format: "%.1f s", duration / .seconds(1)) }

    package static func json(_ value: some Encodable) throws -> PrintableText {
        let encoder = JSONEncoder()
        encoder.keyEncodingStrategy = .convertToSnakeCase
        encoder.outputFormatting = [.prettyPrinted, .sortedKeys, .withoutEscapingSlashes]
        return PrintableText(json: String(decoding: try encoder.encode(value), as: UTF8.self))
    }
}

/// A progress line on standard error that is updated in place. Without a terminal, it prints a line every two seconds.
package final class Progress: Sendable {
    package static let shared = Progress()

    private struct State {
        var isShown = false
        var lastPlain: ContinuousClock.Instant?
    }

    private let state = Mutex(State())
    private static let plainInterval: Duration = .seconds(2)

    package func show(_ text: PrintableText) {
        if Terminal.isInteractive {
            state.withLock { $0.isShown = true }
            Terminal.write("\r\u{1B}[2K\(text)", to: .standardError)
            return
        }
        let isDue = state.withLock { state in
            if let last = state.lastPlain, ContinuousClock.now - last < Self.plainInterval { return false }
            state.lastPlain = .now
            return true
        }
        if isDue { Terminal.write(text.description + "\n", to: .standardError) }
    }

    /// Removes the line, so that the next output starts there.
    package func clear() {
        let wasShown = state.withLock { exchange(&$0, with: State()).isShown }
        if wasShown { Terminal.write("\r\u{1B}[2K", to: .standardError) }
    }

    /// A bar of `width` characters, filled to `done` of `total`.
    package static func bar(_ done: Int, of total: Int, width: Int = 24) -> String {
        let filled = total > 0 ? min(width, width * done / total) : 0
        return String(repeating: "█", count: filled) + String(repeating: "░", count: width - filled)
    }
}
