import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import Logging
import Synchronization

/// Stages the due rows of `gaia.scheduled_job`: delayed jobs, retries, and jobs whose repeats were parked. Jobs that wait in the
/// backlog go straight there, also while the broker is down. The others are published, and their rows are deleted only after the
/// broker has confirmed the messages.
extension DutyContext {
    /// The most rows per round: enough to keep the broker busy, but few enough for memory if payloads have a megabyte.
    private static let batchMax = 500
    /// The pause after a round that found jobs for the backlog, and admitted none.
    private static let idlePause: Duration = .milliseconds(20)

    func stageJobs(term: Int64, refusing: RefusingQueues) async throws -> Duration {
        // Jobs that wait for the broker would fill every batch.
        let isBacklogOnly = !publisher.isOpen
        let bytesMax = configuration.payloadBytesMax
        let (found, unreadable) = try await store.readDueJobs(
            atMost: Self.batchMax, payloadBytesMax: bytesMax, isBacklogOnly: isBacklogOnly)
        if found.contains(where: \.hasFlaw) {
            // Another process may have just raised the limit.
            try await store.refresh(configuration.shared)
            if configuration.payloadBytesMax != bytesMax { return .zero }
        }
        for row in unreadable {
            logger.error(
                "stage: \(row.identity) cannot be published and was removed from gaia.scheduled_job: \(row.reason)")
        }
        try await store.discardUnreadable(unreadable, term: term)
        if found.isEmpty {
            return unreadable.isEmpty ? try await untilNext(isBacklogOnly, afterSkipping: true) : .zero
        }
        // Publish exactly the payload with which the ledger will compare the claim.
        let normalised = try await normalise(found, term: term)
        let admitted = try await stageInBacklog(normalised.filter(\.isForBacklog), term: term)
        let due = normalised.filter { !$0.isForBacklog }
        let hasMore = found.count == Self.batchMax || normalised.count < found.count
        if due.isEmpty {
            // Nothing was admitted if the term is over, or if the jobs are locked or cannot start.
            if admitted == 0, !normalised.isEmpty { return Self.idlePause }
            return hasMore ? .zero : try await untilNext(isBacklogOnly)
        }
        let time = WallClock.milliseconds
        let outcomes = await publish(
            due.map { delivery in
                var message = delivery.job.message(publishedAt: time)
                message.properties.headers[JobHeader.stored] = .bool(true)
                return message
            })
        let confirmed = zip(due, outcomes).filter { $1 == .confirmed }.map(\.0)
        try await store.staged(confirmed, term: term)
        record.count(.staged, confirmed.count)
        let isOpen = publisher.isOpen
        let refused = zip(due, outcomes).filter { $1.isRefusal(isOpen: isOpen) }.map(\.0.job.type.subsystem)
        let pauses = refusing.pauses(
            refused: Set(refused), taken: Set(confirmed.map(\.job.type.subsystem)), term: term)
        for (subsystem, pause) in pauses {
            logger.warning("stage: \(FleetBroker.jobsQueue(subsystem)) accepts no more jobs; trying again in \(pause)")
            try await store.postpone(subsystem, by: pause, term: term)
        }
        let lost = zip(due, outcomes).filter { $1 != .confirmed && !$1.isRefusal(isOpen: isOpen) }
        if let reason = lost.first?.1 {
            // The rows stay. Pause before the next try, because the broker is probably unreachable.
            logger.warning(
                "stage: \(lost.count) of \(due.count) jobs were not confirmed and will be published again: \(reason)")
            return max(configuration.poll, .seconds(1))
        }
        return hasMore ? .zero : try await untilNext(isBacklogOnly)
    }

