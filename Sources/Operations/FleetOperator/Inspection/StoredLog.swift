import FleetModel
import FleetStore
import PostgresClient

/// A line of a job's log, as the ledger has it.
package struct StoredLogLine: Codable, Sendable {
    /// Counts the lines of all attempts.
    package let number: Int
    /// How many lines before this one are missing, after the previous line or after the number that was asked for.
    package let leftOut: Int
    /// Changes with each run of the handler, also if `attempt` does not.
    package let token: Int64
    package let attempt: Int
    package let at, level, text: String

    /// For a terminal or a text file. Further lines of its text are indented, so that they cannot pass for other entries.
    package func printable(hasColours: Bool = false) -> PrintableText {
        let gap: PrintableText = leftOut == 0 ? "" : "… \(leftOut) \(leftOut == 1 ? "line" : "lines") left out\n"
        let lines = TerminalText(text).lines().map { $0.printable(hasColours: hasColours) }
        return "\(gap)\(at) attempt \(attempt) \(level): \(lines.joined(separator: "\n    "))"
    }
}

extension FleetStore {
    /// The first and the last lines of a job's log after a number, in order. By default, all. None if the caller must not see them.
    package func log(of record: JobRecord, after: Int = 0, first: Int = 10_000, last: Int = 0) async throws
        -> [StoredLogLine]
    {
        guard record.level >= .masked else { return [] }
        let rows = try await pool.execute(
            SQL.logRead(
                key: record.key, subsystem: record.subsystem, after: Int64(after), firstLines: first, lastLines: last))
        var previous = after
        return rows.map { row in
            let number = Int(row.number)
            defer { previous = number }
            return StoredLogLine(
                number: number, leftOut: number - previous - 1, token: row.token, attempt: row.attempt,
                at: row.at.iso8601, level: row.level, text: record.level.shown(row.text) ?? ViewerMask.hidden)
        }
    }
}
