import AMQPClient
import FleetModel

/// What the broker tells besides the sizes of its queues. It is cheap to read, so you can poll it.
package struct BrokerStats: Sendable {
    /// All queues of the virtual host. Only the management plugin has them.
    package var queues: [QueueTraits] = []
    package var wiring: BrokerWiring?
    var alarms: [ResourceAlarm] = []
    /// Why the management plugin did not answer.
    package var managementFault: String?

    /// - Parameter management: nil if no management plugin is configured.
    package static func read(_ amqp: AMQPConfiguration, _ management: ManagementAddress?) async -> BrokerStats {
        guard let management else {
            // `try?`: the poll of the queues reports that the broker does not answer.
            let alarm: String? = try? await AMQPSession.withConnection(amqp) { try await $0.alarm() }
            return BrokerStats(alarms: BrokerSnapshot(queues: [], alarm: alarm).alarms)
        }
        do {
            return try await ManagementClient.with(management) { client in
                let queues = try await client.queues(of: amqp)
                let nodes: [Node] = try await client.get("nodes?columns=name,mem_alarm,disk_free_alarm")
                return BrokerStats(
                    queues: queues, wiring: try await client.wiring(of: amqp),
                    alarms: nodes.flatMap {
                        ResourceAlarm.all(of: $0.name, memory: $0.memAlarm, disk: $0.diskFreeAlarm)
                    })
            }
        } catch {
            return BrokerStats(managementFault: oneLine(error))
        }
    }

    private struct Node: Sendable, Decodable {
        let name: String
        let memAlarm, diskFreeAlarm: Bool?
    }
}
