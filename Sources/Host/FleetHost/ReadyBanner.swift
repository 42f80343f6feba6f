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
            // Variables stay together, so that they can be copied at once.
            let isExport = { (line: PrintableText) in line.description.hasPrefix("  export ") }
            let end = lines.allSatisfy(isExport) ? state.lines.lastIndex(where: isExport).map { $0 + 1 } : nil
            state.lines.insert(contentsOf: lines, at: end ?? state.lines.count)
            state.missing -= 1
            return state
        }
        if missing == 0 { Terminal.error((all + [last]).joined(separator: "\n")) }
    }
}
