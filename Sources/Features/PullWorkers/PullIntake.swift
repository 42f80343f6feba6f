import AllCapabilities
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import FleetWorker
import Logging
import ServiceLifecycle
import Synchronization

/// Moves the jobs of pull subsystems from the broker to `gaia.backlog`, and answers repeats of jobs that have ended.
///
/// An ordinary ``Worker`` does this, except that it stores a job where it would claim it. So repeats, conflicts, invalid messages
/// and lost queues are handled by the same code for all jobs. When the pull subsystems change, the worker is replaced.
final class PullIntake: Sendable {
    private let context: WebContext
    private let workers: WorkerSettings
    private let current = Mutex<Worker?>(nil)
    private let stopping = Mutex(false)
    /// Also notified when somebody asks the workers for reports.
    let wakeUp = AsyncSignal()

    /// How often to read the list of pull subsystems.
    private static let interval: Duration = .milliseconds(500)

    init(_ context: WebContext, _ workers: WorkerSettings) {
        self.context = context
        self.workers = workers
    }

    /// Nil until the first one is ready.
    var worker: Worker? { current.withLock(\.self) }

    /// Drains the worker, and then ends ``run()``.
    func stop() {
        stopping.withLock { $0 = true }
        wakeUp.notify()
    }

    private var isRunning: Bool { !stopping.withLock(\.self) && !Task.isCancelled }

    /// A worker that fails is started again. Meanwhile pull workers can still renew, claim and complete.
    func run() async {
        var failures = 0
        while isRunning {
            do {
                try await serve(try await servedSubsystems())
                failures = 0
            } catch {
                guard isRunning else { return }
                failures += 1
                context.logger.warning("new jobs do not reach pull workers; trying again: \(error)")
                await wakeUp.wait(
                    atMost: RetryLoop(initial: Self.interval, cap: .seconds(10)).pause(afterFailure: failures))
            }
        }
    }

    /// The jobs of a feature that is off stay in their queue. Without its job type, nothing could check them.
    private func servedSubsystems() async throws -> [String] {
        let idle = context.settings.features.idlePullSubsystems
        return try await context.store.pullSubsystems().filter { !idle.contains($0) }
    }

    /// Runs a worker until the subsystems change or this process stops.
    private func serve(_ subsystems: [String]) async throws {
        let configuration = context.configuration
        let types = context.settings.features.pullTypes
        var settings = WorkerConfiguration(
            amqp: configuration.amqp, database: configuration.database, name: configuration.name,
            host: configuration.host)
        (settings.shared, settings.slow, settings.lease) = (configuration.shared, workers.slow, workers.lease)
        settings.intake = BacklogIntake(
            openSubsystems: Set(subsystems).subtracting(types.map(\.type.subsystem)), pool: context.store.pool)
        let definitions = try subsystems.map { name in
            try types.first { $0.type.subsystem == name } ?? .anyPayload(of: name)
        }
        (settings.drain, settings.lendsSlots) = (.zero, false)
        // The loop in `run` waits for the servers, and can be stopped meanwhile.
        settings.startWait = .zero
        settings.database.poolSize = 2
        let ready = AsyncSignal()
        let worker = Worker(
            settings, definitions: definitions, logger: context.logger, metrics: context.metrics
        ) { ready.notify() }
        let service = ServiceGroup(services: [worker], logger: context.logger.quiet(below: .critical))
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                while await !ready.wait(atMost: .seconds(60)) { if Task.isCancelled { return } }
                self.current.withLock { $0 = worker }
                await self.awaitChange(of: subsystems)
                await service.triggerGracefulShutdown()
            }
            defer { group.cancelAll() }
            try await service.run()
        }
    }

    private func awaitChange(of subsystems: [String]) async {
        while isRunning {
            do {
                if try await servedSubsystems() != subsystems { return }
            } catch {
                // Read again in the next round. The pool logs outages.
                context.logger.debug("the pull subsystems could not be read: \(error)")
            }
            if await wakeUp.wait(atMost: Self.interval) { worker?.reportSoon() }
        }
    }
}
