/// How a learner is doing.
enum LearnerState: String, Sendable, CaseIterable {
    case struggling
    /// There are signals, but too few for an alert.
    case someTrouble = "some_trouble"
    /// The app or the fleet is slow, so the learner's pace says nothing.
    case systemSlow = "system_slow"
    case working, finished, away
}

/// Decides whether one learner struggles. It has no clock and no I/O, so the same events and times always give the same alerts.
///
/// ```
///                score ≥ threshold − 0.3              score ≥ threshold: one alert
///    working ───────────────────────────▶ some trouble ──────────────────────────▶ struggling
///            ◀───────────────────────────              ◀──────────────────────────
///                score < threshold − 0.45                score < threshold − 0.2: cool-down
/// ```
struct Detector: Sendable, Equatable {
    struct Assessment: Sendable, Equatable {
        enum Change: Sendable { case raiseAlert, endAlert }

        /// From 0 to 1. It ranks learners; it is not a probability.
        let score: Double
        /// At most three, in the order of ``Evidence/signals``.
        let signals: [Signal]
        let change: Change?

        /// Requests for help do not count against the class's budget.
        var usesBudget: Bool { change == .raiseAlert && !signals.contains { $0.kind == .helpRequest } }
        var isStuck: Bool { signals.contains { $0.kind == .stuck } }
    }

    /// What the class's budget demands for an alert, as `usability.alert_threshold` computes it. Either one is enough.
    struct Demand: Equatable {
        var score = 0.0
        /// The strength of the signal `stuck`.
        var stuck = 0.0
    }

    /// The same as in `usability.class`.
    static let thresholdDefault = 0.7, budgetDefault = 12.0
    static let thresholdMin = 0.5
    /// A request for help reaches it.
    static let thresholdMax = 0.95
    /// The fewest events for an alert, unless the learner asks for help.
    static let evidenceMin = 3
    /// The time after an episode in which a learner gets an alert only by asking or by being stuck.
    static let coolDown: Milliseconds = 180_000
    static let awayAfter: Milliseconds = 600_000

    var history = LearnerHistory()
    var state = LearnerState.away
    var since: Milliseconds = 0
    /// Whether this episode has had its alert.
    var hasAlert = false
    /// When the last episode with an alert ended.
    var endedAt: Milliseconds = 0
    /// When a teacher last closed an alert.
    var clearedAt: Milliseconds = 0

    /// Call this after new events, and every few seconds while there are none.
    ///
    /// - Parameters:
    ///   - threshold: from which the learner is struggling.
    ///   - raise: what false alarms have added to it for this learner.
    ///   - demand: does not apply to a request for help.
    ///   - workingSince: since when at least half of the class has been active each minute; nil if it is not.
    ///   - detects: if false, a request for help is the only signal.
    mutating func assess(
        at now: Milliseconds, threshold: Double = thresholdDefault, raise: Double = 0, demand: Demand = Demand(),
        workingSince: Milliseconds?, detects: Bool = true
    ) -> Assessment {
        let found = Evidence(history, at: now, clearedAt: clearedAt, workingSince: workingSince).signals
            .filter { detects || $0.kind == .helpRequest }
        let isGone = isGone(at: now, found.map(\.kind))
        let signals = isGone ? [] : found
        // Noisy-OR: each signal removes its share of the remaining doubt.
        let added = signals.filter { $0.kind != .firstTries && $0.kind != .stuck }
        let current = Self.rounded(1 - added.reduce(1) { $0 * (1 - $1.strength) })
        let asks = signals.contains { $0.kind == .helpRequest }
        // First tries and `stuck` are not added to that, or a wrong answer would count twice.
        let score =
            isGone ? 0 : max(detects ? history.firstTries.strength : 0, asks ? current : damped(current, threshold))
        // The state follows only from what a teacher can be shown. Sums such as 0.7 + 0.05 are not exact.
        let needed = min(threshold + raise, Self.thresholdMax)
        let margin = max(current, signals.map(\.strength).max() ?? 0) - needed + 1e-9
        let next = isGone ? .away : nextState(at: now, margin: margin, signals, holds: detects && isHeld)
        if next != state { (state, since) = (next, now) }

        var change: Assessment.Change?
        let isStuck = signals.contains { $0.kind == .stuck && $0.strength + 1e-9 >= max(needed, demand.stuck) }
        if state == .struggling, !hasAlert,
            asks || isStuck || now - endedAt >= Self.coolDown && margin >= 0 && score >= demand.score
        {
            (hasAlert, change) = (true, .raiseAlert)
        } else if state != .struggling, hasAlert {
            (hasAlert, endedAt, change) = (false, now, .endAlert)
        }
        // The text of `stuck` already counts the wrong answers.
        let shown = signals.contains { $0.kind == .stuck } ? signals.filter { $0.kind != .errorStreak } : signals
        return Assessment(score: score, signals: Array(shown.prefix(3)), change: change)
    }

