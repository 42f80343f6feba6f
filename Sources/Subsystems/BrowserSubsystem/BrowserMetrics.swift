import FleetModel
import Metrics
import SubsystemKit

/// The metrics of the handlers. The pool has its own.
struct BrowserMetrics: Sendable {
    enum Job: String, CaseIterable { case visit, script }

    /// Parts of a job that are measured separately.
    enum Stage: String, CaseIterable {
        /// Opening the page, until it counts as loaded.
        case navigate
        /// Reading the requested data from the page.
        case collect
        /// A screenshot or PDF, until its file is complete.
        case capture
    }

    private let factory: any MetricsFactory
    /// Jobs that have a tab or wait for one.
    private let active: Meter
    /// The time of whole jobs, by type.
    private let seconds: [Job: Timer]
    private let stages: [Stage: Timer]
    /// Bytes of results written to files.
    private let fileBytes: Counter

    init(_ factory: any MetricsFactory) {
        self.factory = factory
        active = Meter(label: "gaia_browser_active", factory: factory)
        seconds = Dictionary(label: "type") {
            Timer(label: "gaia_browser_job_seconds", dimensions: $0, factory: factory)
        }
        stages = Dictionary(label: "stage") {
            Timer(label: "gaia_browser_stage_seconds", dimensions: $0, factory: factory)
        }
        fileBytes = Counter(label: "gaia_browser_file_bytes_total", factory: factory)
    }

    /// Runs a job, counts it by type and outcome, and measures its time.
    func measuring<Value>(_ job: Job, _ body: () async throws -> Value) async throws -> Value {
        let begin = ContinuousClock.now
        var outcome = "succeeded"
        active.increment()
        defer {
            let labels = [("type", job.rawValue), ("outcome", outcome)]
            Counter(label: "gaia_browser_jobs_total", dimensions: labels, factory: factory).increment()
            active.decrement()
            seconds[job]?.record(duration: ContinuousClock.now - begin)
        }
        do { return try await body() } catch {
            let failure = JobFailure(error)
            outcome = failure.code == "cancelled" ? "cancelled" : failure.kind.name
            throw error
        }
    }

    func timing<Value>(_ stage: Stage, _ body: () async throws -> Value) async rethrows -> Value {
        let begin = ContinuousClock.now
        defer { stages[stage]?.record(duration: ContinuousClock.now - begin) }
        return try await body()
    }

    func wroteFile(_ bytes: Int64) { fileBytes.increment(by: bytes) }
}
