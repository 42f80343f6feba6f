import FleetModel
import FleetOperator
import FleetStore

/// The settlement of an attempt, as input for `SQL.complete`.
struct ModelCompletion: Sendable {
    var key: Int
    var token: Int64
    var settlement: Settlement
}

enum ModelCompletionAnswer: Sendable, Equatable {
    case settled(attempt: Int, waiters: Set<Int>)
    case fenced
}

/// A scheduled job that is due, with its message from the ledger.
struct ModelDue: Sendable, Equatable {
    var key: Int
    var dueAt: Int64
    var reason: ScheduledJobReason
    var content: JobContent
    var replyTo: Int?
    var isSealed = true
    var isForBacklog = false
}

enum ModelScheduling: Sendable, Equatable {
    case scheduled, duplicate, conflict, needsFairMode
}

extension LedgerModel {
    // MARK: Completing

    /// `SQL.complete` and `SQL.waiters`, one transaction.
    mutating func complete(_ completions: [ModelCompletion]) -> [ModelCompletionAnswer] {
        var answers: [ModelCompletionAnswer] = []
        for completion in completions {
            guard let row = jobs[completion.key], owns(row, completion) else {
                answers.append(.fenced)
                continue
            }
            let settled = settled(row, completion.settlement)
            jobs[completion.key] = settled
            scheduleRetry(completion.key, settled)
            if settled.state == .queued, scheduledJobs[completion.key]?.reason == .recheck {
                scheduledJobs[completion.key]?.dueAt = now
            }
            let isFinal = settled.state.isFinal
            if isFinal { forgetRecheck(completion.key) }
            answers.append(
                .settled(attempt: settled.attempt, waiters: isFinal ? waiters[completion.key] : []))
        }
        return answers
    }

    private func owns(_ row: JobRow, _ completion: ModelCompletion) -> Bool {
        row.state == .running && (row.token == completion.token || mutants.contains(.completeIgnoresToken))
    }

    private func settled(_ row: JobRow, _ settlement: Settlement) -> JobRow {
        var row = row
        row.state = settlement.state
        row.endedAt = row.state.isFinal ? now : nil
        row.notBefore = settlement == .suspend ? Self.never : delay(settlement).map { now + $0 }
        if !spendsAttempt(settlement) { row.attempt -= 1 }
        if row.state == .queued { row.giveBackAge() }
        switch settlement {
        case .retry, .discard, .cancel, .markIndeterminate: row.noteError()
        case .succeed, .succeedWithoutOutput, .snooze, .suspend, .handBack, .awaitLimit: break
        }
        return row
    }

    private func delay(_ settlement: Settlement) -> Int64? {
        switch settlement {
        case .retry(_, let delay, _), .snooze(let delay): delay.milliseconds
        case .succeed, .succeedWithoutOutput, .discard, .cancel, .markIndeterminate, .suspend, .handBack, .awaitLimit:
            nil
        }
    }

    private func spendsAttempt(_ settlement: Settlement) -> Bool {
        switch settlement {
        case .retry(_, _, let spendsAttempt): spendsAttempt || mutants.contains(.throttleSpendsAttempt)
        case .snooze, .suspend, .handBack, .awaitLimit: mutants.contains(.handBackSpendsAttempt)
        case .succeed, .succeedWithoutOutput, .discard, .cancel, .markIndeterminate: true
        }
    }

    /// Schedules a retry in the same commit.
    private mutating func scheduleRetry(_ key: Int, _ row: JobRow) {
        guard let time = row.notBefore, !mutants.contains(.retryForgotten) else { return }
        scheduledJobs[key] = ScheduledJobRow(dueAt: time, reason: .retry)
    }

    /// A parked repeat stays scheduled, even if nobody waits for it. Its delivery may have been the one of this attempt, and the
    /// worker may die before it has published the result.
    private mutating func forgetRecheck(_ key: Int) {
        if mutants.contains(.recheckForgottenAtEnd), scheduledJobs[key]?.reason == .recheck, waiters[key].isEmpty {
            scheduledJobs[key] = nil
        }
    }

    /// `SQL.readBack`: reads what an earlier try wrote with this token.
    func readBack(_ completion: ModelCompletion) -> JobRow? {
        guard let row = jobs[completion.key], row.owner != nil, row.token == completion.token, row.state != .running
        else { return nil }
        return row
    }

    /// `SQL.answered`
    mutating func answered(_ key: Int, _ replyTo: Int) {
        if jobs[key]?.state.isFinal == false { return }
        waiters[key].remove(replyTo)
        if scheduledJobs[key]?.reason == .recheck { scheduledJobs[key] = nil }
    }

    // MARK: Scheduled jobs

    /// `SQL.schedule` and `SQL.compare`, or gaia.enqueue
    mutating func schedule(
        _ key: Int, _ content: JobContent, replyTo: Int?, delay: Int64, attemptsMax: Int = 0, isBySQL: Bool = false,
        group: ModelGroup? = nil, after: DependencyRow? = nil
    ) -> ModelScheduling {
        if isFree(key) { forget(key) }
        if let row = jobs[key] {
            guard row.content == content else { return .conflict }
            if isBySQL, let replyTo, replyTo != row.replyTo || row.hasEnd {
                // gaia.add_waiter
                waiters[key].insert(replyTo)
                wakes.insert(key)
            }
            return .duplicate
        }
        if group != nil, !isFair { return .needsFairMode }
        jobs[key] = JobRow(
            content: content, state: .scheduled, attemptsMax: attemptsMax, replyTo: replyTo,
            notBefore: now + delay, isSealed: !isBySQL, group: group)
        scheduledJobs[key] = ScheduledJobRow(dueAt: now + delay, reason: .scheduled)
        if let after { makeWait(key, after) }
        reservePlace(key)
        return .scheduled
    }

