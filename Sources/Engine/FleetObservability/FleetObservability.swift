/// # FleetObservability
///
/// Metrics, health and logs of a running process.
///
/// ```
///  subsystems ── swift-metrics (Counter, Timer, …) ──▶ MetricsRegistry ──▶ text ──▶ GET /metrics
///  worker, process ── collectors, called for each request ─┘
/// ```
///
/// Subsystems record metrics with swift-metrics and do not depend on this module, so your own service can use a different metrics
/// backend. Metrics are not stored. After a restart, counters start at zero, which Prometheus detects.
enum FleetObservabilityOverview {}
