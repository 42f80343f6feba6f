import FleetModel
import Metrics
import PostgresClient
import Synchronization

/// # UsabilitySubsystem
///
/// Stores what learners do, and finds those who struggle. docs/how-to/usability.md describes it for users.
///
/// ```
///  app ──record─▶ backlog ─▶ one transaction: lock learners ▶ store events ▶ Detector ▶ alert ▶ gaia.outbox
///  leader ─review─▶                                                                                 │
///                                         teacher's page ◀── gaia web ◀── gaia.events ◀── leader ◀──┘
/// ```
///
/// `Detector` decides, and ``UsabilityStore`` reads and writes. The rules for alerts, consent and retention are SQL functions in
/// Schema/functions.sql.
package final class UsabilitySubsystem: Subsystem {
    /// How long `gaia status` mentions rejected events.
    private static let noticeTime: Duration = .seconds(3_600)
    package static let timeout: Duration = .seconds(60)
    /// More jobs would only wait for a connection, while other workers could run them.
    static let slotsMax = 32

    private let settings: UsabilitySettings
    private let fleet: FleetWideSettings
    private let turns = BatchTurns()
    private let pool: @Sendable () -> PostgresPool
    /// By outcome. They start at zero, so that Prometheus sees their first increase.
    private let events: [String: Counter]
    private let rejection = Mutex<(notice: String, until: ContinuousClock.Instant)?>(nil)

    /// - Parameter pool: is called for each job, so a worker without such jobs needs no connections.
    package init(
        _ settings: UsabilitySettings, fleet: FleetWideSettings, metrics: any MetricsFactory,
        pool: @escaping @Sendable () -> PostgresPool
    ) {
        (self.settings, self.fleet, self.pool) = (settings, fleet, pool)
        events = ["stored", "repeated", "withheld", "rejected"].reduce(into: [:]) {
            $0[$1] = Counter(label: "gaia_usability_events_total", dimensions: [("outcome", $1)], factory: metrics)
        }
    }

    package var definitions: [JobDefinition] {
        [
            JobDefinition(
                RecordParameters.self, summary: "stores events of learners, and finds those who struggle",
                retry: RetryPolicy(attemptsMax: 25), timeout: Self.timeout
            ) { try await self.record($0, $1) },
            JobDefinition(RateParameters.self, summary: "stores a learner's rating of a lesson", timeout: Self.timeout)
            {
                ["stored": try await self.store.rate($0, id: $1.key)]
            },
            JobDefinition(
                ReviewParameters.self, summary: "finds idle learners and deletes old data; the fleet enqueues it",
                timeout: Self.timeout
            ) { (review, context) -> Void in
                try await self.store.review(enqueuedAt: context.attempt == 1 ? review.at.milliseconds : nil)
            },
        ]
    }

    package var slotLimit: Int? { Self.slotsMax }

    package var notices: [String] { rejection.withLock { $0.map { $0.until > .now ? [$0.notice] : [] } ?? [] } }

    package func close() async {}

    private var store: UsabilityStore {
        get throws { UsabilityStore(pool: pool(), try fleet.applied(to: settings)) }
    }

    private func record(_ batch: RecordParameters, _ context: JobContext) async throws -> RecordOutput {
        let output = try await turns.take(for: batch) { try await store.record(batch) }
        let counts = [
            "stored": output.stored, "repeated": output.repeated, "withheld": output.withheld,
            "rejected": output.rejected,
        ]
        for (outcome, count) in counts { events[outcome]?.increment(by: count) }
        guard let problem = output.problems.first else { return output }
        guard output.rejected < batch.events.count else {
            throw JobFailure(.permanent, code: "usability.events", message: "no event is valid; \(problem)")
        }
        let share = "\(output.rejected) of \(batch.events.count)"
        context.logger.warning("\(share) events were rejected; the job's output says why")
        let notice = "events were rejected, last \(share) in \(context.key): \(problem)"
        rejection.withLock { $0 = (notice, .now + Self.noticeTime) }
        return output
    }
}
