import FleetModel
import PostgresClient

/// New lines of one attempt.
package struct LogWrite: Sendable {
    package let claim: ClaimID
    package let lines: [JobLogLine]
    /// Whether their numbers count from the last stored line. Then a repeated write stores them again.
    let continues: Bool
    /// When a remote worker has logged them, in milliseconds since 1970, by line number.
    let times: [Int: Int64]

    /// Lines that one statement carries, about.
    private static let statementLines = 2_000

    /// Nil if the log has no new lines.
    package init?(_ log: AttemptLog, of claim: ClaimID, continues: Bool = false, times: [Int: Int64] = [:]) {
        if log.isEmpty { return nil }
        (self.claim, lines, self.continues, self.times) = (claim, log.unwritten, continues, times)
    }

    package var highest: Int { lines.last?.number ?? 0 }

    /// Splits the writes into ranges that each fit into one statement.
    package static func statements(for writes: [LogWrite]) -> [Range<Int>] {
        var (ranges, start, lines) = ([Range<Int>](), 0, 0)
        for (index, write) in writes.enumerated() {
            lines += write.lines.count
            guard lines >= statementLines || index == writes.count - 1 else { continue }
            ranges.append(start..<index + 1)
            (start, lines) = (index + 1, 0)
        }
        return ranges
    }

    fileprivate var json: String {
        let objects = lines.map { line in
            return JSONWriter.object { json in
                json.member("n", line.number)
                json.member("ms", times[line.number] ?? line.time)
                json.member("level", line.level.rawValue)
                json.member("text", line.text)
            }.text
        }
        return "[\(objects.joined(separator: ","))]"
    }
}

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
    /// Stores lines of the attempts that an epoch runs, in a transaction that gives up after a few seconds. It ignores the lines of
    /// claims that have ended, and of erased jobs.
    ///
    /// - Parameters:
    ///   - writes: each job once. See ``LogWrite/statements(for:)``.
    ///   - check: a statement that fails if the caller cannot act as this worker.
    package func write(
        _ writes: ArraySlice<LogWrite>, by owner: WorkerEpoch, after check: (PostgresStatement, [PostgresValue])? = nil
    ) async throws {
        let bounds = [
            AttemptLog.firstLines, AttemptLog.lastLines, AttemptLog.earlierFirstLines, AttemptLog.earlierLastLines,
        ]
        var values = owner.values + writes.map(\.claim).values
        values += [
            .textArray(writes.map(\.json)), .int64Array(writes.map { Int64($0.highest) }),
            .boolArray(writes.map(\.continues)),
        ]
        values += bounds.map { .int32(Int32($0)) }
        var statements: [(PostgresStatement, [PostgresValue])] = [(SQL.logLimits, [])]
        if let check { statements.append(check) }
        statements += [(SQL.logLock, [.int64(owner.worker)]), (SQL.logWrite, values)]
        _ = try await pool.pipeline(statements)
    }

    /// The first and the last lines of a job's log after a number, in order. By default, all. None if the caller must not see them.
    package func log(of record: JobRecord, after: Int = 0, first: Int = 10_000, last: Int = 0) async throws
        -> [StoredLogLine]
    {
        guard record.level >= .masked else { return [] }
        let range: [PostgresValue] = [.int64(Int64(after)), .int32(Int32(first)), .int32(Int32(last))]
        let rows = try await pool.execute(SQL.logRead, record.identity.values + range)
        var previous = after
        return try rows.map { row in
            let number: Int = try row.get(0)
            defer { previous = number }
            return try StoredLogLine(
                number: number, leftOut: number - previous - 1, token: row.get(1), attempt: row.get(2),
                at: row.get(3), level: row.get(4), text: record.level.shown(row.get(5)) ?? "")
        }
    }
}
