import FleetModel
import FleetStore

/// One received job, as input for `SQL.claim` and `SQL.classify`.
struct ClaimQuestion: Sendable {
    var key: Int
    var content: JobContent
    var attemptsMax: Int
    var isRepeatable = true
    var replyTo: Int?
}

enum ModelAnswer: Sendable, Equatable {
    case claimed(token: Int64, attempt: Int, attemptsMax: Int, crashes: Int, age: Int64)
    case ended(JobState, attempt: Int)
    case finished(JobState, attempt: Int)
    case parked
    case conflict
    case again
    case fenced

    var isSuspect: Bool {
        if case .claimed(_, _, _, let crashes, _) = self { crashes >= Ownership.crashesBeforeAlone } else { false }
    }
}

extension LedgerModel {
    /// `SQL.claim`. Jobs that must still be classified get nil.
    ///
    /// - Parameter unanswered: what `SQL.owned` has returned before; nil if nothing has happened since.
    mutating func claim(
        _ questions: [ClaimQuestion], by owner: WorkerEpoch, replacing unanswered: [(key: Int, token: Int64)]? = nil
    ) -> [ModelAnswer?] {
        guard isLive(owner) else { return questions.map { _ in nil } }
        var answers: [ModelAnswer?] = []
        for question in questions {
            let isLate = owned([question.key], by: owner).contains { claim in
                unanswered?.contains { $0 == claim } == false
            }
            answers.append(isLate && !mutants.contains(.lateClaimTakesOwnJob) ? nil : claim(question, by: owner))
        }
        return answers
    }

    private mutating func claim(_ question: ClaimQuestion, by owner: WorkerEpoch) -> ModelAnswer? {
        let isCancelled = isCancelled(question.key)
        var row: JobRow
        if let standing = jobs[question.key] {
            guard isSame(standing, question), isClaimable(standing, by: owner), backlogAllows(question.key, owner)
            else { return nil }
            row = reclaimed(
                question.key, standing, by: owner, attemptsMax: question.attemptsMax,
                isRepeatable: question.isRepeatable)
            noteRepeat(question, of: standing)
        } else {
            row = JobRow(
                content: question.content, state: isCancelled ? .cancelled : .running, attempt: isCancelled ? 0 : 1,
                attemptsMax: question.attemptsMax, token: 1, owner: owner, replyTo: question.replyTo,
                isRepeatable: question.isRepeatable, claimedAt: now, agedFrom: now)
            if isCancelled { row.noteError() }
        }
        if row.state.isFinal { row.endedAt = now }
        jobs[question.key] = row
        if row.state != .running { return .ended(row.state, attempt: row.attempt) }
        return .claimed(
            token: row.token, attempt: row.attempt, attemptsMax: row.attemptsMax, crashes: row.crashes,
            age: now - (row.agedFrom ?? now))
    }

    private func isSame(_ row: JobRow, _ question: ClaimQuestion) -> Bool {
        row.content == question.content || mutants.contains(.conflictRuns)
    }

    private func isCancelled(_ key: Int) -> Bool { cancellations.contains(key) && !mutants.contains(.cancelledRuns) }

    /// gaia.is_takeable
    func isTakeable(_ row: JobRow) -> Bool {
        guard row.isSealed else { return false }
        return switch row.state {
        case .queued: true
        case .scheduled, .retrying: row.notBefore.map { $0 <= now } ?? false
        case .running: !ownerLives(row)
        case .succeeded, .discarded, .cancelled, .indeterminate: false
        }
    }

    /// Whether a claim can take this existing row.
    private func isClaimable(_ row: JobRow, by owner: WorkerEpoch) -> Bool {
        if isTakeable(row) { return true }
        return switch row.state {
        case .scheduled, .retrying: row.isSealed && mutants.contains(.retryBeforeItsTime)
        case .running: row.owner == owner || mutants.contains(.claimIgnoresLiveLease)
        case .succeeded: mutants.contains(.finishedRunsAgain)
        case .queued, .discarded, .cancelled, .indeterminate: false
        }
    }

    private func ownerLives(_ row: JobRow) -> Bool { row.owner.map(isLive) ?? false }