    /// - Returns: how many of the jobs could start.
    private func stageInBacklog(_ due: [DueDelivery], term: Int64) async throws -> Int {
        var admitted = 0
        for (subsystem, jobs) in Dictionary(grouping: due, by: \.job.type.subsystem) {
            do {
                let answers = try await DatabaseFault.isolating(jobs) { part in
                    admitted += try await store.stageInBacklog(part, term: term)
                    return part
                }
                for case (let delivery, .failure(let error)) in zip(jobs, answers) {
                    try await postpone(delivery, after: error, term: term)
                }
            } catch  where DatabaseFault.isLocal(error) {
                logger.error("stage: the jobs of \(subsystem) cannot enter the backlog; trying again: \(error)")
                // A lock ends by itself. Any other failure can last, and then these jobs would fill every batch.
                if DatabaseFault.isLock(error) { continue }
                try await store.postpone(subsystem, by: RefusingQueues.pauseMin, term: term)
            }
        }
        record.count(.staged, admitted)
        return admitted
    }

    private func postpone(_ delivery: DueDelivery, after error: any Error, term: Int64) async throws {
        logger.error("stage: \(delivery.job.identity) cannot be written and is postponed: \(error)")
        try await store.postpone(
            delivery.job.type.subsystem, key: delivery.job.key, by: RefusingQueues.pauseMax, term: term)
    }

    /// Normalises payloads that came from SQL. One row that violates a constraint must not block the others.
    private func normalise(_ found: [DueDelivery], term: Int64) async throws -> [DueDelivery] {
        let answers = try await DatabaseFault.isolating(found) { part in
            let normalised = Dictionary(
                try await store.normalise(part, term: term).map { ($0.job.identity, $0) },
                uniquingKeysWith: { first, _ in first })
            return part.map { normalised[$0.job.identity] }
        }
        var due: [DueDelivery] = []
        for (delivery, answer) in zip(found, answers) {
            switch answer {
            case .success(let normalised): if let normalised { due.append(normalised) }
            case .failure(let error): try await postpone(delivery, after: error, term: term)
            }
        }
        return due
    }

    /// A job from SQL may not fit into a message, for example because its `reply_to` has 300 bytes. It would be tried again for
    /// ever, and many such jobs would block all others. So a note is published in its place, and a worker discards the job with
    /// the reason.
    private func publish(_ messages: [AMQPMessage]) async -> [AMQPPublishOutcome] {
        let outcomes = await publisher.publish(messages)
        let notes = zip(messages, outcomes).compactMap { message, outcome in
            if case .unsendable(let reason) = outcome { message.note(ofFlaw: reason) } else { nil }
        }
        if notes.isEmpty { return outcomes }
        var answers = await publisher.publish(notes)[...]
        return outcomes.map { outcome in
            if case .unsendable = outcome { answers.popFirst() ?? outcome } else { outcome }
        }
    }

    /// The time until the next row is due, but at most the poll interval, because other processes can add rows.
    private func untilNext(_ isBacklogOnly: Bool, afterSkipping: Bool = false) async throws -> Duration {
        let poll = configuration.poll
        let pause = min(try await store.nextDue(afterSkipping: afterSkipping || isBacklogOnly) ?? poll, poll)
        // Jobs that were left out stay due, and nothing tells this duty when the broker is back.
        return isBacklogOnly ? min(max(pause, Self.idlePause), .milliseconds(200)) : pause
    }
}

/// Decides how long jobs wait whose queue refuses messages: half the time for which it has refused them. So a queue that stays
/// full is tried less and less often, however many jobs are due for it.
final class RefusingQueues: Sendable {
    static let pauseMin: Duration = .seconds(5)
    static let pauseMax: Duration = .seconds(300)

    private let since = Mutex<(term: Int64, times: [String: ContinuousClock.Instant])>((0, [:]))

    func pauses(refused: Set<String>, taken: Set<String>, term: Int64) -> [String: Duration] {
        since.withLock { state in
            // Another dispatcher has led in the meantime, so these times are out of date.
            if state.term != term { state = (term, [:]) }
            for subsystem in taken { state.times[subsystem] = nil }
            var pauses: [String: Duration] = [:]
            for subsystem in refused {
                let first = state.times[subsystem] ?? .now
                state.times[subsystem] = first
                pauses[subsystem] = min(max(Self.pauseMin, (.now - first) / 2), Self.pauseMax)
            }
            return pauses
        }
    }
}
