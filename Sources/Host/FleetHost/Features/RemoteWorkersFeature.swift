import FleetStore

/// A feature whose remote workers can serve a subsystem instead of Swift workers. `gaia subsystem` switches between them.
package protocol RemoteWorkersFeature: Feature {
    /// The subsystems that they serve.
    func subsystems(in store: FleetStore) async throws -> [String: RemoteDefaults]
    /// Lets them serve a subsystem, or changes its defaults. A nil keeps its value.
    func serve(_ subsystem: String, _ defaults: RemoteDefaults, in store: FleetStore) async throws
    /// The subsystems of the features that only they can serve.
    func builtInSubsystems(of features: Features) -> [String]
}

/// The defaults for the jobs of a subsystem that remote workers serve.
package struct RemoteDefaults: Sendable, Equatable {
    package let attemptsMax: Int?
    /// How long a claim lasts without progress.
    package let claimLimit: Duration?
    /// Whether a job can run again after it was interrupted.
    package let isRepeatable: Bool?

    package init(attemptsMax: Int? = nil, claimLimit: Duration? = nil, isRepeatable: Bool? = nil) {
        (self.attemptsMax, self.claimLimit, self.isRepeatable) = (attemptsMax, claimLimit, isRepeatable)
    }
}
