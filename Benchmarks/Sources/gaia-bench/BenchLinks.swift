import AMQPClient
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel

/// Runs `body` with a producer and with a consumer of the results of some subsystems. The result queue exists when `body`
/// starts. A connection that cannot be restored ends `body`.
func withBenchLinks<Value: Sendable>(
    _ configuration: FleetConfiguration, subsystems: [String] = [NoopParameters.type.subsystem],
    _ body: @escaping @Sendable (AMQPConsumer, JobProducer) async throws -> Value
) async throws -> Value {
    let amqp = try configuration.amqp("gaia bench")
    let results = ReplyQueue(
        amqp, bindings: subsystems.map { (FleetBroker.resultsExchange, "\($0).#") }, prefetch: 2_000,
        logger: configuration.logger
    ).consumer
    let producer = JobProducer(amqp, logger: configuration.logger)
    return try await withThrowingTaskGroup(of: Value?.self) { group in
        group.addTask {
            try await results.run()
            return nil
        }
        group.addTask {
            try await producer.run()
            return nil
        }
        group.addTask {
            while results.currentGeneration == 0 { try await Task.sleep(for: .milliseconds(5)) }
            let value = try await body(results, producer)
            await results.close()
            await producer.close()
            return value
        }
        var value: Value?
        for try await part in group { value = part ?? value }
        guard let value else { throw CancellationError() }
        return value
    }
}

/// After this time without a result, the benchmark fails. Most likely a process has ended.
let benchStall: Duration = .seconds(60)

/// Closes the consumer when `activity` was not signalled for ``benchStall``, so that its reader does not wait forever.
func endStalled(_ results: AMQPConsumer, _ activity: AsyncSignal) async {
    while await activity.wait(atMost: benchStall) {}
    await results.close()
}

/// The id of a result: `SUBSYSTEM/KEY/OUTCOME`. Keys of benchmarks contain no slash.
struct ResultID {
    let key: String
    let outcome: Substring

    /// Returns nil if the delivery is not a result.
    init?(_ delivery: AMQPDelivery) {
        let parts = delivery.properties.messageID?.split(separator: "/") ?? []
        guard parts.count == 3 else { return nil }
        key = String(parts[1])
        outcome = parts[2].prefix { $0 != "-" }
    }

    var hasSucceeded: Bool { outcome == "succeeded" }
}
