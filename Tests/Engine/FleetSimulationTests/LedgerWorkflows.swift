import FleetModel

/// A row of `gaia.dependency`. In the model, a job waits for at most one other job, which has a lower key.
struct DependencyRow: Sendable, Equatable {
    enum State: String, Sendable {
        case waiting, blocked, met, closed
    }

    var upstream: Int
    /// Whether any end of the upstream job is enough.
    var always = false
    var state = State.waiting
}

/// A row of `SQL.dependencyReview`.
struct ModelVerdict: Sendable {
    let key: Int
    /// Nil if the job must be cancelled.
    let state: DependencyRow.State?
}

extension LedgerModel {
    /// gaia.never
    static let never: Int64 = 1 << 48

    /// gaia.make_wait
    mutating func makeWait(_ key: Int, _ dependency: DependencyRow) {
        let time = jobs[key]?.notBefore
        (scheduledJobs[key], dependencies[key]) = (nil, dependency)
        jobs[key]?.dueAt = time
        jobs[key]?.notBefore = Self.never
    }

    /// `SQL.dependencyReview`
    func verdicts() -> [ModelVerdict] {
        dependencies.indices.compactMap { key in
            guard let row = dependencies[key], row.state == .waiting || row.state == .blocked else { return nil }
            let state = verdict(key, row)
            return state == row.state ? nil : ModelVerdict(key: key, state: state)
        }
    }

    private func verdict(_ key: Int, _ row: DependencyRow) -> DependencyRow.State? {
        guard jobs[key]?.notBefore == Self.never else { return .closed }
        guard let upstream = jobs[row.upstream]?.state else { return .waiting }
        if !upstream.isFinal { return mutants.contains(.releasedTooEarly) ? .met : .waiting }
        if upstream == .succeeded || row.always { return .met }
        if upstream == .cancelled { return nil }
        return mutants.contains(.failureReleases) ? .met : .blocked
    }

    /// `SQL.dependencySettle`
    mutating func apply(_ verdicts: [ModelVerdict], term: Int64) {
        for verdict in verdicts where leads(term) {
            let key = verdict.key
            guard jobs[key]?.notBefore == Self.never else {
                if dependencies[key]?.state != .met { dependencies[key]?.state = .closed }
                continue
            }
            guard let state = verdict.state else {
                _ = cancel(key)
                continue
            }
            dependencies[key]?.state = state
            guard state == .met else { continue }
            let time = max(now, jobs[key]?.dueAt ?? now)
            jobs[key]?.notBefore = time
            jobs[key]?.dueAt = nil
            scheduledJobs[key] = ScheduledJobRow(dueAt: time, reason: .scheduled)
        }
    }
}
