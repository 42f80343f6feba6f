// How the answers of statements are read.

import FleetModel
import PostgresClient

extension PostgresRow {
    /// The job whose subsystem and key are in the first two columns.
    func identity() throws -> JobIdentity { try JobIdentity(subsystem: get(0), key: get(1)) }

    /// A time in ISO 8601.
    func time(_ column: String) throws -> String { try get(column, as: PostgresTimestamp.self).iso8601 }
    func optionalTime(_ column: String) throws -> String? { try get(column, as: PostgresTimestamp?.self)?.iso8601 }

    /// From the columns `type`, `state`, `attempt`, `finished_at`, `output` and `error` of a job that has ended.
    func result(of job: JobIdentity) throws -> JobResult {
        let state = try JobState(final: get("state"))
        return try JobResult(
            identity: job, type: get("type"), state: state, attempt: get("attempt"), finishedAt: time("finished_at"),
            output: get("output"), error: state == .succeeded ? nil : get("error", as: String?.self))
    }
}

extension RawRepresentable where RawValue == String {
    /// - Throws: ``UnknownState`` if this program does not know the name.
    init(stored name: String) throws {
        guard let value = Self(rawValue: name) else { throw UnknownState(name: name) }
        self = value
    }
}

extension JobState {
    /// - Throws: ``UnknownState`` unless `name` is a final state.
    init(final name: String) throws {
        guard let state = JobState(rawValue: name), state.isFinal else { throw UnknownState(name: name) }
        self = state
    }
}

/// The database contains a state that this program does not know, because a newer program wrote it.
package struct UnknownState: Error, Sendable, CustomStringConvertible {
    package let name: String
    package var description: String {
        "the database contains the unknown state '\(name)'; this program is older than the schema: upgrade it"
    }

    package init(name: String) { self.name = name }
}
