import FleetModel
import FleetStore

struct ModelGroup: Sendable, Equatable {
    var name: Int
    /// Whether the group goes on if this job fails for good.
    var skips = false
}

/// A row of `gaia.backlog`.
struct BacklogRow: Sendable, Equatable {
    enum State: String, Sendable {
        case new, behind, ready, taken, away, blocked
    }

    struct Taker: Sendable, Equatable {
        var owner: WorkerEpoch
        var request: String
        var takenAt: Int64
    }

    var state: State
    var position: Int
    var mustRunAlone: Bool
    var notBefore: Int64?
    var taker: Taker?
}

/// A row to settle. Without a time, it is a row that nobody has taken.
struct ModelDelivery: Sendable {
    var key: Int
    var takenAt: Int64?
}

/// The backlog of one subsystem whose jobs have no subject, so that jobs start in the order of their arrival, after those that run alone.
extension LedgerModel {
    // MARK: Entering

    /// gaia.must_run_alone
    private func mustRunAlone(_ job: JobRow) -> Bool { job.crashes >= Ownership.crashesBeforeAlone }

    private mutating func enter(_ key: Int, _ job: JobRow, as state: BacklogRow.State) {
        lastPosition += 1
        backlog[key] = BacklogRow(state: state, position: lastPosition, mustRunAlone: mustRunAlone(job))
    }

    /// gaia.reserve_places
    mutating func reservePlace(_ key: Int) {
        guard let job = jobs[key], job.group != nil, !mutants.contains(.placeNotReserved)
        else { return }
        enter(key, job, as: .new)
    }

    /// gaia.admit
    ///
    /// - Returns: the keys of the jobs that need no message any more.
    @discardableResult
    mutating func admit(_ keys: [Int]) -> [Int] {
        let admitted = keys.filter { jobs[$0].map(isTakeable) ?? false }
        var groups: [Int] = []
        for key in admitted {
            guard let job = jobs[key] else { continue }
            let isCancelled = cancellations.contains(key)
            if !isCancelled || job.state == .running, place(key, job), let group = job.group {
                groups.append(group.name)
            }
            if job.state != .running { makeQueued(key) }
            if isCancelled { _ = cancel(key, isDecision: false) }
        }
        advance(groups)
        return admitted
    }

    /// - Returns: whether the job has just begun to wait for its turn in its group.
    private mutating func place(_ key: Int, _ job: JobRow) -> Bool {
        let first: BacklogRow.State = job.group == nil ? .ready : .behind
        guard let row = backlog[key] else {
            enter(key, job, as: first)
            return first == .behind
        }
        guard row.state == .new || row.state == .blocked || row.state == .away && row.notBefore == nil else {
            return false
        }
        backlog[key]?.state = row.state == .new ? first : .ready
        let isAlone = mustRunAlone(job)
        backlog[key]?.mustRunAlone = isAlone
        return row.state == .new && first == .behind
    }

    /// gaia.advance_groups
    private mutating func advance(_ groups: [Int]) {
        for group in Set(groups).sorted() {
            let rows = backlog.indices.compactMap { key in
                jobs[key]?.group?.name == group ? backlog[key].map { (key: key, row: $0) } : nil
            }
            let waiting = rows.filter { $0.row.state == .new || $0.row.state == .behind }
            guard let oldest = waiting.min(by: { $0.row.position < $1.row.position }), oldest.row.state == .behind,
                waiting.count == rows.count || mutants.contains(.groupIgnoresFirstJob)
            else { continue }
            let hasFailed = jobs[oldest.key].map { $0.state == .discarded && blocksGroup($0) } ?? false
            backlog[oldest.key]?.state = hasFailed ? .blocked : .ready
        }
    }

    /// gaia.stage_in_backlog
    ///
    /// - Returns: how many jobs were admitted.
    mutating func stageInBacklog(_ due: [ModelDue], term: Int64) -> Int {
        guard leads(term) else { return 0 }
        let keys = due.filter { scheduledJobs[$0.key]?.dueAt == $0.dueAt && scheduledJobs[$0.key]?.reason != .answer }
            .map(\.key)
        let admitted = admit(keys)
        for key in keys {
            guard let row = scheduledJobs[key], row.reason != .answer else { continue }
            scheduledJobs[key] = admitted.contains(key) ? nil : rescheduled(key, row)
        }
        return admitted.count
    }

