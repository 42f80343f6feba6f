import FleetModel

/// A row of `gaia.dependency`. In the model, a job waits for at most one other job, which has a lower key.
struct DependencyRow: Sendable, Equatable {
    enum State: String, Sendable {
        case waiting, blocked, met, closed
    }

    enum Progress: String, Sendable {
        case busy, ignored, stopped, done
    }

    var upstream: Int
    /// Whether any end of the upstream job is enough.
    var always = false
    var state = State.waiting
    var progress = Progress.busy
}

/// A row of `SQL.dependencyReview`.
struct ModelVerdict: Sendable {
    let key: Int
    /// Nil if the job must be cancelled.
    let state: DependencyRow.State?
    let progress: DependencyRow.Progress
    /// Whether the dependency of the upstream job is ignored, and must be followed again.
    let hasIgnored: Bool
}

extension LedgerModel {
    /// The time 'infinity'.
    static let never: Int64 = 1 << 48

    /// gaia.make_wait
    mutating func makeWait(_ key: Int, _ dependency: DependencyRow) {
        let time = jobs[key]?.notBefore
        (scheduledJobs[key], dependencies[key]) = (nil, dependency)
        jobs[key]?.dueAt = time
        jobs[key]?.notBefore = Self.never
    }

    /// `SQL.dependencyReview`. The model leaves out gaia.wake, because the pass must come to the same result without it.
    func verdicts() -> [ModelVerdict] {
        dependencies.indices.compactMap { key in
            guard let row = dependencies[key], row.state == .waiting || row.state == .blocked || row.progress == .busy
            else { return nil }
            let verdict = judge(key, row)
            return verdict.state == row.state && verdict.progress == row.progress && !verdict.hasIgnored ? nil : verdict
        }
    }

    private func isWaiting(_ key: Int) -> Bool { jobs[key]?.notBefore == Self.never }

    /// gaia.group_head
    private func head(of group: ModelGroup) -> Int? {
        let rows = backlog.indices.compactMap { key in
            jobs[key]?.group?.name == group.name ? backlog[key].map { (key: key, row: $0) } : nil
        }
        let started = rows.first { $0.row.state != .new && $0.row.state != .behind }
        return (started ?? rows.min { $0.row.position < $1.row.position })?.key
    }

    /// gaia.needs_operator
    private func needsOperator(_ key: Int) -> Bool {
        guard let job = jobs[key], !job.hasEnd, job.state != .running else { return jobs[key]?.state == .indeterminate }
        if isWaiting(key) { return dependencies[key]?.state == .blocked }
        guard let group = job.group, let first = head(of: group), first != key, let other = jobs[first] else {
            return false
        }
        return other.hasEnd ? blocksGroup(other) : needsOperator(first)
    }

    /// gaia.progress_of
    private func progress(of key: Int, _ job: JobRow) -> DependencyRow.Progress {
        guard job.hasEnd || needsOperator(key) else { return .busy }
        let earlier = dependencies[key]?.progress ?? .done
        return earlier == .done && job.state != .succeeded ? .stopped : earlier
    }

    /// gaia.judge
    private func judge(_ key: Int, _ row: DependencyRow) -> ModelVerdict {
        let canWait = isWaiting(key) || jobs[key].map { !$0.isClaimed && !$0.hasEnd } == true
        let found: DependencyRow.Progress =
            if row.progress == .done, row.state == .met || row.state == .closed {
                .done
            } else if let upstream = jobs[row.upstream] {
                progress(of: row.upstream, upstream)
            } else if row.progress == .stopped && !canWait || !row.always && cancellations.contains(row.upstream) {
                .stopped
            } else {
                .busy
            }
        let isBusy = found == .busy || found == .ignored
        let isWanted =
            isWaiting(key) || row.always && canWait
            || dependencies.contains { $0?.upstream == key && $0?.progress != .done }
        let state: DependencyRow.State? =
            row.state != .closed && row.always && canWait ? (isBusy ? .waiting : .met) : verdict(key, row)
        return ModelVerdict(
            key: key, state: state, progress: isBusy ? (isWanted ? .busy : .ignored) : found,
            hasIgnored: found == .ignored)
    }

    private func verdict(_ key: Int, _ row: DependencyRow) -> DependencyRow.State? {
        if row.state == .closed || row.state == .met { return row.state }
        guard isWaiting(key) else { return .closed }
        guard let upstream = jobs[row.upstream]?.state else { return .waiting }
        if upstream == .succeeded { return .met }
        if upstream == .cancelled { return nil }
        if upstream.isFinal { return mutants.contains(.failureReleases) ? .met : .blocked }
        if needsOperator(row.upstream) { return .blocked }
        return mutants.contains(.releasedTooEarly) ? .met : .waiting
    }

    /// gaia.is_all_stopped
    private func isAllStopped(_ key: Int) -> Bool {
        guard let row = dependencies[key], row.progress != .done else { return true }
        let verdict = judge(key, row)
        let isUnblocked = row.state == .blocked && (verdict.state == .waiting || verdict.state == .met)
        return verdict.progress != .busy && !isUnblocked && isAllStopped(row.upstream)
    }

    /// `SQL.dependencySettle`. It judges each dependency again.
    mutating func apply(_ verdicts: [ModelVerdict], term: Int64) {
        for key in verdicts.map(\.key) where leads(term) {
            guard let row = dependencies[key] else { continue }
            let verdict = judge(key, row)
            guard let state = verdict.state else {
                _ = cancel(key, isDecision: false)
                continue
            }
            if verdict.hasIgnored, verdict.progress == .busy { dependencies[row.upstream]?.progress = .busy }
            dependencies[key]?.state = state
            dependencies[key]?.progress = verdict.progress
            guard state == .met, isWaiting(key) else { continue }
            if row.always, !isAllStopped(key) {
                dependencies[key]?.state = .waiting
                continue
            }
            let time = max(now, jobs[key]?.dueAt ?? now)
            jobs[key]?.notBefore = time
            jobs[key]?.dueAt = nil
            scheduledJobs[key] = ScheduledJobRow(dueAt: time, reason: .scheduled)
        }
    }
}
