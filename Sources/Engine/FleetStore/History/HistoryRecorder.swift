import FleetModel
import Logging
import PostgresClient
import Synchronization

/// Adds up the successes and durations of the attempts that this process completes, and sends them to the ledger. The ledger counts
/// all other outcomes itself. If the process is killed, what it has not sent is lost.
package final class HistoryRecorder: Sendable {
    private struct Report {
        let number: Int64
        let end: ContinuousClock.Instant
        var types: [String: HistoryCounts]
    }

    private struct State {
        var types: [String: HistoryCounts] = [:]
        /// The oldest first. Only the first can have reached the ledger, so only the others can be merged.
        var unsent: [Report] = []
        var reports: Int64 = 0
    }

    private let store: FleetStore
    private let logger: Logger
    private let sender = Int64.random(in: 0...Int64.max)
    private let state = Mutex(State())

    static let interval: Duration = .seconds(5)
    /// Beyond this number, unsent reports are merged. So an outage makes times less exact, but loses no count.
    package static let unsentMax = 60

    package init(store: FleetStore, logger: Logger) { (self.store, self.logger) = (store, logger) }

    package var unsentCount: Int { state.withLock { $0.unsent.count } }

    /// Call it once the ledger has accepted the settlement.
    package func count(_ settlement: Settlement, of type: JobType, _ ownership: Ownership, ran: Duration) {
        func add(to counts: inout HistoryCounts) {
            if let wait = ownership.wait { counts.wait.add(wait) }
            switch settlement {
            case .succeed, .succeedWithoutOutput:
                counts.outcomes.succeeded += 1
                counts.run.add(ran)
            case .retry, .discard, .markIndeterminate: counts.run.add(ran)
            // These have stopped early, so they do not tell how long the work takes.
            case .cancel, .snooze, .suspend, .handBack, .awaitLimit: break
            }
        }
        state.withLock { add(to: &$0.types[type.name, default: HistoryCounts()]) }
    }

    /// Sends until the task is cancelled. It has its own task, so that it cannot delay the renewal of a lease.
    package func run() async {
        // Cancellation ends the sleep and then the loop.
        while (try? await Task.sleep(for: Self.interval)) != nil {
            do { try await send() } catch {
                // The pool logs outages.
                let isRefused = (error as? PostgresError)?.sqlState != nil
                logger.log(level: isRefused ? .warning : .debug, "the history is sent later: \(error)")
            }
        }
    }

    /// Tries for two seconds to send the rest, also if the task is cancelled.
    package func finish() async {
        do { try await runDespiteCancellation(within: .seconds(2)) { try await self.send() } } catch {
            logger.warning("the history misses the latest successes: \(error)")
        }
    }

    /// Sends all that was counted. After an error, the next call sends the same reports again, and the ledger adds each once.
    package func send() async throws {
        state.withLock { Self.endReport(&$0) }
        while let report = state.withLock({ $0.unsent.first }) {
            let age = ContinuousClock.now - report.end
            try await store.addHistory(report.types.map { ($0, age, $1) }, sender: sender, report: report.number)
            state.withLock { $0.unsent.removeAll { $0.number == report.number } }
        }
    }

    private static func endReport(_ state: inout State) {
        if state.types.isEmpty { return }
        state.reports += 1
        state.unsent.append(Report(number: state.reports, end: .now, types: exchange(&state.types, with: [:])))
        guard state.unsent.count > unsentMax else { return }
        let ends = state.unsent.map(\.end)
        func span(_ index: Int) -> Duration { ends[index - 1].duration(to: ends[index + 1]) }
        let shortest = (1..<unsentMax).min { span($0) < span($1) } ?? 1
        for (type, counts) in state.unsent.remove(at: shortest).types {
            state.unsent[shortest].types[type, default: HistoryCounts()].add(counts)
        }
    }
}
