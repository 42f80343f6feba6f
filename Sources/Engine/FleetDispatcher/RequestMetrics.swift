import CoreMetrics
import FleetModel

/// Counts enqueue requests, and their jobs by status.
struct RequestMetrics: Sendable {
    private let lines: [EnqueueResult.Status: Counter]
    private let requests: Counter
    private let refused: Counter

    init(_ factory: any MetricsFactory) {
        lines = EnqueueResult.Status.allCases.reduce(into: [:]) {
            $0[$1] = Counter(label: "gaia_enqueue_jobs_total", dimensions: [("status", $1.rawValue)], factory: factory)
        }
        requests = Counter(
            label: "gaia_enqueue_requests_total", dimensions: [("outcome", "answered")], factory: factory)
        refused = Counter(label: "gaia_enqueue_requests_total", dimensions: [("outcome", "refused")], factory: factory)
    }

    func answered(_ answer: [EnqueueResult]) {
        requests.increment()
        for line in answer { lines[line.status]?.increment() }
    }

    func wasRefused() { refused.increment() }
}