    /// gaia.claim_of
    func reclaimed(_ key: Int, _ old: JobRow, by owner: WorkerEpoch, attemptsMax: Int, isRepeatable: Bool) -> JobRow {
        var row = old.state == .running ? withoutOwner(old, isOwn: old.owner == owner) : old
        if old.state != .running || !row.state.isFinal {
            if isCancelled(key) {
                row.state = .cancelled
                row.noteError()
            } else {
                row.state = .running
                row.attempt += 1
            }
        }
        row.endedAt = row.state.isFinal ? now : nil
        if old.attemptsMax == 0 { row.attemptsMax = attemptsMax }
        row.token = nextToken(old)
        row.owner = owner
        if !old.isClaimed { row.dueAt = old.dueAt ?? old.notBefore }
        row.claimedAt = now
        row.agedFrom = old.agedFrom ?? now
        row.notBefore = nil
        row.isRepeatable = isRepeatable
        row.isAlone = false
        return row
    }

    /// gaia.without_owner
    func withoutOwner(_ old: JobRow, isOwn: Bool) -> JobRow {
        guard let lost = old.owner else { return old }
        var row = old
        row.state = isOwn ? .queued : stateAfterLoss(old, lost)
        if !isOwn { row.crashes = crashes(of: old, lost) }
        if row.state.isFinal || !(isOwn || hasLeft(lost)) {
            row.noteError()
            row.losses.append(lost)
        }
        if row.state.isFinal {
            row.endedAt = now
        } else if !mutants.contains(.retryChargesLostWorker) {
            row.attempt -= 1
        }
        return row
    }

    /// Stores both reply queues if a repeat has claimed the job. If this attempt is postponed, the repeat's delivery is
    /// acknowledged anyway, and the scheduled delivery of the first message may be deleted when this attempt ends.
    private mutating func noteRepeat(_ question: ClaimQuestion, of row: JobRow) {
        guard question.replyTo != row.replyTo, !mutants.contains(.repeatsForgottenByClaim) else { return }
        for replyTo in [question.replyTo, row.replyTo] {
            if let replyTo { waiters[question.key].insert(replyTo) }
        }
    }

    /// gaia.crashes_of
    private func crashes(of row: JobRow, _ lost: WorkerEpoch) -> Int {
        (hasSurvived(lost) ? 0 : 1) + min(row.crashes, row.losses.count { !hasSurvived($0) })
    }

    /// gaia.has_left
    private func hasLeft(_ owner: WorkerEpoch) -> Bool {
        worker(owner.worker).map { $0.hasLeft && $0.epoch == owner.epoch + 1 } ?? false
    }

    /// gaia.has_survived
    private func hasSurvived(_ owner: WorkerEpoch) -> Bool {
        guard let row = worker(owner.worker), !mutants.contains(.cutOffCountsAsCrash) else { return false }
        return hasLeft(owner) || !row.isGone && row.epoch > owner.epoch || row.epoch > owner.epoch + 1
    }

    private func stateAfterLoss(_ old: JobRow, _ lost: WorkerEpoch) -> JobState {
        if !old.isRepeatable && !mutants.contains(.unrepeatableRerun) { return .indeterminate }
        if old.isAlone, !hasSurvived(lost), !mutants.contains(.crashLimitIgnored) { return .discarded }
        return .queued
    }

    private func nextToken(_ old: JobRow) -> Int64 {
        if mutants.contains(.tokenNotRaised) { return old.token }
        return max(old.token, old.group == nil || mutants.contains(.groupTokenForgotten) ? 0 : groupToken) + 1
    }

    /// `SQL.storeJobs` and `SQL.admitStored`, or `SQL.classify` if the job cannot start.
    mutating func store(_ question: ClaimQuestion, by owner: WorkerEpoch) -> ModelAnswer {
        let row =
            jobs[question.key]
            ?? JobRow(
                content: question.content, state: .queued, attemptsMax: question.attemptsMax, replyTo: question.replyTo)
        guard isSame(row, question), isTakeable(row) else { return classify(question, by: owner, isMe: isLive(owner)) }
        jobs[question.key] = row
        if question.replyTo != row.replyTo { wait(question) }
        admit([question.key])
        return .parked
    }

    /// `SQL.classify`
    mutating func classify(_ questions: [ClaimQuestion], by owner: WorkerEpoch) -> [ModelAnswer] {
        let isMe = isLive(owner)
        var answers: [ModelAnswer] = []
        for question in questions { answers.append(classify(question, by: owner, isMe: isMe)) }
        return answers
    }

