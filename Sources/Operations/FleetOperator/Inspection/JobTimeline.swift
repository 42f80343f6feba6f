import FleetModel

/// The moments that the ledger records of one job. From them we work out what the job did from when to when: its ``spans``.
///
/// All times are microseconds since 1970. gaia.job and gaia.step explain the fields.
struct JobTimeline: Sendable {
    /// An entry of the job's `errors`. It has `began` if it ended an attempt.
    struct Failure: Decodable, Sendable {
        var kind: String?
        var code: String?
        var attempt: Int?
        var release: String?
        var began: Int64?
        var ended: Int64?
    }

    struct Step: Decodable, Sendable {
        var number: Int
        var name: String
        var kind: String
        /// As in ``StepRecord/shownState``.
        var state: String
        var token: Int64
        var began: Int64
        var ended: Int64?

        /// Whether it is a sleep, or waits for a signal, another job or its branches.
        var isWait: Bool { kind != StepKind.step.rawValue }
    }

    var state: JobState
    var now: Int64
    var createdAt: Int64
    var dueAt: Int64?
    var queuedAt: Int64?
    var startedAt: Int64?
    var claimedAt: Int64?
    var retriedAt: Int64?
    var finishedAt: Int64?
    var attempt = 0
    var release: String?
    /// Whether a worker has claimed the job, since its last retry by an operator if there was one.
    var hasBegun = false
    /// Whether the job has waited in a step, and has too many steps for us to read them.
    var lacksWaits = false
    /// The oldest first.
    var errors: [Failure] = []
    var steps: [Step] = []

    /// By their start. We leave out each span whose start or end the ledger does not know.
    var spans: [TimeSpan] {
        let parts: [[TimeSpan?]] = [beforeStart, backoffs, failedAttempts, otherAttempts, stepSpans]
        let known: [TimeSpan] = parts.joined().compactMap { $0 }
        return known.sorted { (one: TimeSpan, other: TimeSpan) -> Bool in
            if one.start != other.start { return one.start < other.start }
            return (one.step ?? Int.max) < (other.step ?? Int.max)
        }
    }

    private var end: Int64 { finishedAt ?? now }

    /// We know the first claim, the last one, and each that ended with an error. The others ended in a wait, a snooze or a drain.
    private var claims: Set<Int64> {
        let times: [Int64?] = [startedAt, claimedAt] + errors.map { $0.began }
        return Set(times.compactMap { $0 })
    }

    private var beforeStart: [TimeSpan?] {
        let since = max(createdAt, retriedAt ?? createdAt)
        let started: Int64? = hasBegun ? startedAt : nil
        var ready: Int64?
        if hasBegun {
            ready = queuedAt
        } else if state == .queued {
            ready = max(since, dueAt ?? since)
        }
        let queuedUntil: Int64 = started ?? end
        return [
            Self.span(.waiting, from: since, to: ready ?? queuedUntil),
            Self.span(.queued, from: ready, to: queuedUntil),
        ]
    }

    private var backoffs: [TimeSpan?] {
        // If the job has waited in a step, only its steps tell when it ran again after an error.
        if lacksWaits { return [] }
        let starts: [Int64] = Array(claims) + steps.map { $0.began }
        return errors.indices.map { (index: Int) -> TimeSpan? in
            let error = errors[index]
            guard error.kind == "transient" || error.kind == "throttled", let failedAt = error.ended else { return nil }
            if index + 1 < errors.count, errors[index + 1].kind == "retried" { return nil }
            let next: Int64? = starts.filter { $0 >= failedAt }.min()
            return Self.span(.retrying, from: failedAt, to: min(end, next ?? end))
        }
    }

    private var failedAttempts: [TimeSpan?] {
        errors.map { (error: Failure) -> TimeSpan? in
            let kind: TimeSpan.Kind =
                error.kind == "cancelled" || error.kind == UnstorableOutput.kind ? .running : .failed
            let name = Self.name(ofAttempt: error.attempt, release: error.release)
            return Self.span(kind, name: name, state: error.code ?? "", from: error.began, to: error.ended)
        }
    }

    /// An attempt without an error still runs, has succeeded, or has run at least until it began to wait in a step.
    private var otherAttempts: [TimeSpan?] {
        claims.subtracting(errors.compactMap { $0.began }).map { (claim: Int64) -> TimeSpan? in
            let isLast = claim == claimedAt
            if isLast, state == .running || state == .succeeded {
                let name = Self.name(ofAttempt: attempt, release: release)
                return Self.span(.running, name: name, state: state.rawValue, from: claim, to: end)
            }
            // A wait belongs to the last attempt if it began after that claim, and to the first one if it has the first token.
            let waits = steps.filter { (step: Step) -> Bool in
                step.isWait && step.began >= claim && (isLast || step.token == 1)
            }
            return Self.span(.running, name: "Attempt", state: "waited", from: claim, to: waits.map { $0.began }.min())
        }
    }

    private var stepSpans: [TimeSpan?] {
        steps.map { (step: Step) -> TimeSpan? in
            var kind: TimeSpan.Kind = step.state == "failed" || step.state == "retrying" ? .failed : .running
            if step.isWait { kind = .waiting }
            let canGoOn = step.state == "waiting" || state == .running && step.state != "again"
            let ended: Int64 = step.ended ?? (canGoOn ? end : step.began)
            return Self.span(kind, name: step.name, step: step.number, state: step.state, from: step.began, to: ended)
        }
    }

    private static func name(ofAttempt number: Int?, release: String?) -> String {
        var name = "Attempt "
        if let number { name += String(number) }
        if let release { name += ", release \(release)" }
        return name
    }

    /// An attempt or a step has a span even if it took no time.
    private static func span(
        _ kind: TimeSpan.Kind, name: String? = nil, step: Int? = nil, state: String = "", from began: Int64?,
        to ended: Int64?
    ) -> TimeSpan? {
        guard let began, let ended, ended > began || (ended == began && name != nil) else { return nil }
        return TimeSpan(
            kind: kind, name: name, step: step, state: state, start: Double(began) / 1_000_000,
            end: Double(ended) / 1_000_000)
    }
}
