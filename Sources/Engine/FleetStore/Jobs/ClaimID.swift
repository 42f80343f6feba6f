import FleetModel
import PostgresClient

/// Names one claim of a job.
package struct ClaimID: Sendable, Hashable {
    package let identity: JobIdentity
    package let token: Int64

    package init(_ identity: JobIdentity, token: Int64) { (self.identity, self.token) = (identity, token) }

    /// From the columns subsystem, key and token.
    package init(_ row: PostgresRow) throws { try self.init(row.identity(), token: row.get(2)) }
}

extension [ClaimID] {
    /// Subsystems, keys and tokens.
    package var values: [PostgresValue] {
        [.textArray(map(\.identity.subsystem)), .textArray(map(\.identity.key)), .int64Array(map(\.token))]
    }
}
