import FleetHost
import FleetModel
import FleetStore
import PostgresClient

extension PullWorkersFeature: RemoteWorkersFeature {
    package func subsystems(in store: FleetStore) async throws -> [String: RemoteDefaults] {
        var subsystems: [String: RemoteDefaults] = [:]
        for row in try await store.pool.execute(SQL.subsystemList) {
            subsystems[try row.get(0, as: String.self)] = try RemoteDefaults(
                attemptsMax: row.get(1, as: Int.self), claimLimit: Duration.milliseconds(row.get(2, as: Int.self)),
                isRepeatable: row.get(3, as: Bool.self))
        }
        return subsystems
    }

    package func serve(_ subsystem: String, _ defaults: RemoteDefaults, in store: FleetStore) async throws {
        try await store.serveByPull(
            subsystem, attemptsMax: defaults.attemptsMax, claimLimit: defaults.claimLimit,
            isRepeatable: defaults.isRepeatable)
    }

    package func builtInSubsystems(of features: Features) -> [String] { features.pullTypes.map(\.subsystem) }
}

extension FleetStore {
    /// The names of the subsystems that pull workers serve, sorted.
    package func pullSubsystems() async throws -> [String] {
        try await pool.execute(SQL.subsystemList).map { try $0.get(0, as: String.self) }
    }

    /// Lets pull workers serve a subsystem. Nil keeps a setting; the defaults are 10 attempts, 10 minutes, repeatable.
    ///
    /// - Throws: ``PullRefusal`` if a Swift worker serves it.
    package func serveByPull(
        _ subsystem: String, attemptsMax: Int? = nil, claimLimit: Duration? = nil, isRepeatable: Bool? = nil
    ) async throws {
        let values: [PostgresValue] = [
            .text(subsystem), attemptsMax.map { .int32(Int32(clamping: $0)) } ?? .null,
            claimLimit.map { .int64($0.milliseconds) } ?? .null, isRepeatable.map { .bool($0) } ?? .null,
        ]
        let serving = try await pool.pipeline([(SQL.subsystemLock, []), (SQL.subsystemPull, values)])[1]
        if let worker: String = try serving.first?.get(0) {
            throw PullRefusal(
                .wrongMode, "the Swift worker \(worker) serves \(subsystem); stop it first. No job is lost meanwhile")
        }
    }
}
