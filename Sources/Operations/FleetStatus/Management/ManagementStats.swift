import Foundation

/// Statistics that only RabbitMQ's management plugin has. They are cheap to read, so you can poll them.
package struct ManagementStats: Sendable {
    /// The number of unacknowledged messages, by queue.
    package let unacknowledged: [String: Int]
    package let alarms: [ResourceAlarm]

    /// Reads the statistics.
    package struct Client: Sendable {
        private let address: ManagementAddress
        private let host: String

        package init(_ address: ManagementAddress, virtualHost: String) {
            self.address = address
            host = ManagementClient.escaped(virtualHost)
        }

        /// - Throws: if the plugin does not answer or refuses the user.
        package func ask() async throws -> ManagementStats {
            try await ManagementClient.with(address) { client in
                let queues: [Queue] = try await client.get("queues/\(host)?columns=name,messages_unacknowledged")
                    .content
                let nodes: [Node] = try await client.get(
                    "nodes?columns=name,mem_alarm,disk_free_alarm"
                ).content
                return ManagementStats(
                    unacknowledged: Dictionary(
                        queues.compactMap { queue in queue.messagesUnacknowledged.map { (queue.name, $0) } },
                        uniquingKeysWith: { $1 }),
                    alarms: nodes.flatMap {
                        ResourceAlarm.all(of: $0.name, memory: $0.memAlarm, disk: $0.diskFreeAlarm)
                    }
                )
            }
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
