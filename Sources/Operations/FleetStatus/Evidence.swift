/// Holds back the alarms that a healthy fleet can have for a moment, until all samples have had them for a while.
///
/// For example, a busy broker can report that a queue has no consumers, and a new worker has its lease before it consumes.
package struct Evidence: Sendable {
    /// When each of these alarms was first seen, and how many samples have had it since.
    private var seen: [String: (since: Double, samples: Int)] = [:]
    /// The alarms that must not be shown yet.
    private(set) var unconfirmed: Set<String> = []

    /// The pause between the samples of a command that asks only once.
    private static let pause: Duration = .seconds(1)

    package init() {}

    /// - Parameter now: in seconds.
    mutating func add(_ alarms: [Alarm], at now: Double) {
        let before = seen
        seen = [:]
        for name in alarms.compactMap(\.passingState) {
            seen[name] = before[name].map { ($0.since, $0.samples + 1) } ?? (now, 1)
        }
        let young = seen.filter {
            now - $0.value.since < Thresholds.lastingSeconds || $0.value.samples < Thresholds.lastingSamples
        }
        unconfirmed = Set(young.keys)
    }

    /// Whether an alarm can be shown. One that no sample has had yet cannot.
    package func confirms(_ alarm: Alarm) -> Bool {
        alarm.passingState.map { seen[$0] != nil && !unconfirmed.contains($0) } ?? true
    }

    /// Takes samples until the alarms of the first have lasted or passed. A fleet without such alarms is sampled once.
    ///
    /// - Returns: the last sample, and what it proves together with the others.
    package static func gather<Sample>(
        _ sample: () async throws -> Sample, alarms: (Sample) -> [Alarm]
    ) async rethrows -> (sample: Sample, evidence: Evidence) {
        let start = ContinuousClock.now
        var (last, evidence) = (try await sample(), Evidence())
        evidence.add(alarms(last), at: 0)
        var open = evidence.unconfirmed
        // Only cancellation ends the sleep early.
        while !open.isEmpty, (try? await Task.sleep(for: pause)) != nil {
            last = try await sample()
            evidence.add(alarms(last), at: (.now - start) / .seconds(1))
            open.formIntersection(evidence.unconfirmed)
        }
        return (last, evidence)
    }
}

extension Alarm {
    /// Names the alarm across samples, if it can be a passing state. The other alarms have an age of their own, such as that of a lease.
    fileprivate var passingState: String? {
        guard let fault, [.consumerMissing, .webAbsent, .leaderAbsent, .tableLocked].contains(fault) else { return nil }
        return "\(fault) \(place)"
    }
}
