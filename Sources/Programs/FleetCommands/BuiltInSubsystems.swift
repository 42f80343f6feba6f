import FleetConfiguration
import FleetModel
import FleetObservability
import FleetStore
import GAIAFleetSubsystems
import MemoryFeature
import UsabilityFeature

/// The subsystems that are built into our programs.
package enum BuiltInSubsystems {
    private static var factories: [SubsystemFactory] {
        let features = [
            SubsystemFactory(name: "memory") {
                MemorySubsystem(try $0.settings.memoryStore(metrics: $0.metrics, pool: $0.pool))
            },
            SubsystemFactory(name: "usability") {
                UsabilitySubsystem(try $0.settings.settings(UsabilitySettings.self), metrics: $0.metrics, pool: $0.pool)
            },
        ]
        return (SubsystemFactory.builtIn + features).sorted { $0.name < $1.name }
    }

    /// The subsystem of the no-op job, which every worker can serve.
    private static let own = NoopParameters.type.subsystem

    /// All built-in subsystems. Each has its queues, even if no worker serves it.
    package static let subsystems = (factories.map(\.name) + [own, SessionTask.type.subsystem]).sorted()

    /// Runs `body` with the handlers that a worker with these settings serves.
    static func withHandlers<Value>(
        _ settings: FleetConfiguration, _ metrics: MetricsRegistry,
        _ body: ([JobDefinition], [any Subsystem]) async throws -> Value
    ) async throws -> Value {
        let named = settings.workerSubsystems
        return try await factories.served(settings, others: [own]).withSubsystems(settings, metrics: metrics) {
            try await body(named.isEmpty || named.contains(own) ? [NoopParameters.definition] : [], $0)
        }
    }

    /// Runs `body` with all built-in job types, for commands that only list them.
    ///
    /// - Parameter settings: some types take their limits from it; nil for the defaults.
    static func withDefinitions<Value>(
        _ settings: FleetConfiguration? = nil, _ body: ([JobDefinition]) async throws -> Value
    ) async throws -> Value {
        try await factories.withDefinitions(settings ?? FleetConfiguration()) {
            try await body([NoopParameters.definition] + $0 + [SessionTask.definition])
        }
    }
}
