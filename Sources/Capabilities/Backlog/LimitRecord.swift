import FleetStore
import PostgresClient

/// A name, for `gaia limit list`.
package struct LimitRecord: Sendable, Hashable {
    package let name: String
    package let rate: Double?
    package let burst: Double?
    package let concurrency: Int?
    /// The permits that workers can use now, and how many more they want. For a subsystem, a type or a subject: its running jobs.
    package let held, short: Int
    /// Recently used units per second. Units used ten seconds ago count a third of those used now.
    package let used: Double
    package let closedUntil: String?
    package let reason: String?
    /// The jobs that wait for it in the backlog, counted up to 100,000.
    package let waiting: Int
    /// Why the limit may have no effect.
    package let warning: String?
}

extension FleetStore {
    /// The most rows that ``limits()`` returns.
    package static let limitsListedMax = 1_000

    /// The limits, then other names that are closed or in use.
    package func limits() async throws -> [LimitRecord] {
        try await pool.execute(SQL.limitList(limit: Self.limitsListedMax))
    }
}
