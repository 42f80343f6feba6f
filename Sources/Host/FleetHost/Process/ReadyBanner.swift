import FleetModel
import Synchronization

/// Prints some lines as soon as all parts of the process are ready.
package final class ReadyBanner: Sendable {
    private let state: Mutex<(lines: [PrintableText], exports: [PrintableText], missing: Int)>
    private let last: PrintableText

    package init(lines: [PrintableText], exports: [PrintableText], last: PrintableText, parts: Int) {
        state = Mutex((lines, exports, parts))
        self.last = last
    }

    /// Waits for one more part. Call it before any part runs.
    package func addPart() { state.withLock { $0.missing += 1 } }

    /// - Parameter variables: what to set in another terminal.
    package func partIsReady(adding lines: [PrintableText] = [], exporting variables: [(String, String)] = []) {
        let added: [PrintableText] = variables.map { Self.export($0.0, $0.1) }
        let (all, exports, missing) = state.withLock { state in
            state.lines += lines
            state.exports += added
            state.missing -= 1
            return state
        }
        guard missing == 0 else { return }
        // The variables stay together, so that they can be copied at once.
        var output: [PrintableText] = [""]
        output += all
        output += ["", "In another terminal:"]
        output += exports
        output.append(last)
        Terminal.error(output.joined(separator: "\n"))
    }

    /// The line that sets a variable in a shell.
    package static func export(_ name: String, _ value: String) -> PrintableText {
        "  \(shell: "export \(name)=\(value)")"
    }
}
