import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging

extension FleetStore {
    /// Tells the ledger if a connection has declared exchanges or queues again. It returns at once.
    package func noteVanishedParts(in event: AMQPLinkEvent, logger: Logger) {
        guard case .declaredAgain(let resources) = event else { return }
        let parts = resources.map { BrokerPart($0) }
        Task {
            do { try await RetryLoop(limit: .seconds(60))({ try await note(vanished: parts) }) } catch {
                let names = parts.map(\.description).joined(separator: ", ")
                logger.warning("no alarm will show that \(names) had vanished: \(error)")
            }
        }
    }
}
