import FleetConfiguration
import FleetModel
import FleetObservability
import FleetWorker
import Logging
import ServiceLifecycle

/// # FleetMonitoring
///
/// Serves the health and the metrics of your own service at `admin.listen`, with the same paths and token as `gaia worker`. It is a
/// separate product because it needs an HTTP server.
///
/// ```
///  your counters ─┬─▶ metrics ─┐
///  Worker ────────┤            ├─▶ /metrics, /health, /readyz, /livez
///  your checks ───┴─▶ health ──┘
/// ```
package struct Monitoring: Sendable {
    /// A backend for swift-metrics. Pass it to `MetricsSystem.bootstrap` before you create a metric.
    package let metrics = MetricsRegistry()
    /// Add your own checks here. The worker uses the names `broker`, `database`, `claims` and those of its subsystems.
    package let health = HealthMonitor()

    package init() {}

    /// Creates a worker that reports here, and the HTTP server if `admin.listen` is set. Call it once.
    ///
    /// - Returns: the services for `FleetService.run`. Put services that your handlers need before them, so that they stop later.
    /// - Throws: `ConfigurationError` if a setting is missing or invalid.
    package func services(
        _ settings: FleetConfiguration, definitions: [JobDefinition], logger: Logger
    ) throws -> [any Service] {
        let configuration = try WorkerConfiguration(settings)
        let worker = Worker(
            configuration, definitions: definitions, logger: logger, metrics: metrics,
            onReady: { health.stage = .serving })
        metrics.collect(worker.metrics)
        health.add(worker.health, prefix: "worker")
        guard let admin = try settings.admin("worker", configuration.name, metrics, health, pages: []) else {
            return [worker]
        }
        return [worker, admin]
    }
}
