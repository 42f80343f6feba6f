import FleetHost
import FleetModel
import FleetObservability
import FleetStore
import FleetWeb
import FleetWorker
import Logging

/// Performs the requests of pull workers (docs/reference/pull-workers.md). It keeps no state: each request can go to any process.
final class PullAPI: WebPart {
    let context: WebContext
    let store: FleetStore
    /// Has its own connections, so that slow requests cannot hold up heartbeats.
    let leases: FleetStore
    let claims: WaitingClaims
    let handlers: ContextAPI
    let intake: PullIntake
    let configuration: HTTPConfiguration
    let settings: PullSettings
    let plugins: PullPlugins
    /// They read their members of requests.
    let readers: [any PullPlugin]
    let schemas: PullSchemas
    let outcomes: PullOutcomes
    let screen: ClaimScreen
    let logger: Logger
    private let intakeEnd = AsyncStream.makeStream(of: Never.self)

    init(_ context: WebContext) throws {
        (store, leases, configuration) = (context.store, context.reservedStore, context.configuration)
        (self.context, logger) = (context, context.logger)
        settings = try context.settings.settings(PullSettings.self)
        // `worker.slow_ms` also applies to the jobs of pull workers.
        let worker = try context.settings.settings(WorkerSettings.self)
        handlers = ContextAPI(context)
        intake = PullIntake(context, worker)
        (plugins, readers) = (try PullPlugins(context.settings), context.settings.features.pullPlugins)
        schemas = PullSchemas(readers.map { $0.pullMembers })
        claims = WaitingClaims(store: store, plugins: plugins, intake: intake, logger: context.logger)
        outcomes = PullOutcomes(context, worker, intake: intake, plugins: plugins)
        screen = ClaimScreen(store: store, outcomes: outcomes, intake: intake)
    }

    // MARK: Start, shutdown, health and metrics

    var notifications: [String: AsyncSignal] {
        [FleetStore.backlogChannel: claims.wakeUp, FleetStore.reportChannel: intake.wakeUp]
    }

    func run() async {
        async let claiming: Void = claims.run()
        // It is cancelled when this function returns.
        async let _: Void = outcomes.run()
        await intake.run()
        intakeEnd.continuation.finish()
        await claiming
    }

    func beginShutdown() {
        claims.close()
        handlers.beginShutdown()
    }

    func finish() async {
        await outcomes.finish()
        intake.stop()
        for await _ in intakeEnd.stream {}
    }

    var health: [HealthCheck] {
        [
            HealthCheck("intake", isNeeded: false) {
                await self.intake.worker?.intakeHealth()
                    ?? ComponentHealth(.fail, "new jobs do not reach pull workers; see the log")
            }
        ]
    }

    var samples: [MetricSample] {
        [
            MetricSample(
                "gaia_web_waiting_claims", .gauge, help: "Claims of pull workers that wait for a job.", [],
                value: Double(claims.count))
        ] + (intake.worker?.jobSamples ?? [])
    }
}
