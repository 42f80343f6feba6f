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

    var latest: Double { changes.last?.score ?? 0 }

    mutating func set(_ score: Double, at now: Milliseconds) {
        if score != latest { changes.append((now, score)) }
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

/// How often each score came with and without a label.
private struct Samples {
    private var counts: [Double: (labelled: Double, other: Double)] = [:]

    mutating func add(_ score: Double, isLabelled: Bool) {
        if isLabelled {
            counts[score, default: (0, 0)].labelled += 1
        } else {
            counts[score, default: (0, 0)].other += 1
        }
    }

    /// The AUC is the Mann-Whitney statistic.
    var quality: Evaluation.Quality {
        var (wins, labelled, below) = (0.0, 0.0, 0.0)
        for (_, count) in counts.sorted(by: { $0.key < $1.key }) {
            wins += count.labelled * (below + count.other / 2)
            (labelled, below) = (labelled + count.labelled, below + count.other)
        }
        return Evaluation.Quality(
            auc: labelled * below > 0 ? wins / (labelled * below) : nil,
            baseRate: counts.isEmpty ? nil : labelled / (labelled + below))
    }
}

/// How well the detector and simple rules find the labelled struggles. docs/usability-evaluation.md defines the metrics.
///
/// ```
///  SimulatedClass ─▶ file ─▶ EventLog ─▶ ClassReplay ─▶ scores, alerts and episodes of each learner ─▶ Evaluation
/// ```
struct Evaluation {
    enum Method: Int, CaseIterable, Sendable {
        case detector, withoutHelp, idle, errorCount, errorStreak, runningAverage

        var name: String {
            [
                "detector", "detector, no help requests", "idle only", "errors in 5 minutes", "errors in a row",
                "running average",
            ][rawValue]
        }
    }

    /// How well a method agrees with one label.
    struct Quality {
        var auc, baseRate, precision: Double?
    }

    /// One method at one threshold. Nil means that there is nothing to compute the value from.
    struct Row {
        let method: Method
        let threshold, recall, delaySeconds: Double?
        /// For the labelled episodes, and for "3 of the next 5 first tries are wrong".
        let episodes, nextTries: Quality
        let alertsPerHour, alertsPerLearnerHour: Double
        /// By kind: the episodes with an alert.
        let found: [String: Int]
    }

    let classes: Int
    let classHours, learnerHours: Double
    /// By kind.
    let episodes: [String: Int]
    private(set) var atBudget: [Row] = [], atDefault: [Row] = []
    var learnerCount: Int { learners.count }
    private let learners: [ClassReplay.Learner]

    /// - Parameters:
    ///   - events: the oldest first.
    ///   - budget: the most alerts per class hour.
    ///   - progress: gets the step, and how much of how much is done.
    init(_ events: [LabelledEvent], budget: Double, progress: (String, Int, Int) -> Void = { _, _, _ in })
        throws
    {
        var replays: [String: ClassReplay] = [:]
        var cohorts: [[String]: CohortReplay] = [:]
        for (index, labelled) in events.enumerated() {
            if index % 1_000 == 999 { progress("replaying", index, events.count) }
            let event = labelled.event
            let item = event.kind == .correct || event.kind == .error ? event.item : nil
            let cohort = item.flatMap { cohorts[[event.lesson, $0], default: CohortReplay()].add(event) }
            replays[event.classID, default: ClassReplay(budget: budget)].add(labelled, cohort: cohort)
        }
        for id in Array(replays.keys) { replays[id]?.review(until: .max) }
        classes = replays.count
        learners = replays.values.flatMap(\.learners.values)
        let covered = replays.values.map { Self.length(of: $0.learners.values.flatMap(\.sessions)) }
        classHours = Double(covered.reduce(0, +)) / 3_600_000
        learnerHours = Double(learners.map { Self.length(of: $0.sessions) }.reduce(0, +)) / 3_600_000
        episodes = Dictionary(learners.flatMap(\.episodes).map { ($0.kind, 1) }, uniquingKeysWith: +)
        guard classHours > 0 else { throw InvalidLog("no learner has events at two times within ten minutes") }

        for method in Method.allCases {
            progress("comparing", method.rawValue, Method.allCases.count)
            let threshold = threshold(of: method, alertsMax: budget * classHours)
            atBudget.append(
                row(method, threshold) { $0.scores[method.rawValue].alerts(threshold: threshold ?? .infinity) })
            guard method == .detector || method == .withoutHelp else { continue }
            atDefault.append(row(method, Detector.thresholdDefault) { $0.alerts[method.rawValue] })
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
        var best: (threshold: Double?, alerts: Int) = (nil, 0)
        let steps = Set(traces.flatMap { $0.changes.map { Int($0.score * 200 + 1e-6) } })
        for threshold in steps.sorted(by: >).map({ Double($0) / 200 }) where threshold > 0 {
            let alerts = traces.reduce(0) { $0 + $1.alerts(threshold: threshold).count }
            if Double(alerts) > alertsMax { break }
            if alerts > best.alerts { best = (threshold, alerts) }
        }
        return best.threshold
    }

    private func afterFirstTries(_ method: Method) -> Samples {
        var samples = Samples()
        for learner in learners {
            for (index, one) in learner.firstTries.enumerated() {
                guard let label = learner.missesMost(from: index + 1) else { break }
                samples.add(one.scores[method.rawValue], isLabelled: label)
            }
        }
        return samples
    }

    private func atReviews(_ method: Method) -> Samples {
        var samples = Samples()
        for learner in learners {
            var (changes, episodes, score) = (learner.scores[method.rawValue].changes[...], learner.episodes[...], 0.0)
            for session in learner.sessions {
                let first = ClassReplay.review(after: session.lowerBound)
                for now in stride(from: first, through: session.upperBound, by: Int(ClassReplay.reviewPeriod)) {
                    while let next = changes.first, next.at <= now { score = changes.removeFirst().score }
                    episodes = episodes.drop { $0.end < now }
                    samples.add(score, isLabelled: episodes.first?.contains(now) == true)
                }
            }
        }
        return samples
    }

    private func row(_ method: Method, _ threshold: Double?, alerts: (ClassReplay.Learner) -> [Milliseconds]) -> Row {
        var forecasts: [Bool] = []
        var (total, right, delays, found) = (0, 0, [Milliseconds](), [String: Int]())
        for learner in learners {
            let times = alerts(learner)
            total += times.count
            right += times.count { time in learner.episodes.contains { $0.contains(time) } }
            forecasts += times.compactMap { time in
                learner.firstTries.firstIndex { $0.at > time }.flatMap(learner.missesMost)
            }
            for episode in learner.episodes {
                guard let first = times.first(where: episode.contains) else { continue }
                delays.append(first - episode.start)
                found[episode.kind, default: 0] += 1
            }
        }
        func share(_ part: Int, _ whole: Int) -> Double? { whole > 0 ? Double(part) / Double(whole) : nil }
        delays.sort()
        let (lower, upper) = ((delays.count - 1) / 2, delays.count / 2)
        var (labelled, next) = (atReviews(method).quality, afterFirstTries(method).quality)
        (labelled.precision, next.precision) = (share(right, total), share(forecasts.count { $0 }, forecasts.count))
        return Row(
            method: method, threshold: threshold, recall: share(delays.count, episodes.values.reduce(0, +)),
            delaySeconds: delays.isEmpty ? nil : Double(delays[lower] + delays[upper]) / 2_000,
            episodes: labelled, nextTries: next, alertsPerHour: Double(total) / classHours,
            alertsPerLearnerHour: Double(total) / learnerHours,
            found: found)
    }
}
