import FleetModel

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

    struct Queue: Sendable, Decodable {
        let name: String
        let type: String?
        let arguments: JSONValue
        /// Nil until the broker has collected it, some seconds after it has created the queue.
        var effectivePolicyDefinition: JSONValue?
        /// The nodes that have a replica. Nil until the broker has collected them.
        var members: [String]?

        /// `quorum`, `classic` or `stream`.
        var kind: String { type ?? "classic" }

        /// The effective value of a property. An argument of the queue overrides a policy.
        ///
        /// - Parameter name: the name in policies, without `x-`.
        func value(_ name: String) -> JSONValue? { arguments["x-\(name)"] ?? effectivePolicyDefinition?[name] }

        /// The effective value of a limit: the lower of argument and policy.
        func least(_ name: String) -> Double? {
            [arguments["x-\(name)"], effectivePolicyDefinition?[name]].compactMap { $0?.double }.min()
        }
    }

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
