import CoreMetrics
import FleetObservability
import HTTPTypes
import Synchronization

/// Counts and times the requests of `gaia web`. No label has text that a client chooses, so the number of series is bounded.
final class WebMetrics: Sendable {
    /// What the responder has learned about a request.
    struct Labels {
        /// The path with its placeholders. Nil if it is no page, and no route has this path and method.
        var route: String?
        /// Whether the client has asked to wait.
        var waits = false
    }

    private struct Key: Hashable {
        let route, method: String
        let status: Int
    }

    private let factory: any MetricsFactory
    private let series = Mutex<[Key: (requests: Counter, time: Timer?)]>([:])
    /// For the alert. A series of requests appears with its first request, so Prometheus sees no increase for that one.
    private let errors: Counter

    private static let methods: [HTTPRequest.Method] = [.get, .head, .post, .put, .patch, .delete, .options]

    init(_ factory: any MetricsFactory) {
        self.factory = factory
        errors = Counter(label: "gaia_web_errors_total", factory: factory)
    }

    /// - Parameter took: until the head of the response was ready, so the life of a stream is not included.
    func answered(_ method: HTTPRequest.Method, _ labels: Labels, status: Int, took: Duration) {
        let key = Key(
            route: labels.route ?? "other", method: Self.methods.contains(method) ? method.rawValue : "other",
            status: status)
        let (requests, time) = series.withLock { series in
            if let known = series[key] { return known }
            let made = make(key)
            series[key] = made
            return made
        }
        requests.increment()
        if status >= 500, !["/health", "/healthz"].contains(key.route) { errors.increment() }
        if !labels.waits { time?.took(took) }
    }

    private func make(_ key: Key) -> (requests: Counter, time: Timer?) {
        let labels = [("route", key.route), ("method", key.method)]
        // Anybody can cause refusals. Most are instant, and those of the sign-in are delayed on purpose.
        let isRefusal = (400..<500).contains(key.status)
        return (
            Counter(
                label: "gaia_web_requests_total", dimensions: labels + [("status", "\(key.status)")], factory: factory),
            isRefusal ? nil : Timer(label: "gaia_web_request_seconds", dimensions: labels, factory: factory)
        )
    }
}
