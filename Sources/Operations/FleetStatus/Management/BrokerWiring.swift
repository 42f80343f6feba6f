import AMQPClient
import FleetBroker
import FleetModel

/// What is connected to the fleet's exchanges and queues, according to the management plugin.
package struct BrokerWiring: Sendable {
    /// A consumer that is no process of the fleet.
    struct Stranger: Sendable {
        let queue, user, host: String
    }

    var exchanges: Set<String> = []
    /// The queues that are bound to `gaia.events`.
    var eventSubscribers: Set<String> = []
    var strangers: [Stranger] = []
}

extension ManagementClient {
    func wiring(of amqp: AMQPConfiguration) async throws -> BrokerWiring {
        let host = amqp.virtualHost.percentEncoded
        var wiring = BrokerWiring()
        let exchanges: [JSONValue] = try await get("exchanges/\(host)?columns=name")
        wiring.exchanges = Set(exchanges.compactMap { $0["name"]?.string })
        if wiring.exchanges.contains(FleetBroker.eventsExchange) {
            let bindings: [JSONValue] = try await get("exchanges/\(host)/\(FleetBroker.eventsExchange)/bindings/source")
            wiring.eventSubscribers = Set(bindings.compactMap { $0["destination"]?.string })
        }
        // A broker whose statistics are switched off does not list consumers. The other facts are still useful.
        let consumers: [JSONValue] = (try? await get("consumers/\(host)")) ?? []
        wiring.strangers = consumers.compactMap { consumer in
            guard consumer["arguments"]?[FleetBroker.ownConsumerArgument] == nil,
                let queue = consumer["queue"]?["name"]?.string, let channel = consumer["channel_details"],
                let user = channel["user"]?.string
            else { return nil }
            return BrokerWiring.Stranger(queue: queue, user: user, host: channel["peer_host"]?.string ?? "?")
        }
        return wiring
    }
}
