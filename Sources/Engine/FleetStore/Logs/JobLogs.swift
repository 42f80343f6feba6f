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

extension FleetStore {
    /// Stores lines of the attempts that an epoch runs, in a transaction that gives up after a few seconds. It ignores the lines of
    /// claims that have ended, and of erased jobs.
    ///
    /// - Parameters:
    ///   - writes: each job once. See ``LogWrite/statements(for:)``.
    ///   - check: a statement that fails if the caller cannot act as this worker.
    package func write<Checked>(
        _ writes: ArraySlice<LogWrite>, by owner: WorkerEpoch,
        after check: PostgresQuery<Checked> = PostgresQuery<Void>.skipped(())
    ) async throws {
        let write = SQL.logWrite(
            subsystems: writes.map(\.claim.identity.subsystem), keys: writes.map(\.claim.identity.key),
            tokens: writes.map(\.claim.token), lines: writes.map(\.json),
            highestNumbers: writes.map { Int64($0.highest) }, continues: writes.map(\.continues), worker: owner.worker,
            epoch: owner.epoch, firstLines: AttemptLog.firstLines, lastLines: AttemptLog.lastLines,
            earlierFirstLines: AttemptLog.earlierFirstLines, earlierLastLines: AttemptLog.earlierLastLines)
        try await pool.execute(SQL.logLimits().and(check).and(SQL.logLock(worker: owner.worker), write))
    }
}
