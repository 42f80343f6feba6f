import CoreMetrics
import FleetObservability
import PostgresClient
import Synchronization

/// Health and metrics of a process's database pool.
package final class DatabaseRecord: Sendable {
    private struct State {
        var failures = 0
        var lastSuccess: ContinuousClock.Instant?
    }

    private let state = Mutex(State())
    /// The owner of the pool, such as `worker`.
    private let part: String
    private let timer: CoreMetrics.Timer

    package init(part: String, metrics: any MetricsFactory) {
        self.part = part
        timer = Timer(label: "gaia_database_seconds", dimensions: [("part", part)], factory: metrics)
    }

    /// For the pool's `onAnswer`.
    package func note(_ duration: Duration, _ error: PostgresError?) {
        timer.took(duration)
        state.withLock { state in
            switch error?.kind {
            // An error from the server is an answer too.
            case nil, .server, .decoding: state.lastSuccess = .now
            case .cancelled: break
            default: state.failures += 1
            }
        }
    }

    /// Checks that the database answers, and reports the state of the pool.
    package func health(_ pool: PostgresPool) async -> ComponentHealth {
        var health = ComponentHealth(.pass)
        do {
            // The ping would wait for a connection for longer than a health check can take, and so hide the reason.
            if let refusal = pool.status.refusal { throw refusal }
            try await pool.execute(SQL.ping())
        } catch {
            health.worsen(
                .fail, "the database does not answer: \(error); check that it is running, and check database.url")
        }
        let status = pool.status
        health.facts["connections"] = .number(Double(status.connected))
        health.facts["connections_busy"] = .number(Double(status.busy))
        health.facts["waiting"] = .number(Double(status.waiting))
        health.lastSuccess = state.withLock { $0.lastSuccess }
        return health
    }

    /// For `MetricsRegistry.collect(_:)`.
    package func samples(_ pool: PostgresPool) -> [MetricSample] {
        let status = pool.status
        return [
            MetricSample(
                "gaia_database_connections", .gauge, help: "Connections of the pool, by state.",
                [("part", part), ("state", "busy")], value: Double(status.busy)),
            MetricSample(
                "gaia_database_connections", .gauge, help: "Connections of the pool, by state.",
                [("part", part), ("state", "idle")], value: Double(max(0, status.connected - status.busy))),
            MetricSample(
                "gaia_database_waiting", .gauge, help: "Calls that wait for a connection of the pool.",
                [("part", part)], value: Double(status.waiting)),
            MetricSample(
                "gaia_database_failures_total", .counter,
                help: "Calls without an answer: the database was unreachable or too slow.",
                [("part", part)], value: Double(state.withLock { $0.failures })),
        ]
    }
}
