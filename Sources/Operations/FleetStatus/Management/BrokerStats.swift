import AMQPClient
import FleetModel

/// What the broker tells besides the sizes of its queues. It is cheap to read, so you can poll it.
struct BrokerStats: Sendable {
    /// The number of unacknowledged messages, by queue. Only the management plugin has it.
    var unacknowledged: [String: Int] = [:]
    var alarms: [ResourceAlarm] = []
    /// Why the management plugin did not answer.
    var managementFault: String?

    /// - Parameter management: nil if no management plugin is configured.
    static func read(_ amqp: AMQPConfiguration, _ management: ManagementAddress?) async -> BrokerStats {
        guard let management else {
            // `try?`: the poll of the queues reports that the broker does not answer.
            let alarm: String? = try? await AMQPSession.withConnection(amqp) { try await $0.alarm() }
            return BrokerStats(alarms: BrokerSnapshot(queues: [], alarm: alarm).alarms)
        }
        do {
            return try await ManagementClient.with(management) { client in
                let host = amqp.virtualHost.percentEncoded
                let queues: [Queue] = try await client.get("queues/\(host)?columns=name,messages_unacknowledged")
                let nodes: [Node] = try await client.get("nodes?columns=name,mem_alarm,disk_free_alarm")
                return BrokerStats(
                    unacknowledged: queues.reduce(into: [:]) { $0[$1.name] = $1.messagesUnacknowledged },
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

    private struct Queue: Sendable, Decodable {
        let name: String
        let messagesUnacknowledged: Int?
    }
}
