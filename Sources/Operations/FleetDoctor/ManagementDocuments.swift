import FleetModel
import FleetStatus

/// The answers of the management plugin, with only the fields that we need. Tables are a ``JSONValue``, because RabbitMQ writes an
/// empty one as an empty list.
enum ManagementDocument {
    struct Overview: Sendable, Decodable {
        let rabbitmqVersion: String
    }

    struct Node: Sendable, Decodable {
        let name: String
        var running, memAlarm, diskFreeAlarm: Bool?
        /// These contain text until the broker has measured a number.
        var memUsed, memLimit, diskFree, diskFreeLimit: JSONValue?
        /// Nodes that it has lost contact with.
        var partitions: [String]?
        /// Paths on the node's machine; missing files are marked with `(not found)`.
        var configFiles: [String]?

        var isRunning: Bool { running ?? true }
    }

    struct Exchange: Sendable, Decodable {
        let name: String
        let type: String
        let durable: Bool
        let arguments: JSONValue

        var alternate: String? { arguments["alternate-exchange"]?.string }
    }

    typealias Queue = QueueTraits

    struct Binding: Sendable, Decodable {
        let source: String
        let destination: String
        let destinationType: String
        let routingKey: String
    }

    struct Consumer: Sendable, Decodable {
        struct Queue: Sendable, Decodable { let name: String }
        let queue: Queue
        let channelDetails: JSONValue
    }

    struct User: Sendable, Decodable {
        let name: String
        /// A list, or the comma-separated text of older versions.
        let tags: JSONValue

        var tagNames: [String] {
            if let text = tags.string { return text.split(separator: ",").map { String($0) } }
            return (tags.array ?? []).compactMap(\.string).filter { !$0.isEmpty }
        }
    }

    struct Permission: Sendable, Decodable {
        let user, configure, write, read: String
    }

    struct FeatureFlag: Sendable, Decodable {
        let name, state, stability: String
    }
}
