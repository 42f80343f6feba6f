import AMQPClient
import FleetBroker
import FleetBrokerHealth
import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Finds the jobs in the ledger that have no message, for whatever reason, and schedules them.
///
/// A queue cannot be searched, but a marker overtakes no message in it:
///
/// ```
///  1 scan the ledger    jobs wait for a message from a queue
///  2 mark the queue     publish a marker behind them, or find the queue empty
///  3 a worker gets it   so each earlier message was delivered, or is lost
///  4 workers report     the messages that they hold and have not claimed yet
///  5 scan again         a job that was not claimed or reported since the marker was published has no message
/// ```
///
/// So a backlog that is merely slow is not doubled. The state is in `gaia.queue` and in `gaia.job.message_seen_at`. The leader does
/// this over and over. It hurries after a hint that messages may be lost: a new term, which each failover and restore begins, or a new
/// connection to the broker.
actor QueueComparison {
    private let context: DutyContext
    private let link: LinkStatus
    private nonisolated var store: FleetStore { context.store }

    /// The term and the connection of the last round.
    private var term: Int64?
    private var connectedSince: ContinuousClock.Instant?
    /// The next page of the present pass; nil between two passes.
    private var page: Int64?
    private var passFindings: [String: QueueFindings] = [:]
    private var nextPassAt = ContinuousClock.now
    /// How many more passes hurry. One finds the jobs that wait, and the next those that are lost.
    private var hurried = 0

    /// The pause between two passes, and how long a job waits before it needs a marker.
    static let passInterval: Duration = .seconds(5)
    /// How often it checks between two passes whether a marker has arrived.
    static let markerPoll: Duration = .milliseconds(500)
    /// The pause after a step, as a multiple of the time that it took. So a pass uses a fifth of one connection's time.
    static let idleFactor = 4
    /// Pages per statement: 8 MB, or about 17,000 jobs of average size.
    static let pagesPerStep: Int64 = 1_024
    /// While a marker is in a queue, the next one follows after this time, because the first may be lost too.
    static let markerInterval: Duration = .seconds(20)

    init(_ context: DutyContext, link: LinkStatus) { (self.context, self.link) = (context, link) }

    func round(term: Int64) async throws -> Duration {
        guard let connectedSince = link.connectedSince else { return Self.markerPoll }
        if (term, connectedSince) != (self.term, self.connectedSince) {
            try await store.doubtWorkers(of: nil, for: .zero)
            // A pass goes on where it is, so that it ends even if hints keep coming.
            (self.term, self.connectedSince, hurried, nextPassAt) = (term, connectedSince, 3, .now)
        }
        let confirmed = try await store.confirmMarkers()
        if confirmed > 0, hurried > 0 { nextPassAt = .now }
        guard let page = self.page ?? (nextPassAt <= .now ? 0 : nil) else { return Self.markerPoll }

        let began = ContinuousClock.now
        var findings: [String: QueueFindings] = [:]
        // After an error the pass goes on behind these pages, so that they cannot block the rest of the table.
        let next = page + Self.pagesPerStep
        self.page = next
        let pages = try await store.compare(pages: page..<next, wait: Self.passInterval, into: &findings)
        if next >= pages { self.page = nil }
        for (queue, found) in findings {
            context.record.count(.republished, found.lost)
            passFindings[queue, default: QueueFindings()].lost += found.lost
            passFindings[queue, default: QueueFindings()].unchecked += found.unchecked
            if found.lost > 0 { hurried = max(hurried, 1) }
        }
        if self.page != nil { return (.now - began) * (hurried > 0 ? 1 : Self.idleFactor) }
        (hurried, nextPassAt) = (max(hurried - 1, 0), .now + Self.passInterval)
        try await endPass(exchange(&passFindings, with: [:]), term: term)
        return Self.markerPoll
    }

    private func endPass(_ findings: [String: QueueFindings], term: Int64) async throws {
        for (subsystem, found) in findings where found.lost > 0 {
            let queue = FleetBroker.jobsQueue(subsystem)
            context.logger.warning("publishing again \(counted(found.lost, "job")) that had no message in \(queue)")
        }
        for (subsystem, reason) in try await mark(findings) {
            context.logger.warning("\(FleetBroker.jobsQueue(subsystem)) cannot be compared with the ledger: \(reason)")
        }
        let results = try await store.resendResults(term: term)
        if results > 0 {
            context.logger.notice(
                "publishing again \(counted(results, "result")) of dead workers, whose messages may be lost")
        }
    }

    /// Marks the queues that have unchecked jobs. A problem with one queue does not affect the others.
    ///
    /// - Returns: the problems, by subsystem.
    private nonisolated func mark(_ findings: [String: QueueFindings]) async throws -> [String: String] {
        let subsystems = findings.filter { $1.unchecked > 0 }.keys
        if subsystems.isEmpty { return [:] }
        return try await AMQPSession.withConnection(context.configuration.amqp) { session in
            var problems: [String: String] = [:]
            for subsystem in subsystems {
                do { problems[subsystem] = try await mark(subsystem, session) } catch let error as AMQPError {
                    problems[subsystem] = "\(error)"
                }
            }
            return problems
        }
    }

    /// - Returns: what went wrong. A queue that is missing or has no consumer is left for later, and has an alarm of its own.
    private nonisolated func mark(_ subsystem: String, _ session: AMQPSession) async throws -> String? {
        guard let (marker, isDue) = try await store.marker(for: subsystem, patience: Self.markerInterval) else {
            return "the database's clock was set back"
        }
        let queue = FleetBroker.jobsQueue(subsystem)
        let look = try await session.look(at: queue)
        if look == .missing { return nil }
        if let status = look.status {
            if status.messages == 0, status.consumers > 0 {
                try await store.passed(marker)
                return nil
            }
            // Without a consumer, no marker would arrive.
            if status.messages > 0, status.consumers == 0 { return nil }
        }
        guard isDue else { return nil }
        try await store.published(marker)
        let outcomes = await context.publisher.publish([marker.message])
        guard outcomes == [.confirmed] else { return "the broker did not accept a marker: \(outcomes[0])" }
        // RabbitMQ also reports no messages and no consumers if the queue does not answer in time. If it counts the marker and
        // nothing else, it was empty.
        if look.status?.messages == 0, try await session.queueStatus(queue)?.messages == 1 {
            try await store.passed(marker)
        }
        return nil
    }
}