    private mutating func classify(_ question: ClaimQuestion, by owner: WorkerEpoch, isMe: Bool) -> ModelAnswer {
        guard let row = jobs[question.key] else { return isMe ? .again : .fenced }
        if !isSame(row, question) {
            guard isFree(question.key) else { return .conflict }
            forget(question.key)
            return .again
        }
        if row.state.isFinal { return .finished(row.state, attempt: row.attempt) }
        if !isMe { return .fenced }
        if isTakeable(row), backlogAllows(question.key, owner) { return .again }
        wait(question)
        if row.state == .running, ownerLives(row) {
            park(question.key, on: row.owner)
        } else {
            scheduleAgain(question.key, row, at: row.notBefore ?? now)
        }
        return .parked
    }

    /// gaia.is_free
    func isFree(_ key: Int) -> Bool {
        jobs[key]?.state == .discarded && jobs[key]?.isClaimed == false && backlog[key] == nil
    }

    /// gaia.free_keys
    mutating func forget(_ key: Int) {
        (jobs[key], scheduledJobs[key], waiters[key]) = (nil, nil, [])
        dependencies[key] = nil
        cancellations.remove(key)
    }

    private mutating func wait(_ question: ClaimQuestion) {
        guard let replyTo = question.replyTo, !mutants.contains(.waiterForgotten) else { return }
        waiters[question.key].insert(replyTo)
    }

    /// Schedules a new delivery in place of the one that is acknowledged.
    private mutating func park(_ key: Int, on owner: WorkerEpoch?) {
        if mutants.contains(.parkForgotten) { return }
        scheduledJobs[key] = ScheduledJobRow(dueAt: now + recheckAfter, reason: .recheck, owner: owner)
    }

    /// Keeps the schedule of a job that was published just before the clock was set back.
    private mutating func scheduleAgain(_ key: Int, _ row: JobRow, at time: Int64) {
        if mutants.contains(.clockTakesJobs) { return }
        if scheduledJobs[key] == nil {
            scheduledJobs[key] = ScheduledJobRow(dueAt: time, reason: row.state == .retrying ? .retry : .scheduled)
        } else {
            scheduledJobs[key]?.dueAt += 1
        }
    }

    /// `SQL.refuse`: discards the job of a message that no worker can run.
    ///
    /// - Returns: how the job ended; nil if the ledger does not have the job, or if the job is not due now.
    mutating func refuse(_ key: Int, _ content: JobContent, replyTo: Int?) -> (state: JobState, attempt: Int)? {
        guard var row = jobs[key], row.content == content, row.isSealed else { return nil }
        if !isRefusable(row) {
            if row.state != .running, scheduledJobs[key] != nil { scheduleAgain(key, row, at: now) }
            return nil
        }
        if let first = row.replyTo, first != replyTo { waiters[key].insert(first) }
        if row.state.isFinal { return (row.state, row.attempt) }
        row.state = .discarded
        row.token += 1
        row.notBefore = nil
        row.endedAt = now
        row.noteError()
        jobs[key] = row
        if backlog[key] != nil, backlog[key]?.taker == nil { publishNow(key) }
        return (row.state, row.attempt)
    }

    private func isRefusable(_ row: JobRow) -> Bool {
        switch row.state {
        case .scheduled, .retrying: row.notBefore.map { $0 <= now } ?? false
        case .running: !ownerLives(row)
        case .queued, .succeeded, .discarded, .cancelled, .indeterminate: true
        }
    }

    /// `SQL.owned`
    func owned(_ keys: [Int], by owner: WorkerEpoch) -> [(key: Int, token: Int64)] {
        keys.compactMap { key in jobs[key].flatMap { $0.state == .running && $0.owner == owner ? (key, $0.token) : nil }
        }
    }

    /// `SQL.disown`
    mutating func disown(_ claims: [(key: Int, token: Int64)]) {
        for (key, token) in claims where jobs[key]?.state == .running && jobs[key]?.token == token {
            jobs[key]?.state = .queued
            jobs[key]?.attempt -= 1
            jobs[key]?.giveBackAge()
            if scheduledJobs[key]?.reason == .recheck { scheduledJobs[key]?.dueAt = now }
        }
    }

    /// `SQL.runAlone`
    mutating func runAlone(_ key: Int, token: Int64) -> Bool {
        guard let row = jobs[key], row.token == token, row.state == .running else { return false }
        jobs[key]?.isAlone = true
        return true
    }

    /// `SQL.cancelledJobs`
    func cancelledJobs(_ owner: WorkerEpoch) -> [Int] {
        cancellations.sorted().filter { jobs[$0]?.state == .running && jobs[$0]?.owner == owner }
    }
}
