import APISubsystem
import CoreMetrics
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import PostgresClient

/// What applications remember about their users.
package struct MemoryFeature: Feature {
    package let name = "memory"
    package let schema: Schema? = .memory
    package let settings: [any SettingGroup.Type] = [MemorySettings.self]
    package let subsystems = [
        SubsystemFactory(name: "memory") {
            MemorySubsystem(try $0.settings.memoryStore(metrics: $0.metrics, pool: $0.pool))
        }
    ]

    package init() {}
}

extension FleetConfiguration {
    package func memoryStore(
        metrics: any MetricsFactory, isCommand: Bool = false, pool: @escaping @Sendable () -> PostgresPool
    )
        throws -> MemoryStore
    {
        var memory = try settings(MemorySettings.self)
        memory.embedding.key = try secret("memory", memory.embedding.key, memory.embedding.keyFile, named: "key")
        memory.next.key = try secret("memory", memory.next.key, memory.next.keyFile, named: "next_key")
        do {
            return try MemoryStore(
                memory, api: settings(APISettings.self), metrics: metrics, logger: logger, isCommand: isCommand,
                pool: pool)
        } catch let error as InvalidSetting {
            throw ConfigurationError(error.description)
        }
    }
}
