import CoreMetrics
import FleetObservability
import FleetStore
import Synchronization

/// Whether a dispatcher leads, and what it has done as leader, for metrics and health.
///
/// Alerts read gauges that the leader measures in the ledger. A counter would not do: Prometheus misses an event that comes before
/// its first scrape of a process, or after its last.
package final class LeadershipRecord: Sendable {
    /// What the leader counts; the raw values are labels of a metric.
    package enum JobAction: String, CaseIterable {
        case republished
        case removed, rescued, scheduled, staged
        case workersEnded = "workers-ended"
    }

    package struct Duty: Sendable {
        package var lastSuccess: ContinuousClock.Instant?
        package var error: String?
    }

    private struct State {
        var term: Int64?
        var since = ContinuousClock.now
        var terms = 0
        var duties: [String: Duty] = [:]
        /// The gauges of the whole fleet, by the duty or the kind of row that they come from.
        var fleet: [String: [MetricSample]] = [:]
    }

    /// If a duty has had no successful round for this long, the health check warns. The pause between rounds can be a minute.
    static let lateness: Duration = .seconds(150)

    package let factory: any MetricsFactory
    private let state = Mutex(State())
    private let counters: [JobAction: Counter]

    package init(_ factory: any MetricsFactory) {
        self.factory = factory
        counters = JobAction.allCases.reduce(into: [:]) {
            $0[$1] = Counter(label: "gaia_dispatcher_jobs_total", dimensions: [("what", $1.rawValue)], factory: factory)
        }
    }

    // MARK: Recording

    package func begin(_ term: Int64) {
        state.withLock { state in
            (state.term, state.since, state.duties, state.fleet) = (term, .now, [:], [:])
            state.terms += 1
        }
    }

    package func end() { state.withLock { ($0.term, $0.since, $0.fleet) = (nil, .now, [:]) } }

    package func done(_ duty: String, _ duration: Duration) {
        state.withLock { $0.duties[duty] = Duty(lastSuccess: .now) }
        Timer(label: "gaia_dispatcher_duty_seconds", dimensions: [("duty", duty)], factory: factory).took(duration)
    }

    package func failed(_ duty: String, _ error: String) {
        state.withLock { $0.duties[duty, default: Duty()].error = error }
    }

    /// Counts jobs or workers.
    package func count(_ action: JobAction, _ count: Int) { counters[action]?.increment(by: count) }

    /// Reports these gauges as `gaia_fleet_NAME`, until the duty measures again or the term ends.
    package func measured(by duty: String, _ gauges: [(name: String, help: String, value: Double)]) {
        let samples = gauges.map { name, help, value in
            MetricSample("gaia_fleet_\(name)", .gauge, help: "\(help) Only the leader reports it.", value: value)
        }
        state.withLock { if $0.term != nil { $0.fleet[duty] = samples } }
    }

    package typealias RowGauge<Row> = (name: String, help: String, value: (Row) -> Double)

    /// Reports a series of each gauge for each row.
    package func report<Row>(
        _ gauges: [RowGauge<Row>], as prefix: String, by label: String, of rows: [Row], name: (Row) -> String
    ) {
        report(Self.samples(gauges, prefix, rows) { [(label, name($0))] }, of: Row.self)
    }

    /// Reports these samples, until rows of the same kind are measured again or the term ends.
    package func report<Row>(_ samples: [MetricSample], of _: Row.Type) {
        state.withLock { if $0.term != nil { $0.fleet["\(Row.self)"] = samples } }
    }

    package static func samples<Row>(
        _ gauges: [RowGauge<Row>], _ prefix: String, _ rows: [Row], labels: (Row) -> [(String, String)]
    ) -> [MetricSample] {
        gauges.flatMap { gauge in
            rows.map {
                MetricSample(
                    "\(prefix)_\(gauge.name)", .gauge, help: "\(gauge.help) Only the leader reports it.", labels($0),
                    value: gauge.value($0))
            }
        }
    }

    // MARK: Reading

    /// The current term, if this dispatcher leads, and its duties.
    package var now: (term: Int64?, duties: [String: Duty]) { state.withLock { ($0.term, $0.duties) } }

    package var health: ComponentHealth {
        let state = state.withLock { $0 }
        var health = ComponentHealth(.pass, facts: ["leads": .flag(state.term != nil)])
        guard let term = state.term else { return health }
        health.facts["term"] = .number(Double(term))
        health.lastSuccess = state.duties.values.compactMap(\.lastSuccess).max()
        for (name, duty) in state.duties.sorted(by: { $0.key < $1.key }) {
            let age = .now - (duty.lastSuccess ?? state.since)
            health.facts["duty_\(name)_age_s"] = .number(age / .seconds(1))
            if age > Self.lateness {
                let reason = duty.error.map { ": \($0)" } ?? ""
                health.worsen(
                    .warn, "the duty '\(name)' has not succeeded for \(Int(age / .seconds(1))) s\(reason)")
            }
        }
        return health
    }

    package func samples() -> [MetricSample] {
        let state = state.withLock { $0 }
        var samples = [
            MetricSample(
                "gaia_dispatcher_leads", .gauge, help: "Whether this dispatcher leads.",
                value: state.term == nil ? 0 : 1),
            MetricSample(
                "gaia_dispatcher_terms_total", .counter, help: "How often this dispatcher became the leader.",
                value: Double(state.terms)),
        ]
        guard state.term != nil else { return samples }
        samples += state.duties.map { name, duty in
            MetricSample(
                "gaia_dispatcher_duty_age_seconds", .gauge,
                help: "Time since the last successful round of a duty. Only the leader reports it.",
                [("duty", name)], value: (.now - (duty.lastSuccess ?? state.since)) / .seconds(1))
        }
        return samples + state.fleet.sorted { $0.key < $1.key }.flatMap(\.value)
    }
}