    static func rounded(_ score: Double) -> Double { (score * 1_000).rounded() / 1_000 }

    /// Weak signals and bursts of wrong answers are common in ordinary work. They must neither blur the ranking by first tries, nor use
    /// up the budget.
    private func damped(_ strength: Double, _ threshold: Double) -> Double {
        if strength < threshold { return strength / 2 }
        return Self.rounded(threshold + (strength - threshold) * history.firstTries.missRate)
    }

    private func isGone(at now: Milliseconds, _ signals: [Signal.Kind]) -> Bool {
        let silence = now - history.activeAt
        if history.entries.last?.kind == .leave {
            // After wrong answers, wait to see whether the rest of the class goes on.
            let stays = silence < Evidence.idleAfter ? signals.contains(.errorStreak) : signals.contains(.leaving)
            if !stays { return true }
        }
        guard silence >= Self.awayAfter else { return false }
        // A learner can wait quietly for help, and a slow system can hold back their events.
        return state == .away || !signals.contains(.helpRequest) && now - history.slowUntil >= Self.awayAfter
    }

    /// - Parameters:
    ///   - margin: the strength of the signals minus the threshold.
    ///   - holds: whether a learner who struggles stays in that state.
    private func nextState(at now: Milliseconds, margin: Double, _ signals: [Signal], holds: Bool) -> LearnerState {
        if state == .struggling ? margin >= -0.2 || holds : margin >= 0 && Self.isEnough(signals) {
            return .struggling
        }
        if history.entries.last?.kind == .finish { return .finished }
        if now < history.slowUntil { return .systemSlow }
        return margin >= (state == .someTrouble || state == .struggling ? -0.45 : -0.3) ? .someTrouble : .working
    }

    /// Signals also fade when the class pauses or the system slows down. That is no recovery, so the learner must solve something, or go
    /// on working until the evidence has expired. It is no recovery either to solve a bad question and miss the next one.
    private var isHeld: Bool {
        let error = history.entries.last { $0.kind == .error }?.at ?? 0
        let success = history.entries.last { $0.kind == .correct || $0.kind == .finish }?.at ?? 0
        let tries = history.firstTries.latest.suffix(2)
        let goesOn = tries.count == 2 && tries[tries.startIndex].failures >= 3 && tries.last?.isMissed == true
        let isUnsolved = success < min(error, since) || goesOn && history.entries.last?.kind != .finish
        return isUnsolved && history.activeAt - error < Evidence.window
    }

    private static func isEnough(_ signals: [Signal]) -> Bool {
        let events = signals.flatMap(\.events)
        return signals.contains { $0.kind == .helpRequest || $0.events.count >= evidenceMin }
            || Set(events.map(\.at)).count >= evidenceMin
    }

    /// How sure the detector is, for a teacher: "likely struggling".
    static func certainty(of score: Double) -> String {
        score >= 0.9 ? "very likely" : score >= 0.75 ? "likely" : "possibly"
    }
}
