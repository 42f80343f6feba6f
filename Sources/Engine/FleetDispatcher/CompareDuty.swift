import FleetBroker
import FleetBrokerHealth
import FleetModel
import FleetStore
import Logging
import Synchronization

/// Compares the ledger with the broker, over and over: see ``QueueComparison``. It hurries after a hint that messages may be lost:
/// a new term, which each failover and restore begins, or a new connection to the broker.
final class CompareDuty: Duty {
    private struct State {
        /// The term and the connection of the last round.
        var term: Int64?
        var connectedSince: ContinuousClock.Instant?
        /// The next page of the present pass; nil between two passes.
        var page: Int64?
        var findings: [String: QueueFindings] = [:]
        var nextPassAt = ContinuousClock.now
        /// How many more passes hurry. One finds the jobs that wait, and the next those that are lost.
        var hurried = 0
    }

    private let comparison: QueueComparison
    private let link: LinkStatus
    private let record: LeadershipRecord
    private let logger: Logger
    private let state = Mutex(State())
    let wakeUp = AsyncSignal()

    /// The pause between two passes, and how long a job waits before it needs a marker.
    static let passInterval: Duration = .seconds(5)
    /// How often it checks between two passes whether a marker has arrived.
    static let markerPoll: Duration = .milliseconds(500)
    /// The pause after a step, as a multiple of the time that it took. So a pass uses a fifth of one connection's time.
    static let idleFactor = 4

    init(_ comparison: QueueComparison, link: LinkStatus, record: LeadershipRecord, logger: Logger) {
        (self.comparison, self.link, self.record, self.logger) = (comparison, link, record, logger)
    }

    var name: String { "compare" }

    func round(term: Int64) async throws -> Duration {
        var state = self.state.withLock { $0 }
        defer { self.state.withLock { $0 = state } }
        guard let connectedSince = link.connectedSince else { return Self.markerPoll }
        if (term, connectedSince) != (state.term, state.connectedSince) {
            try await comparison.store.doubtWorkers(of: nil, for: .zero)
            // A pass goes on where it is, so that it ends even if hints keep coming.
            (state.term, state.connectedSince, state.hurried, state.nextPassAt) = (term, connectedSince, 3, .now)
        }
        let confirmed = try await comparison.store.confirmMarkers()
        if confirmed > 0, state.hurried > 0 { state.nextPassAt = .now }
        guard let page = state.page ?? (state.nextPassAt <= .now ? 0 : nil) else { return Self.markerPoll }

        let began = ContinuousClock.now
        var findings: [String: QueueFindings] = [:]
        // After an error the pass goes on behind these pages, so that they cannot block the rest of the table.
        state.page = page + QueueComparison.pagesPerStep
        state.page = try await comparison.scan(from: page, wait: Self.passInterval, into: &findings)?.next
        for (queue, found) in findings {
            record.count(.republished, found.lost)
            state.findings[queue, default: QueueFindings()].lost += found.lost
            state.findings[queue, default: QueueFindings()].unchecked += found.unchecked
            if found.lost > 0 { state.hurried = max(state.hurried, 1) }
        }
        if state.page != nil { return (.now - began) * (state.hurried > 0 ? 1 : Self.idleFactor) }
        (state.hurried, state.nextPassAt) = (max(state.hurried - 1, 0), .now + Self.passInterval)
        try await endPass(exchange(&state.findings, with: [:]), term: term)
        return Self.markerPoll
    }

    private func endPass(_ findings: [String: QueueFindings], term: Int64) async throws {
        for (subsystem, found) in findings where found.lost > 0 {
            let queue = FleetBroker.jobsQueue(subsystem)
            logger.warning("publishing again \(counted(found.lost, "job")) that had no message in \(queue)")
        }
        for case (let subsystem, .failed(let reason)) in try await comparison.mark(
            findings, patience: QueueComparison.markerInterval)
        {
            logger.warning("\(FleetBroker.jobsQueue(subsystem)) cannot be compared with the ledger: \(reason)")
        }
        let results = try await comparison.store.resendResults(term: term)
        if results > 0 {
            logger.notice("publishing again \(counted(results, "result")) of dead workers, whose messages may be lost")
        }
    }
}
