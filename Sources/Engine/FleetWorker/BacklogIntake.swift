import FleetBroker
import FleetModel
import FleetStore

/// Makes a worker store its jobs in `gaia.backlog` instead of running them. Its definitions only check the payloads.
package struct BacklogIntake: Sendable {
    /// The subsystems whose one definition takes jobs of any type.
    let openSubsystems: Set<String>

    package init(openSubsystems: Set<String>) { self.openSubsystems = openSubsystems }
}

/// An intake counts the attempts of remote workers as its own, and publishes their events. So metrics, alerts
/// and `gaia top` include them.
extension Worker {
    /// The most publications that can wait for the broker before further events are dropped.
    private static let backlogMax = 10_000

    package func announce(
        _ settlement: Settlement, of job: Job, _ ownership: Ownership, on worker: String, took duration: Duration
    ) {
        if let definition = definitions[job.type.name] ?? definitions[job.type.subsystem] {
            jobMetrics.of(definition.type).took(duration, .run)
            jobMetrics.of(definition.type).ended(JobMetrics.Outcome(settlement))
        }
        note(settlement, job.identity, attempt: ownership.attempt) {
            .job(job.identity, attempt: ownership.attempt, traceparent: job.traceparent)
        }
        let events = settlement.events(
            job, attempt: ownership.attempt, worker: worker, took: ownership.age,
            slow: configuration.slow)
        if !events.isEmpty, hasRoomForEvents { feed(.events(events)) }
    }

    /// - Parameter progress: as JSON.
    package func announce(progress: String, of job: Job, attempt: Int) {
        let event = JobEvent(
            .progress, job: job, attempt: attempt, content: ("progress", progress))
        if hasRoomForEvents { feed(.events([event.message()])) }
    }

    private var hasRoomForEvents: Bool { state.withLock { $0.core?.publishing.total ?? 0 } < Self.backlogMax }
}
