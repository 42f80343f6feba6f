import FleetBroker
import FleetModel
import FleetStore

/// In the mode `intake`, a worker counts the attempts of pull workers as its own, and publishes their events. So metrics, alerts
/// and `gaia top` include them.
extension Worker {
    /// The most publications that can wait for the broker before further events are dropped.
    private static let backlogMax = 10_000

    package func announce(_ attempt: PulledAttempt, _ settlement: Settlement) {
        let (job, ownership) = (attempt.job, attempt.ownership)
        if let definition = definitions[job.type.name] ?? definitions[job.type.subsystem] {
            jobMetrics.of(definition.type).took(attempt.duration, .run)
            jobMetrics.of(definition.type).ended(JobMetrics.Outcome(settlement))
        }
        note(settlement, job.identity, attempt: ownership.attempt) {
            .job(job.identity, attempt: ownership.attempt, traceparent: job.traceparent)
        }
        let events = settlement.events(
            job, attempt: ownership.attempt, worker: attempt.worker, took: ownership.age,
            slow: configuration.slow)
        if !events.isEmpty, hasRoomForEvents { feed(.events(events)) }
    }

    /// - Parameter progress: as JSON.
    package func announce(_ attempt: PulledAttempt, progress: String) {
        let event = JobEvent(
            .progress, job: attempt.job, attempt: attempt.ownership.attempt, content: ("progress", progress))
        if hasRoomForEvents { feed(.events([event.message()])) }
    }

    private var hasRoomForEvents: Bool { state.withLock { $0.core?.publishing.total ?? 0 } < Self.backlogMax }
}
