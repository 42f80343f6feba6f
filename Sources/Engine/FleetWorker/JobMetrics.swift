import CoreMetrics
import FleetModel
import FleetObservability
import FleetStore
import Synchronization

/// Metrics of a worker's jobs, by type: how they ended, and how long each stage took.
///
/// ```
///  published ──queued──▶ delivered ──claim──▶ claimed ──run──▶ handler ended ──settle──▶ acknowledged
/// ```
///
/// Each job is counted five times. So the counters of its type are looked up once, when its message is parsed.
package final class JobMetrics: Sendable {
    enum Stage: Int, CaseIterable {
        /// In the broker's queue, if the message says when it was published.
        case queued
        /// In this worker, waiting for a slot and the ledger's answer.
        case claim
        case run
        /// Until the outcome is in the ledger, the result confirmed, and the delivery acknowledged.
        case settle
    }

    enum Outcome: String, CaseIterable {
        case succeeded, retried, snoozed, suspended, discarded, cancelled, indeterminate, fenced, limited
        case handedBack = "handed-back"

        init(_ settlement: Settlement) {
            self =
                switch settlement {
                case .succeed, .succeedWithoutOutput: .succeeded
                case .retry: .retried
                case .snooze: .snoozed
                case .suspend: .suspended
                case .discard: .discarded
                case .cancel: .cancelled
                case .markIndeterminate: .indeterminate
                case .handBack: .handedBack
                case .awaitLimit: .limited
                }
        }
    }

    /// The metrics of one type. Created with its first job, so that a type that never runs here has no histograms.
    package final class OfType: Sendable {
        /// One for each stage.
        private let timers: [Timer]
        private let outcomes: [Outcome: Counter]
        /// For the worker's report.
        fileprivate let report = Mutex((counters: SubsystemCounters(), lastSuccess: ContinuousClock.Instant?.none))

        fileprivate init(_ type: JobType, _ factory: any MetricsFactory) {
            let labels = JobMetrics.labels(type)
            timers = Stage.allCases.map {
                Timer(label: "gaia_job_stage_seconds", dimensions: labels + [("stage", "\($0)")], factory: factory)
            }
            outcomes = JobMetrics.outcomes(labels, factory)
        }

        func took(_ duration: Duration, _ stage: Stage) {
            timers[stage.rawValue].took(duration)
            switch stage {
            case .queued: report.withLock { $0.counters.queued.add(duration) }
            case .run: report.withLock { $0.counters.run.add(duration) }
            case .claim, .settle: break
            }
        }

        func ended(_ outcome: Outcome) {
            outcomes[outcome]?.increment()
            report.withLock { report in
                switch outcome {
                case .succeeded, .cancelled, .discarded, .indeterminate: report.counters.ended += 1
                case .retried: report.counters.retried += 1
                case .snoozed, .suspended, .fenced, .handedBack, .limited: break
                }
                if outcome == .discarded || outcome == .indeterminate { report.counters.failed += 1 }
                if outcome == .succeeded { report.lastSuccess = .now }
            }
        }
    }

    private let factory: any MetricsFactory
    /// By type name.
    private let types = Mutex<[String: OfType]>([:])
    /// The number of jobs in a statement or in a batch of messages.
    let claimed, completed, published: Recorder

    /// - Parameter types: the types that run here. Their counters start at zero. Prometheus sees no increase when a counter first
    ///   appears with the value 1, so an alert would miss the first lost job.
    package init(_ factory: any MetricsFactory, types: some Sequence<JobType> = []) {
        self.factory = factory
        for type in types { _ = Self.outcomes(Self.labels(type), factory) }
        func recorder(_ stage: String) -> Recorder {
            Recorder(label: "gaia_worker_batch_jobs", dimensions: [("stage", stage)], factory: factory)
        }
        (claimed, completed, published) = (recorder("claim"), recorder("complete"), recorder("publish"))
    }

    private static func labels(_ type: JobType) -> [(String, String)] {
        [("subsystem", type.subsystem), ("type", type.name)]
    }

    private static func outcomes(_ labels: [(String, String)], _ factory: any MetricsFactory) -> [Outcome: Counter] {
        Outcome.allCases.reduce(into: [:]) {
            $0[$1] = Counter(
                label: "gaia_jobs_total", dimensions: labels + [("outcome", $1.rawValue)], factory: factory)
        }
    }

    /// Counts an attempt that the leader has ended in place of its worker.
    package static func count(_ settlement: Settlement, of type: JobType, in factory: any MetricsFactory) {
        outcomes(labels(type), factory)[Outcome(settlement)]?.increment()
    }

    func countUnstorableOutput(of subsystem: String) {
        Counter(label: "gaia_outputs_unstorable_total", dimensions: [("subsystem", subsystem)], factory: factory)
            .increment()
    }

    func of(_ type: JobType) -> OfType {
        types.withLock { types in
            if let known = types[type.name] { return known }
            let made = OfType(type, factory)
            types[type.name] = made
            return made
        }
    }

    private func reports(of subsystem: String) -> [(counters: SubsystemCounters, lastSuccess: ContinuousClock.Instant?)]
    {
        types.withLock { $0 }.filter { $0.key.hasPrefix("\(subsystem).") }.map { $0.value.report.withLock(\.self) }
    }

    func counters(of subsystem: String) -> SubsystemCounters {
        reports(of: subsystem).reduce(into: SubsystemCounters()) { $0.add($1.counters) }
    }

    /// When a job of a subsystem last succeeded here.
    func lastSuccess(of subsystem: String) -> ContinuousClock.Instant? {
        reports(of: subsystem).compactMap(\.lastSuccess).max()
    }
}