    /// What becomes of the scheduled row of a job that cannot start.
    private func rescheduled(_ key: Int, _ row: ScheduledJobRow) -> ScheduledJobRow? {
        guard let job = jobs[key] else { return row }
        let recheck = ScheduledJobRow(dueAt: now + recheckAfter, reason: .recheck, owner: job.owner)
        if job.state.isFinal { return isUsedRetry(row, of: job) ? nil : ScheduledJobRow(dueAt: now, reason: .answer) }
        if job.state == .running { return row.reason != .recheck && backlog[key] != nil ? nil : recheck }
        guard let time = job.notBefore, time > now else { return row }
        return row.reason == .recheck ? recheck : ScheduledJobRow(dueAt: time, reason: row.reason)
    }

    /// gaia.backlog_allows
    func backlogAllows(_ key: Int, _ owner: WorkerEpoch) -> Bool {
        if mutants.contains(.claimBypassesBacklog) { return true }
        return backlog[key].map { $0.taker?.owner == owner } ?? (jobs[key]?.group == nil)
    }

    // MARK: Picking

    /// gaia.backlog_wait_ms
    func backlogWait(countsReady: Bool = true) -> Int64? {
        if countsReady, backlog.contains(where: { $0?.state == .ready }) { return 0 }
        return backlog.compactMap { $0?.state == .away ? $0?.notBefore : nil }.min().map { max($0 - now, 0) }
    }

    /// gaia.pick, for jobs of one type.
    ///
    /// - Returns: how many jobs it has taken.
    @discardableResult
    mutating func pick(_ wanted: Int, by owner: WorkerEpoch, request: String, type: Int = 0) -> Int {
        for key in backlog.indices {
            guard backlog[key]?.state == .away, let time = backlog[key]?.notBefore, time <= now else { continue }
            backlog[key]?.state = .ready
            backlog[key]?.notBefore = nil
        }
        let isRepeat = backlog.contains { $0?.taker?.owner.worker == owner.worker && $0?.taker?.request == request }
        guard isLive(owner), !isRepeat else { return 0 }
        let keys = inOrder { key, row in
            row.state == .ready && jobs[key]?.content.type == type
        }.prefix(wanted)
        for key in keys {
            backlog[key]?.state = .taken
            backlog[key]?.taker = BacklogRow.Taker(owner: owner, request: request, takenAt: now)
        }
        return keys.count
    }

    /// `SQL.takenJobs`
    func taken(by owner: WorkerEpoch, request: String) -> [ModelDelivery] {
        inOrder { $1.taker?.owner == owner && $1.taker?.request == request }.map {
            ModelDelivery(key: $0, takenAt: backlog[$0]?.taker?.takenAt)
        }
    }

    private func inOrder(_ isWanted: (Int, BacklogRow) -> Bool) -> [Int] {
        backlog.indices.compactMap { key in backlog[key].flatMap { isWanted(key, $0) ? (key: key, row: $0) : nil } }
            .sorted { ($0.row.mustRunAlone ? 0 : 1, $0.row.position) < ($1.row.mustRunAlone ? 0 : 1, $1.row.position) }
            .map(\.key)
    }

    /// gaia.claim_taken, for one job.
    ///
    /// - Returns: the job, if the epoch that has taken it runs it now.
    mutating func claimTaken(_ key: Int, attemptsMax: Int, isRepeatable: Bool) -> JobRow? {
        guard let row = backlog[key], let owner = row.taker?.owner, isLive(owner), let old = jobs[key] else {
            return nil
        }
        if old.state == .running, old.owner == owner { return old }
        guard isTakeable(old) else { return nil }
        var job = reclaimed(key, old, by: owner, attemptsMax: attemptsMax, isRepeatable: isRepeatable)
        job.isAlone = row.mustRunAlone
        jobs[key] = job
        return job.state == .running ? job : nil
    }

