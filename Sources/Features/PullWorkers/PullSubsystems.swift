import FleetHost
import FleetStore

extension PullWorkersFeature: RemoteWorkersFeature {
    package func subsystems(in store: FleetStore) async throws -> [String: RemoteDefaults] {
        try await store.pullSubsystems().reduce(into: [:]) {
            $0[$1.name] = RemoteDefaults(
                attemptsMax: $1.attemptsMax, claimLimit: $1.claimLimit, isRepeatable: $1.isRepeatable)
        }
    }

    package func serve(_ subsystem: String, _ defaults: RemoteDefaults, in store: FleetStore) async throws {
        try await store.serveByPull(
            subsystem, attemptsMax: defaults.attemptsMax, claimLimit: defaults.claimLimit,
            isRepeatable: defaults.isRepeatable)
    }

    package func builtInSubsystems(of features: Features) -> [String] { features.pullTypes.map(\.subsystem) }
}
