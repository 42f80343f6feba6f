import FleetHost
import FleetModel
import FleetStore
import PostgresClient

extension PullWorkersFeature: RemoteWorkersFeature {
    package func subsystems(in store: FleetStore) async throws -> [String: RemoteDefaults] {
        var subsystems: [String: RemoteDefaults] = [:]
        for row in try await store.pool.execute(SQL.subsystemList()) {
            subsystems[row.name] = RemoteDefaults(
                attemptsMax: row.attemptsMax, claimLimit: row.claimLimit, isRepeatable: row.repeatable)
        }
        return subsystems
    }

    package func serve(_ subsystem: String, _ defaults: RemoteDefaults, in store: FleetStore) async throws {
        try await store.serveByPull(
            subsystem, attemptsMax: defaults.attemptsMax, claimLimit: defaults.claimLimit,
            isRepeatable: defaults.isRepeatable)
    }

    package func builtInSubsystems(of features: Features) -> [String] { features.builtInPullSubsystems }
}

extension FleetStore {
    /// The names of the subsystems that pull workers serve, sorted.
    package func pullSubsystems() async throws -> [String] {
        try await pool.execute(SQL.subsystemList()).map(\.name)
    }

    /// Lets pull workers serve a subsystem. Nil keeps a setting; the defaults are 10 attempts, 10 minutes, repeatable.
    ///
    /// - Throws: ``PullRefusal`` if a Swift worker serves it.
    package func serveByPull(
        _ subsystem: String, attemptsMax: Int? = nil, claimLimit: Duration? = nil, isRepeatable: Bool? = nil
    ) async throws {
        let switching = SQL.subsystemPull(
            name: subsystem, attemptsMax: attemptsMax, claimLimit: claimLimit, repeatable: isRepeatable)
        if let worker = try await pool.execute(switching.after(SQL.subsystemLock())) {
            throw PullRefusal(
                .wrongMode, "the Swift worker \(worker) serves \(subsystem); stop it first. No job is lost meanwhile")
        }
    }
}
