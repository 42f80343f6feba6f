import FleetModel
import PostgresClient

/// A result or a reply that the broker has refused: a row of `gaia.unpublished`.
package struct UnpublishedResult: Sendable, Equatable {
    package let identity: JobIdentity
    /// Nil for the result in `gaia.results`.
    package let replyTo: String?
    package let correlationID: String

    package init(_ identity: JobIdentity, replyTo: String?, correlationID: String?) {
        (self.identity, self.replyTo, self.correlationID) = (identity, replyTo, correlationID ?? identity.key)
    }
}

/// An ``UnpublishedResult`` that the leader must publish now.
package struct DueRepeat: Sendable {
    package let name: UnpublishedResult
    /// Nil if the job is gone, or if an operator has retried it and it has not ended again.
    package let result: JobResult?
    package let hasJob: Bool
    package let traceparent: String?
}

/// What a round of the leader has done with a ``DueRepeat``.
package enum UnpublishedOutcome: String, Sendable {
    /// The broker has confirmed it, or there is nothing left to publish.
    case done
    /// Its destination still refuses messages. That uses a try.
    case refused
    /// Its destination has taken other results, and is full again. Its tries start anew.
    case slow
    /// The connection has failed.
    case skipped
    /// Its job runs again, so it has no result now.
    case running
}

extension FleetStore {
    /// How often the leader tries a refused result before it leaves it to an operator.
    package static let repeatsMax = 14

    /// Asks the leader to repeat these results. A repeat of the call changes nothing.
    package func keepUnpublished(_ results: [UnpublishedResult]) async throws {
        if results.isEmpty { return }
        try await pool.execute(
            SQL.unpublishedKeep(
                subsystems: results.map(\.identity.subsystem), keys: results.map(\.identity.key),
                replyTos: results.map { $0.replyTo ?? "" }, correlationIDs: results.map(\.correlationID)))
    }

    /// The oldest that are due; none if the term has ended.
    package func dueRepeats(atMost limit: Int, term: Int64) async throws -> [DueRepeat] {
        try await pool.execute(SQL.unpublishedDue(term: term, limit: limit)).map { row in
            DueRepeat(
                name: UnpublishedResult(
                    row.identity, replyTo: row.replyTo.isEmpty ? nil : row.replyTo, correlationID: row.correlationID),
                result: row.storedResult, hasJob: row.hasJob, traceparent: row.traceparent)
        }
    }

    package func settle(_ repeats: [(name: UnpublishedResult, outcome: UnpublishedOutcome)], term: Int64) async throws {
        if repeats.isEmpty { return }
        let names = repeats.map(\.name)
        try await pool.execute(
            SQL.unpublishedSettle(
                subsystems: names.map(\.identity.subsystem), keys: names.map(\.identity.key),
                replyTos: names.map { $0.replyTo ?? "" }, correlationIDs: names.map(\.correlationID),
                outcomes: repeats.map(\.outcome.rawValue), term: term, triesMax: Self.repeatsMax))
    }
}