    // MARK: Settling

    /// gaia.settle
    mutating func settle(_ deliveries: [ModelDelivery], isPublished: Bool, pause: Int64? = nil) {
        var groups: [Int] = []
        for delivery in deliveries {
            let key = delivery.key
            guard var row = backlog[key], row.taker?.takenAt == delivery.takenAt, let job = jobs[key] else { continue }
            let state = settledState(row, job, isPaused: pause != nil)
            if row.state == .taken, job.state.isFinal, !isPublished, !mutants.contains(.settleForgetsResult) {
                publishNow(key)
            }
            if let group = job.group, state == nil || state == .behind { groups.append(group.name) }
            guard let state else {
                if job.group != nil { groupToken = max(groupToken, job.token) }
                backlog[key] = nil
                continue
            }
            if state == row.state, state != .taken || row.taker?.owner == job.owner { continue }
            row.state = state
            row.mustRunAlone = mustRunAlone(job)
            row.notBefore = state == .away && job.notBefore ?? now <= now ? pause.map { now + $0 } : nil
            // The row follows its job to the epoch that runs it.
            row.taker = nil
            if state == .taken, let owner = job.owner, let time = delivery.takenAt {
                row.taker = BacklogRow.Taker(owner: owner, request: "", takenAt: time)
            }
            backlog[key] = row
        }
        advance(groups)
    }

    /// - Returns: nil if the row is deleted.
    private func settledState(_ row: BacklogRow, _ job: JobRow, isPaused: Bool) -> BacklogRow.State? {
        if job.state.isFinal {
            guard blocksGroup(job) else { return nil }
            return row.state == .new || row.state == .behind ? .behind : .blocked
        }
        if row.state != .taken { return row.state }
        if job.state == .running, !isTakeable(job) { return .taken }
        if job.state == .retrying, mutants.contains(.retryLosesItsPlace) { return nil }
        return job.notBefore ?? now > now || isPaused ? .away : .ready
    }

    /// `SQL.settleEnded`
    mutating func settleEnded(_ results: [ModelResult], term: Int64) {
        if leads(term) { settle(results.filter(\.isInBacklog).map { ModelDelivery(key: $0.key) }, isPublished: true) }
    }

    /// gaia.blocks_group
    func blocksGroup(_ job: JobRow) -> Bool {
        job.group?.skips == false && (job.state == .discarded || job.state == .indeterminate)
            && !mutants.contains(.failureDoesNotBlock)
    }

    /// gaia.sweep_backlog
    ///
    /// - Returns: how many deliveries it has ended.
    mutating func sweepBacklog() -> Int {
        let stale = backlog.indices.filter { isStale($0) }
        rescue(stale)
        settle(stale.map { ModelDelivery(key: $0, takenAt: backlog[$0]?.taker?.takenAt) }, isPublished: false)
        return stale.count
    }

    private func isStale(_ key: Int) -> Bool {
        guard let taker = backlog[key]?.taker, let job = jobs[key] else { return false }
        if job.state == .running {
            return isTakeable(job)
                && (taker.owner == job.owner || abs(now - taker.takenAt) > sweepPatience || !isLive(taker.owner))
        }
        if mutants.contains(.sweepOnlyRescues) { return false }
        return !isLive(taker.owner) || abs(now - max(taker.takenAt, job.endedAt ?? .min)) > sweepPatience
    }

    /// gaia.rescue
    private mutating func rescue(_ keys: [Int]) {
        for key in keys {
            guard let old = jobs[key], old.state == .running else { continue }
            var job = withoutOwner(old, isOwn: false)
            job.isAlone = false
            if job.state.isFinal { job.token += 1 }
            jobs[key] = job
            if job.state.isFinal { publishNow(key) }
            if cancellations.contains(key) { _ = cancel(key, isDecision: false) }
        }
    }

    /// gaia.publish_now
    mutating func publishNow(_ key: Int) {
        scheduledJobs[key] = ScheduledJobRow(
            dueAt: now, reason: jobs[key]?.state.isFinal == true ? .answer : .scheduled)
    }
}
