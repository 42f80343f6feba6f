import AMQPClient
import FleetModel
import Logging

/// The broker cannot be used. The text says what to do.
package struct BrokerNotReady: Error, Sendable, CustomStringConvertible {
    package let description: String
}

extension FleetBroker {
    /// Declares a topology. If the user has no permission to declare, checks that the topology exists. Logs parts that are
    /// missing or have different properties.
    ///
    /// - Returns: false if parts are missing.
    @discardableResult
    package static func provide(
        _ topology: AMQPTopology, _ configuration: AMQPConfiguration, logger: Logger
    ) async throws -> Bool {
        let flaws = try await AMQPSession.withConnection(configuration) { try await $0.provide(topology) }
        for flaw in flaws { logger.notice("a problem with the broker's topology, see 'gaia doctor': \(flaw)") }
        return !flaws.contains { $0.kind == .topologyMissing }
    }

    /// Waits until the broker answers and the topology exists. Declares the topology if the user has permission.
    ///
    /// - Parameter limit: how long to wait. Errors that a retry cannot fix, such as refused credentials, are thrown at once.
    package static func awaitReady(
        _ configuration: AMQPConfiguration, _ topology: AMQPTopology, limit: Duration, logger: Logger
    ) async throws {
        do {
            try await RetryLoop(initial: .milliseconds(200), limit: limit)(
                isHopeless: { ($0 as? AMQPError)?.isPermanent ?? true },
                onFailure: { error, count, _ in
                    if count == 1 || count % 10 == 0 {
                        logger.warning("waiting for the broker, at most \(limit): \(error)")
                    }
                },
                { _ = try await provide(topology, configuration, logger: logger) })
        } catch let error as AMQPError where error.kind == .topologyMissing {
            throw BrokerNotReady(
                description: "the broker is not set up: \(error) Run 'gaia topology apply' as a user with configure "
                    + "permission, or import the definitions")
        } catch let error as AMQPError {
            throw BrokerNotReady(
                description:
                    "the broker cannot be used: \(error); check that it is running, and check amqp.url (GAIA_AMQP_URL)")
        }
    }
}
