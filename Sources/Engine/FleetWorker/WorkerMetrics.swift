import FleetBroker
import FleetBrokerHealth
import FleetObservability
import FleetStore

extension Worker {
    /// Counters since the start of this worker, and its lease and connections, for `MetricsRegistry.collect(_:)`.
    package func metrics() -> [MetricSample] {
        jobSamples + stateSamples + publishing.samples() + LinkStatus.samples(of: consumer.links)
            + publisher.samples(part: "worker")
            + databaseRecord.samples(pool)
    }

    package var jobSamples: [MetricSample] {
        // `gaia up` has a worker and an intake in one process.
        let part = configuration.mode == .intake ? "web" : "worker"
        return WorkerCounters.Event.allCases.map { event in
            MetricSample(
                "gaia_worker_jobs_total", .counter, help: "Jobs and deliveries of this worker, by outcome.",
                [("part", part), ("what", event.rawValue)], value: Double(counters[event]))
        }
    }

    private var stateSamples: [MetricSample] {
        func gauge(_ name: String, _ help: String, _ value: Double) -> MetricSample {
            MetricSample(name, .gauge, help: help, value: value)
        }
        let waits = [
            gauge(
                "gaia_worker_claims_stalled_seconds",
                "How long the worker has had jobs and free slots without claiming any; 0 while it claims.",
                (claimStall ?? .zero) / .seconds(1)),
            gauge(
                "gaia_worker_limit_waiters", "Running jobs that wait for a limit of the fleet.", Double(limits.waiting)),
        ]
        guard let lease = state.withLock({ $0.core?.lease }) else { return waits }
        return waits + [
            gauge(
                "gaia_worker_lease_held", "Whether the worker has its lease, so that it can own jobs.",
                lease.owner == nil ? 0 : 1),
            gauge(
                "gaia_worker_lease_age_seconds", "Time since the lease was last renewed.",
                (.now - lease.renewedAt) / .seconds(1)),
            MetricSample(
                "gaia_worker_lease_losses_total", .counter,
                help: "Leases that were lost. Each time all running jobs were cancelled.", value: Double(lease.losses)),
        ]
    }
}
