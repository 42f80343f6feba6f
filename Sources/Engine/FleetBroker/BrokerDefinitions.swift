import AMQPClient
import FleetModel

/// The fleet's topology, limits and users as definitions that RabbitMQ can import (`rabbitmqctl import_definitions`).
///
/// There are two documents. You can import ``topology`` at any time. Import ``users`` only once: the users in it have no
/// passwords, so importing them again would remove the existing passwords.
package struct BrokerDefinitions: Sendable {
    package var virtualHost: String
    /// The prefix of the user names. It allows several fleets to share a broker.
    package var userPrefix: String
    package var subsystems: [String]
    /// What the features add to the topology. `gaia web` can read their queues.
    package var additions: AMQPTopology

    package init(
        virtualHost: String = "gaia", userPrefix: String = "gaia", subsystems: [String], additions: AMQPTopology
    ) {
        self.virtualHost = virtualHost
        self.userPrefix = userPrefix
        self.subsystems = subsystems
        self.additions = additions
    }

    /// A broker user with only the permissions that it needs.
    package enum Role: String, Sendable, CaseIterable {
        case worker, dispatcher, web, producer, monitor, `operator`, admin

        /// The exchanges and queues that the role can declare and delete.
        package var configure: String {
            switch self {
            case .worker, .dispatcher, .monitor, .operator: Self.nothing
            // It adds and removes subsystems for operators.
            case .web: "^gaia[.](jobs|wait)[.].+$"
            case .producer: Self.replyQueues
            case .admin: Self.everything
            }
        }

        /// The exchanges that the role can publish to. Results reach a `reply_to` queue through `amq.default`.
        package var write: String {
            switch self {
            // A worker publishes the message of a long job again if the database may have lost the job.
            case .worker, .dispatcher: "^(amq[.]default|gaia[.](jobs|results|events|dead))$"
            // To bind the queue of a new subsystem, it must write to the queue and read from the exchange.
            case .web: "^(amq[.]default|gaia[.](jobs|jobs[.].+|results|events|dead))$"
            case .producer: "^gaia[.](jobs|enqueue)$"
            // Operators republish dead-lettered messages, and replace those from which they erase a person.
            case .operator: "^gaia[.](jobs|enqueue|dead)$"
            case .monitor: Self.nothing
            case .admin: Self.everything
            }
        }

        /// The queues that the role can consume from.
        ///
        /// - Parameter added: the queues of features. Their names must begin with `gaia.`.
        package func read(added: [String]) -> String {
            let others = added.map { $0.trimmingPrefix("gaia.").replacing(".", with: "[.]") + "|" }.joined()
            return switch self {
            case .worker: "^gaia[.]jobs[.].+$"
            // For a bulk cancel, it reads the job queues that have no worker.
            case .dispatcher: "^gaia[.](jobs[.].+|enqueue|ordered|unroutable)$"
            // It erases people from dead letters.
            case .web: "^gaia[.](\(others)dead|unroutable|long-jobs|jobs|(jobs|wait)[.].+)$"
            case .producer: Self.replyQueues
            case .monitor: Self.nothing
            case .operator: "^gaia[.](dead|unroutable|long-jobs)$"
            case .admin: Self.everything
            }
        }

        /// The role's tags, which give access to the management plugin. Those who can run the doctor need it.
        package var tags: [String] { [.worker, .producer].contains(self) ? [] : ["monitoring"] }

        private static let nothing = "^$"
        private static let everything = "^gaia[.].+$"
        /// Queues named by the broker, and the reply queues of `gaia enqueue`.
        private static let replyQueues = "^(amq[.]gen-|gaia[.]reply[.]).+$"
    }

    package func user(_ role: Role) -> String { "\(userPrefix)-\(role.rawValue)" }

    package func read(_ role: Role) -> String { role.read(added: additions.queues.map(\.name)) }

    /// Virtual host, policies, exchanges, queues and bindings.
    package var topology: String {
        let topology = FleetBroker.topology(subsystems: subsystems).adding(additions)
        let host = JSONValue.string(virtualHost)
        let policies = Self.limits.map { limit -> Entry in
            [
                "vhost": host, "name": .string(limit.name), "pattern": .string(limit.pattern),
                "apply-to": .string("queues"), "priority": .number(0), "definition": .object(limit.definition),
            ]
        }
        let exchanges = topology.exchanges.map { exchange -> Entry in
            [
                "vhost": host, "name": .string(exchange.name), "type": .string(exchange.kind), "durable": .bool(true),
                "auto_delete": .bool(false), "internal": .bool(false), "arguments": JSONValue(exchange.arguments),
            ]
        }
        let queues = topology.queues.map { queue -> Entry in
            [
                "vhost": host, "name": .string(queue.name), "durable": .bool(queue.durable),
                "auto_delete": .bool(queue.autoDelete), "arguments": JSONValue(queue.arguments),
            ]
        }
        let bindings = topology.bindings.map { binding -> Entry in
            [
                "vhost": host, "source": .string(binding.exchange), "destination": .string(binding.queue),
                "destination_type": .string("queue"), "routing_key": .string(binding.routingKey),
                "arguments": .object([:]),
            ]
        }
        let hosts: [Entry] = [["name": host]]
        return Self.document([
            "vhosts": hosts, "policies": policies, "exchanges": exchanges, "queues": queues, "bindings": bindings,
        ])
    }

    /// The users and their permissions. The users cannot log in until you set their passwords.
    package var users: String {
        let accounts = Role.allCases.map { role -> Entry in
            ["name": .string(user(role)), "tags": .array(role.tags.map { .string($0) })]
        }
        let permissions = Role.allCases.map { role -> Entry in
            [
                "user": .string(user(role)), "vhost": .string(virtualHost), "configure": .string(role.configure),
                "write": .string(role.write), "read": .string(read(role)),
            ]
        }
        return Self.document(["users": accounts, "permissions": permissions])
    }

    // MARK: Limits

    private struct Limit {
        let name: String
        let pattern: String
        let definition: [String: JSONValue]
    }

    /// Queue limits. They are policies and not queue arguments, so that operators can change them on a running broker. A full
    /// queue rejects new messages and drops none.
    private static let limits: [Limit] = [
        // Without this limit, a backlog could grow until the broker's disk alarm blocks all publishers, including workers.
        Limit(
            name: "gaia-intake", pattern: "^gaia[.](jobs[.].+|enqueue|ordered)$",
            definition: ["max-length-bytes": .number(Double(8 << 30)), "overflow": .string("reject-publish")]),
        Limit(
            name: "gaia-dead-letters", pattern: "^gaia[.](dead|unroutable)$",
            definition: [
                "max-length": .number(1_000_000), "max-length-bytes": .number(Double(4 << 30)),
                "overflow": .string("reject-publish"),
            ]),
    ]

    private typealias Entry = [String: JSONValue]

    /// Writes each entry on its own line, so that diffs are easy to read.
    private static func document(_ sections: KeyValuePairs<String, [Entry]>) -> String {
        let texts = sections.map { section in
            let lines = section.value.map { "    \(JSONValue.object($0).text())" }.joined(separator: ",\n")
            return "  \"\(section.key)\": [\n\(lines)\n  ]"
        }
        return "{\n\(texts.joined(separator: ",\n"))\n}"
    }
}

extension JSONValue {
    /// - Precondition: the values are strings, integers or booleans, as in the fleet's topology.
    fileprivate init(_ arguments: [String: AMQPValue]) {
        self = .object(
            arguments.mapValues { value -> JSONValue in
                switch value {
                case .string(let text): .string(text)
                case .int(let number): .number(Double(number))
                case .bool(let truth): .bool(truth)
                default: preconditionFailure("definitions do not support the argument \(value)")
                }
            })
    }
}
