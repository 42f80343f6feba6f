import FleetModel
import PostgresClient

/// A repeat that was parked.
package struct Waiter: Sendable, Hashable {
    package let identity: JobIdentity
    /// Nil if there is no reply queue, and only the scheduled recheck must be deleted.
    package let replyTo: String?
    package let correlationID: String

    package init(identity: JobIdentity, replyTo: String?, correlationID: String) {
        self.identity = identity
        self.replyTo = replyTo
        self.correlationID = correlationID
    }

    init(subsystem: String, key: String, replyTo: String?, correlationID: String) {
        self.init(identity: JobIdentity(subsystem: subsystem, key: key), replyTo: replyTo, correlationID: correlationID)
    }

    package static func == (left: Waiter, right: Waiter) -> Bool {
        left.identity == right.identity && left.replyTo.map(ExactText.init) == right.replyTo.map(ExactText.init)
            && ExactText(left.correlationID) == ExactText(right.correlationID)
    }

    package func hash(into hasher: inout Hasher) {
        hasher.combine(identity)
        hasher.combine(ExactText(correlationID))
    }
}

extension FleetStore {
    /// Asks the leader to publish the results of these jobs. Unfinished jobs are skipped.
    package func publishResults(of identities: [JobIdentity]) async throws {
        try await pool.execute(SQL.publishResults(subsystems: identities.subsystems, keys: identities.keys))
    }

    /// Deletes waiters that got their result.
    package func answered(_ waiters: [Waiter]) async throws {
        if waiters.isEmpty { return }
        try await pool.execute(
            SQL.answered(
                subsystems: waiters.map(\.identity.subsystem), keys: waiters.map(\.identity.key),
                replyTos: waiters.map(\.replyTo), correlationIDs: waiters.map(\.correlationID)))
    }

    /// The waiters of jobs that have ended.
    package func waiters(of identities: [JobIdentity]) async throws -> [Waiter] {
        if identities.isEmpty { return [] }
        var waiters = try await pool.execute(Self.waiters(keys: identities.keys))
        return identities.flatMap { waiters.removeValue(forKey: $0) ?? [] }
    }

    /// The waiters of the jobs with these keys. A recheck is listed only if its job has no waiter, because it is deleted with the waiters.
    package static func waiters(keys: [String]) -> PostgresQuery<[JobIdentity: [Waiter]]> {
        SQL.waiters(keys: keys).map { (waiters: [Waiter]) in
            Dictionary(grouping: waiters, by: \.identity).mapValues {
                $0.count == 1 ? $0 : $0.filter { $0.replyTo != nil }
            }
        }
    }
}
