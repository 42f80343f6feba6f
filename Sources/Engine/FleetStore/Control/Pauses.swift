import FleetModel
import PostgresClient

/// What is paused: types, subsystems, or the whole fleet.
package struct Pauses: Sendable, Equatable {
    /// The scope that means the whole fleet.
    package static let fleet = "*"

    /// A scope as people read it.
    package static func text(_ scope: String) -> String { scope == fleet ? "the fleet" : scope }

    /// How long after a cancellation the queue of a paused subsystem is searched.
    package static let searchTime: Duration = .seconds(600)

    private let scopes: Set<String>
    private let searched: Set<String>

    /// - Parameter searched: paused subsystems that have a recently cancelled job.
    package init(_ scopes: some Sequence<String> = [], searched: Set<String> = []) {
        (self.scopes, self.searched) = (Set(scopes), searched)
    }

    /// Whether the subsystem or the fleet is paused.
    package func isPaused(subsystem: String) -> Bool { scopes.contains(Self.fleet) || scopes.contains(subsystem) }

    /// Whether jobs of this type must not start. A worker stores their messages in the backlog.
    package func isPaused(type: JobType) -> Bool { scopes.contains(type.name) || isPaused(subsystem: type.subsystem) }

    /// Whether workers must not consume the subsystem's queue. After a cancellation they do consume it, into the backlog: the
    /// cancelled job may be in a queue, and only its message says who waits for its result.
    package func stopsQueues(of subsystem: String) -> Bool {
        isPaused(subsystem: subsystem) && !searched.contains(subsystem)
    }
}

/// A pause, for `gaia pause`.
package struct PauseRecord: Codable, Sendable {
    package let scope: String
    package let reason: String
    package let since: String
}

extension FleetStore {
    /// Pauses a type, a subsystem or the fleet until it is resumed, also across restarts. Running jobs continue.
    ///
    /// - Returns: false if it was already paused.
    package func pause(_ scope: String, reason: String) async throws -> Bool {
        try await pool.execute(SQL.pause(scope: scope, reason: reason))
    }

    /// - Returns: false if it was not paused.
    package func resume(_ scope: String) async throws -> Bool {
        try await pool.execute(SQL.resume(scope: scope))
    }

    package func pauses() async throws -> [PauseRecord] {
        try await pool.execute(SQL.pauseList())
    }

    /// What a worker of these subsystems must follow.
    package func pauses(of subsystems: [String]) async throws -> Pauses {
        let scopes = try await pauses().map(\.scope)
        guard subsystems.contains(where: Pauses(scopes).isPaused(subsystem:)) else { return Pauses(scopes) }
        let searched = try await pool.execute(SQL.pauseSearched(subsystems: subsystems, searchTime: Pauses.searchTime))
        return Pauses(scopes, searched: Set(searched))
    }
}
