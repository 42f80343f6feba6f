/// A time in which a learner really struggles.
struct Episode {
    let kind: String
    let start: Milliseconds
    var end: Milliseconds

    func contains(_ time: Milliseconds) -> Bool { start <= time && time <= end }
}

/// The score of one learner over time.
struct ScoreTrace {
    private(set) var changes: [(at: Milliseconds, score: Double)] = []

    mutating func set(_ score: Double, at now: Milliseconds) {
        if score != changes.last?.score ?? 0 { changes.append((now, score)) }
    }

    /// One rule for all methods: an alert when the score reaches the threshold. The next one needs a fall below it, and the cool-down.
    func alerts(threshold: Double) -> [Milliseconds] {
        var (alerts, hasAlert, allowedAt) = ([Milliseconds](), false, Milliseconds.min)
        for (index, change) in changes.enumerated() {
            if change.score < threshold {
                if hasAlert { (hasAlert, allowedAt) = (false, change.at + Detector.coolDown) }
            } else if !hasAlert, index + 1 == changes.count || allowedAt < changes[index + 1].at {
                alerts.append(max(change.at, allowedAt))
                hasAlert = true
            }
        }
        return alerts
    }
}

/// How well the detector and simple rules find the labelled struggles. docs/usability-evaluation.md defines the metrics.
///
/// ```
///  SimulatedClass ─▶ file ─▶ EventLog ─▶ ClassReplay ─▶ scores, alerts and episodes of each learner ─▶ Evaluation
/// ```
package struct Evaluation {
    package enum Method: Int, CaseIterable, Sendable {
        case detector, withoutHelp, idle, errorCount, errorStreak

        package var name: String {
            ["detector", "detector, no help requests", "idle only", "errors in 5 minutes", "errors in a row"][rawValue]
        }
    }

    /// One method at one threshold. Nil means that there is nothing to compute the value from.
    package struct Row {
        package let method: Method
        package let threshold, auc, precision, recall, delaySeconds: Double?
        package let alertsPerHour, falseAlertsPerHour: Double
        /// By kind: the episodes with an alert.
        package let found: [String: Int]
    }

    package let classes: Int
    package let classHours: Double
    /// By kind.
    package let episodes: [String: Int]
    package private(set) var atBudget: [Row] = [], atDefault: [Row] = []
    package var learnerCount: Int { learners.count }
    private let learners: [ClassReplay.Learner]

    /// - Parameters:
    ///   - events: the oldest first.
    ///   - budget: the most alerts per class hour.
    ///   - progress: gets the step, and how much of how much is done.
    package init(_ events: [LabelledEvent], budget: Double, progress: (String, Int, Int) -> Void = { _, _, _ in })
        throws
    {
        var replays: [String: ClassReplay] = [:]
        var cohorts: [[String]: CohortReplay] = [:]
        for (index, labelled) in events.enumerated() {
            if index % 1_000 == 999 { progress("replaying", index, events.count) }
            let event = labelled.event
            let item = event.kind == .correct || event.kind == .error ? event.item : nil
            let cohort = item.flatMap { cohorts[[event.lesson, $0], default: CohortReplay()].add(event) }
            replays[event.classID, default: ClassReplay()].add(labelled, cohort: cohort)
        }
        for id in Array(replays.keys) { replays[id]?.review(until: .max) }
        classes = replays.count
        learners = replays.values.flatMap(\.learners.values)
        let covered = replays.values.map { Self.length(of: $0.learners.values.flatMap(\.sessions)) }
        classHours = Double(covered.reduce(0, +)) / 3_600_000
        episodes = Dictionary(learners.flatMap(\.episodes).map { ($0.kind, 1) }, uniquingKeysWith: +)
        guard classHours > 0 else { throw InvalidLog("no learner has events at two times within ten minutes") }

        for method in Method.allCases {
            progress("comparing", method.rawValue, Method.allCases.count)
            let (auc, threshold) = (auc(of: method), threshold(of: method, alertsMax: budget * classHours))
            atBudget.append(
                row(method, threshold, auc) { $0.scores[method.rawValue].alerts(threshold: threshold ?? .infinity) })
            guard method == .detector || method == .withoutHelp else { continue }
            atDefault.append(row(method, Detector.thresholdDefault, auc) { $0.alerts[method.rawValue] })
        }
    }

    /// Overlaps count once.
    private static func length(of spans: [ClosedRange<Milliseconds>]) -> Milliseconds {
        var (total, end) = (Milliseconds(0), Milliseconds.min)
        for span in spans.sorted(by: { $0.lowerBound < $1.lowerBound }) where span.upperBound > end {
            (total, end) = (total + span.upperBound - max(end, span.lowerBound), span.upperBound)
        }
        return total
    }

    /// It does not use the labels. It searches from the top, because a very low threshold has few alerts too: they never end.
    private func threshold(of method: Method, alertsMax: Double) -> Double? {
        let traces = learners.map { $0.scores[method.rawValue] }
        return Set(traces.flatMap { $0.changes.map(\.score) }).sorted(by: >).prefix { score in
            score > 0 && Double(traces.reduce(0) { $0 + $1.alerts(threshold: score).count }) <= alertsMax
        }.last
    }

    /// The Mann-Whitney statistic over all reviews during sessions.
    private func auc(of method: Method) -> Double? {
        var counts: [Double: (struggling: Double, other: Double)] = [:]
        for learner in learners {
            var (changes, episodes, score) = (learner.scores[method.rawValue].changes[...], learner.episodes[...], 0.0)
            for session in learner.sessions {
                let first = ClassReplay.review(after: session.lowerBound)
                for now in stride(from: first, through: session.upperBound, by: Int(ClassReplay.reviewPeriod)) {
                    while let next = changes.first, next.at <= now { score = changes.removeFirst().score }
                    episodes = episodes.drop { $0.end < now }
                    if episodes.first?.contains(now) == true {
                        counts[score, default: (0, 0)].struggling += 1
                    } else {
                        counts[score, default: (0, 0)].other += 1
                    }
                }
            }
        }
        var (wins, struggling, below) = (0.0, 0.0, 0.0)
        for (_, count) in counts.sorted(by: { $0.key < $1.key }) {
            wins += count.struggling * (below + count.other / 2)
            (struggling, below) = (struggling + count.struggling, below + count.other)
        }
        return struggling * below > 0 ? wins / (struggling * below) : nil
    }

    private func row(
        _ method: Method, _ threshold: Double?, _ auc: Double?, alerts: (ClassReplay.Learner) -> [Milliseconds]
    ) -> Row {
        var (total, right, delays, found) = (0, 0, [Milliseconds](), [String: Int]())
        for learner in learners {
            let times = alerts(learner)
            total += times.count
            right += times.count { time in learner.episodes.contains { $0.contains(time) } }
            for episode in learner.episodes {
                guard let first = times.first(where: episode.contains) else { continue }
                delays.append(first - episode.start)
                found[episode.kind, default: 0] += 1
            }
        }
        func share(_ part: Int, _ whole: Int) -> Double? { whole > 0 ? Double(part) / Double(whole) : nil }
        delays.sort()
        let (lower, upper) = ((delays.count - 1) / 2, delays.count / 2)
        return Row(
            method: method, threshold: threshold, auc: auc, precision: share(right, total),
            recall: share(delays.count, episodes.values.reduce(0, +)),
            delaySeconds: delays.isEmpty ? nil : Double(delays[lower] + delays[upper]) / 2_000,
            alertsPerHour: Double(total) / classHours, falseAlertsPerHour: Double(total - right) / classHours,
            found: found)
    }
}