    /// `SQL.due`
    func due() -> [ModelDue] {
        var due: [ModelDue] = []
        for key in scheduledJobs.indices {
            guard let row = scheduledJobs[key], row.dueAt <= now, row.reason != .answer, let job = jobs[key] else {
                continue
            }
            due.append(
                ModelDue(
                    key: key, dueAt: row.dueAt, reason: row.reason, content: job.content, replyTo: job.replyTo,
                    isSealed: job.isSealed,
                    isForBacklog: isFair || backlog[key] != nil || job.group != nil || isUsedRetry(row, of: job)))
        }
        return due.sorted { ($0.dueAt, $0.key) < ($1.dueAt, $1.key) }
    }

    /// Whether a worker has claimed and finished the job since this retry was due.
    func isUsedRetry(_ row: ScheduledJobRow, of job: JobRow) -> Bool {
        row.reason == .retry && job.hasEnd && job.claimedAt ?? .min >= row.dueAt
    }

    /// `SQL.normalise`
    ///
    /// - Returns: the jobs that can be published.
    mutating func normalise(_ due: [ModelDue], term: Int64) -> [ModelDue] {
        var sealed: [ModelDue] = []
        for var delivery in due {
            if !delivery.isSealed {
                guard leads(term), let row = jobs[delivery.key], !row.isSealed else { continue }
                jobs[delivery.key]?.isSealed = true
                delivery.isSealed = true
            }
            sealed.append(delivery)
        }
        return sealed
    }

    /// `SQL.nextDue`
    func nextDue() -> Int64? {
        scheduledJobs.compactMap { $0?.reason == .answer ? nil : $0?.dueAt }.min().map { $0 - now }
    }

    /// `SQL.staged`
    ///
    /// - Returns: the number of deleted rows.
    mutating func staged(_ deliveries: [ModelDue], term: Int64) -> Int {
        guard leads(term) else { return 0 }
        var count = 0
        for delivery in deliveries {
            if let row = jobs[delivery.key], row.state == .scheduled || row.state == .retrying, row.isSealed,
                let time = row.notBefore, time <= max(now, delivery.dueAt)
            {
                makeQueued(delivery.key)
            }
            guard let row = scheduledJobs[delivery.key], isUnchanged(row, by: delivery) else { continue }
            scheduledJobs[delivery.key] = nil
            count += 1
        }
        return count
    }

    mutating func makeQueued(_ key: Int) {
        guard var row = jobs[key] else { return }
        if !row.isClaimed { row.dueAt = row.dueAt ?? row.notBefore }
        (row.state, row.notBefore) = (.queued, nil)
        jobs[key] = row
    }

    /// A row whose time has changed was scheduled again, and stays.
    private func isUnchanged(_ row: ScheduledJobRow, by delivery: ModelDue) -> Bool {
        row.dueAt == delivery.dueAt || mutants.contains(.deleteIgnoresTime)
    }

    // MARK: Results that the leader publishes

    /// gaia.follow_wakes, for the jobs that have got a waiter.
    mutating func followWakes(term: Int64) {
        guard leads(term) else { return }
        for key in wakes where jobs[key]?.hasEnd == true && !waiters[key].isEmpty { publishNow(key) }
        wakes = []
    }

    /// `SQL.resultsDue`
    func dueResults(term: Int64) -> [ModelResult] {
        scheduledJobs.indices.compactMap { key in
            guard leads(term), let row = scheduledJobs[key], row.reason == .answer, row.dueAt <= now,
                let job = jobs[key]
            else { return nil }
            let replies = waiters[key].union([job.replyTo].compactMap(\.self))
            return ModelResult(
                key: key, dueAt: row.dueAt, state: job.state, replies: replies.sorted(),
                isInBacklog: backlog[key] != nil)
        }
    }

    /// `SQL.resultsPublished`
    mutating func published(_ results: [ModelResult], term: Int64) {
        for result in results where leads(term) {
            guard let row = scheduledJobs[result.key], row.reason == .answer, row.dueAt == result.dueAt else {
                continue
            }
            scheduledJobs[result.key] = nil
            // A waiter that was added after the results were read has no reply yet.
            waiters[result.key].subtract(result.replies)
        }
    }

    // MARK: Cancelling

    /// gaia.cancel
    mutating func cancel(_ key: Int, isDecision: Bool = true) -> CancelAnswer {
        if let row = jobs[key], row.state.isFinal { return .finished }
        if isDecision || jobs[key] == nil || jobs[key]?.state == .running { cancellations.insert(key) }
        guard let row = jobs[key] else { return .noted }
        if row.state == .running { return .requested }
        jobs[key]?.state = .cancelled
        jobs[key]?.token += 1
        jobs[key]?.notBefore = nil
        jobs[key]?.endedAt = now
        jobs[key]?.noteError()
        if !mutants.contains(.cancelForgetsResult) { scheduledJobs[key] = ScheduledJobRow(dueAt: now, reason: .answer) }
        return .cancelled
    }
}

/// A row of `SQL.resultsDue`.
struct ModelResult: Sendable {
    let key: Int
    let dueAt: Int64
    let state: JobState
    let replies: [Int]
    let isInBacklog: Bool
}
