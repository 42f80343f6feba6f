import FleetModel
import Synchronization

/// Prints some lines as soon as all parts of the process are ready.
package final class ReadyBanner: Sendable {
    private let state: Mutex<(lines: [PrintableText], missing: Int)>
    private let last: PrintableText

    package init(lines: [PrintableText], last: PrintableText, parts: Int) {
        state = Mutex((lines, parts))
        self.last = last
    }

    /// Waits for one more part. Call it before any part runs.
    package func addPart() { state.withLock { $0.missing += 1 } }

    package func partIsReady(adding lines: [PrintableText] = []) {
        let (all, missing) = state.withLock { state in
            state.lines += lines
            state.missing -= 1
            return state
        }
        guard missing == 0 else { return }
        // The variables stay together, so that they can be copied at once.
        let isExport = { (line: PrintableText) in line.description.hasPrefix("  export ") }
        let variables = ["", "In another terminal:"] + all.filter(isExport)
        Terminal.error(([""] + all.filter { !isExport($0) } + variables + [last]).joined(separator: "\n"))
    }

    /// The line that sets a variable in a shell.
    package static func export(_ name: String, _ value: String) -> PrintableText {
        "  \(shell: "export \(name)=\(value)")"
    }
}
