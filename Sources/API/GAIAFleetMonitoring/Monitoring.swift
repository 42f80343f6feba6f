@_exported import FleetObservability
@_exported import GAIAFleet
@_exported import Metrics

/// Serves the health and the metrics of your own service at `admin.listen`, with the same paths and token as `gaia worker`.
///
/// It is in a separate module, `GAIAFleetMonitoring`, because it needs an HTTP server.
///
/// ```
///  your counters ─┬─▶ metrics ─┐
///  Worker ────────┤            ├─▶ /metrics, /health, /readyz, /livez
///  your checks ───┴─▶ health ──┘
/// ```
public struct Monitoring: Sendable {
    private let registry = MetricsRegistry()
    private let health = HealthMonitor()

    /// Creates it without any metrics or checks.
    public init() {}

    /// A backend for swift-metrics. Pass it to `MetricsSystem.bootstrap` before you create a metric. It keeps up to 10,000 series.
    public var metrics: any MetricsFactory { registry }

    /// Sets the description of a metric, for its `HELP` line.
    public func describe(_ metric: String, _ help: String) { registry.describe(metric, help) }

    /// Adds a check of your own. The worker uses the names `broker`, `database`, `claims` and those of its subsystems.
    public func add(_ check: HealthCheck) { health.add([check]) }

    /// Creates a worker that reports here, the HTTP server if `admin.listen` is set, and a tracer if `trace.url` is set. Call it once.
    ///
    /// - Parameters:
    ///   - settings: the servers, and the settings `worker.…` and `admin.…`.
    ///   - definitions: the job types and their handlers.
    ///   - subsystems: more handlers, which have resources. The worker closes them in this order when it ends.
    ///   - logger: gets the worker's log lines.
    /// - Returns: the services for ``FleetService/run(_:groups:_:)``. Put services that your handlers need before them, so that they
    ///   stop later.
    /// - Throws: ``ConfigurationError`` if a setting is missing or invalid.
    public func services(
        _ settings: FleetConfiguration, definitions: [JobDefinition] = [], subsystems: [any Subsystem] = [],
        logger: Logger
    ) throws -> [any Service] {
        let (configuration, logger) = try settings.ownWorker(
            definitions: definitions, subsystems: subsystems, logger: logger, isMonitored: true)
        let exporter = try settings.tracing("worker", configuration.name, registry)
        let worker = Worker(
            configuration, definitions: definitions, subsystems: subsystems, logger: logger, metrics: registry,
            onReady: { health.stage = .serving })
        registry.collect(worker.metrics)
        health.add(worker.health, prefix: "worker")
        let admin = try settings.admin("worker", configuration.name, registry, health, pages: [])
        let services: [(any Service)?] = [exporter, worker, admin]
        return services.compactMap { $0 }
    }
}
