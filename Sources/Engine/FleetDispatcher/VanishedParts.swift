import AMQPClient
import FleetModel
import FleetStore
import Logging

extension FleetStore {
    /// Tells the ledger if a connection has declared exchanges or queues again. It returns at once.
    func noteVanishedParts(in event: AMQPLinkEvent, logger: Logger) {
        guard case .declaredAgain(let parts) = event else { return }
        Task {
            do { try await RetryLoop(limit: .seconds(60))({ try await note(vanished: parts) }) } catch {
                logger.warning("no alarm will show that \(parts.joined(separator: ", ")) had vanished: \(error)")
            }
        }
    }
}
