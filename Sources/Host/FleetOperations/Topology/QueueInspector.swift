import AMQPClient
import FleetBroker
import FleetModel
import FleetStatus

/// Asks the management plugin for what AMQP does not tell about a queue that is moved.
struct QueueInspector {
    let address: ManagementAddress
    let amqp: AMQPConfiguration

    /// All but `type` are missing until the broker has collected its statistics, and are some seconds old.
    struct Facts: Sendable, Decodable {
        let type: String?
        /// Those that are ready, those that consumers hold, and those that are on their way to the dead-letter exchange.
        let messages: Int?
        let messagesDlx: Int?
        let messageBytes: Double?
        /// The work of the queue's process so far. It is measured together with `messages`.
        let reductions: Double?
        let effectivePolicyDefinition: JSONValue?
    }

    private struct Binding: Sendable, Decodable {
        let source, routingKey: String
        let arguments: JSONValue
    }

    private var host: String { amqp.virtualHost.percentEncoded }

    private func get<Content: Decodable & Sendable>(_ path: String) async throws -> Content {
        try await ManagementClient.with(address) { try await $0.get(path) }
    }

    func facts(of queue: String) async throws -> Facts { try await get("queues/\(host)/\(queue.percentEncoded)") }

    /// The definition of the policy that applies to a new queue. Nil if the broker does not report it.
    func policy(of queue: String, within patience: Duration) async throws -> JSONValue? {
        let end = ContinuousClock.now + min(patience, .seconds(15))
        while true {
            let definition = try await facts(of: queue).effectivePolicyDefinition
            guard definition == nil, .now < end else { return definition }
            try await Task.sleep(for: QueueMover.pause)
        }
    }

    /// Without the binding to the default exchange, and those of the move.
    func bindings(to queue: String) async throws -> [AMQPBinding] {
        try await bindings(at: "queues/\(host)/\(queue.percentEncoded)/bindings", for: queue)
    }

    /// The bindings that lead to an exchange, each with `queue` in its place.
    func bindings(toExchange exchange: String, for queue: String) async throws -> [AMQPBinding] {
        try await bindings(at: "exchanges/\(host)/\(exchange.percentEncoded)/bindings/destination", for: queue)
    }

    private func bindings(at path: String, for queue: String) async throws -> [AMQPBinding] {
        let found: [Binding] = try await get(path)
        let names = QueueMove(of: queue)
        return found.filter { !["", QueueMove.mark, names.gate, names.back].contains($0.source) }.map { found in
            var binding = AMQPBinding(queue: queue, exchange: found.source, routingKey: found.routingKey)
            binding.arguments = found.arguments.members?.mapValues(AMQPValue.init(json:)) ?? [:]
            return binding
        }
    }
}

/// Decides from the plugin's statistics that a queue has no messages, although each reading can be older than our last change.
///
/// The first new reading can have been measured before we began to watch. The second was measured after the first was collected.
struct UnsettledWatch {
    private var readings: [Double] = []

    mutating func showsNone(_ facts: QueueInspector.Facts) -> Bool {
        guard let reading = facts.reductions else { return false }
        if !readings.contains(reading) { readings.append(reading) }
        return readings.count > 2 && reading == readings.last && facts.messages == 0
    }
}

extension AMQPValue {
    fileprivate init(json: JSONValue) {
        self =
            switch json {
            case .null: .null
            case .bool(let truth): .bool(truth)
            case .number(let number): Int64(exactly: number).map(AMQPValue.int) ?? .double(number)
            case .string(let text): .string(text)
            case .array(let values): .array(values.map(AMQPValue.init(json:)))
            case .object(let members): .table(members.mapValues(AMQPValue.init(json:)))
            }
    }
}
