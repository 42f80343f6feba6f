import AMQPClient
import FleetBroker

/// Reads the state of the broker over AMQP, without needing any permission.
struct SessionProbe: Sendable {
    let configuration: AMQPConfiguration

    /// Finds out which exchanges and queues of a topology exist, and counts the messages and consumers of the queues.
    func read(for topology: AMQPTopology) async throws -> BrokerState {
        var state = BrokerState(endpoints: configuration.endpoints, virtualHost: configuration.virtualHost)
        try await AMQPSession.withConnection(configuration) { session in
            for exchange in topology.exchanges where try await session.hasExchange(exchange.name) {
                state.exchanges[exchange.name] = BrokerState.Exchange()
            }
            if try await session.hasExchange(QueueMove.mark) {
                for gate in topology.queues.map({ QueueMove(of: $0.name).gate }) {
                    if try await session.hasExchange(gate) { state.exchanges[gate] = BrokerState.Exchange() }
                }
            }
            for queue in topology.queues {
                guard let status = try await session.queueStatus(queue.name) else { continue }
                state.queues[queue.name] = BrokerState.Queue(messages: status.messages, consumers: status.consumers)
            }
            state.alarm = try await session.alarm()
        }
        return state
    }
}
