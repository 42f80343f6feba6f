import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

/// Who serves a subsystem.
package enum SubsystemWorkers: String, Codable, Sendable, CaseIterable {
    case swift, pull

    package var text: String { self == .swift ? "Swift" : "pull" }
}

package struct ListSubsystems: FleetOperation {
    package struct Answer: Codable, Sendable { package let subsystems: [View] }

    package struct View: Codable, Sendable {
        package let name, mode: String
        package let workers: SubsystemWorkers
        package let maxAttempts: Int?
        package let claimLimitMs: Int64?
        package let repeatable: Bool?
    }

    package static let endpoint = Endpoint(
        .get, "/v1/subsystems", needs: .grant(.view), .admin, "List the subsystems, their modes, and who serves them.")

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        let fair = try await context.store.subsystemRecords().filter { $0.mode == .fair }.map(\.name)
        let defaults = try await context.settings.features.remoteWorkers?.subsystems(in: context.store) ?? [:]
        let views = try await context.subsystemWorkers().sorted { $0.key < $1.key }.map { name, workers in
            View(
                name: name, mode: workers == .pull || fair.contains(name) ? "fair" : "fifo", workers: workers,
                maxAttempts: defaults[name]?.attemptsMax, claimLimitMs: defaults[name]?.claimLimit?.milliseconds,
                repeatable: defaults[name]?.isRepeatable)
        }
        return Answer(subsystems: views)
    }
}

/// Adds a subsystem with its queue, or changes who serves it.
package struct SetSubsystem: ChangingOperation {
    package struct Answer: Codable, Sendable { package let workers: SubsystemWorkers }

    private static let claimLimits = 1_000...7 * 86_400_000
    package static let endpoint = Endpoint(
        .put, "/v1/subsystems/{subsystem}", needs: .grant(.operate), .admin,
        "Add a subsystem with its queue, or change who serves it. The defaults for jobs need the workers `pull`.",
        members: [
            "add": "Whether it can be new. Then it is not taken from the other kind of workers.",
            "workers": "For a new subsystem, the default is `swift`.",
            "max_attempts": .integer(in: 1...RetryPolicy.attemptsCeiling), "claim_limit_ms": .integer(in: claimLimits),
            "repeatable": "Whether an interrupted job can run again.",
        ], errors: [404, 409])
    let subsystem: String
    let add, repeatable: Bool?
    let workers: SubsystemWorkers?
    let maxAttempts: Int?
    let claimLimitMs: Int64?

    package init(_ name: String, adds: Bool, workers: SubsystemWorkers?, _ defaults: RemoteDefaults) {
        (subsystem, add, self.workers, repeatable) = (name, adds, workers, defaults.isRepeatable)
        (maxAttempts, claimLimitMs) = (defaults.attemptsMax, defaults.claimLimit?.milliseconds)
    }

    package var change: Change { Change(add == true ? "add subsystem" : "set subsystem", on: subsystem) }

    package func check(in context: OperationContext) throws {
        try OperationContext.check(subsystem: subsystem)
        try context.settings.features.require(subsystems: [subsystem])
        guard (1...RetryPolicy.attemptsCeiling).contains(maxAttempts ?? 1),
            Self.claimLimits.contains(Int(claimLimitMs ?? 1_000))
        else {
            throw Problem(
                .unprocessableContent,
                "--attempts must be from 1 to \(RetryPolicy.attemptsCeiling), and --claim-limit from 1 s to 7 days")
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let features = context.settings.features
        let wanted = try wantedWorkers(current: await context.subsystemWorkers()[subsystem])
        let defaults = RemoteDefaults(
            attemptsMax: maxAttempts, claimLimit: claimLimitMs.map { .milliseconds($0) }, isRepeatable: repeatable)
        let isBuiltInPull = features.remoteWorkers?.builtInSubsystems(of: features).contains(subsystem) == true
        if features.subsystems.contains(subsystem), (wanted == .pull) != isBuiltInPull {
            throw Problem(.conflict, "\(subsystem) is built into gaia; \(wanted.text) workers cannot serve it")
        }
        if wanted == .pull {
            try features.require("--pull") { $0 is any RemoteWorkersFeature }
            if features.remoteWorkers == nil {
                throw Problem(.conflict, "this program has only Swift workers; use --swift")
            }
        } else if defaults != RemoteDefaults() {
            throw Problem(.unprocessableContent, "--attempts, --claim-limit and --repeatable need --pull")
        }
        // The queue comes first. The fleet accepts jobs as soon as the ledger has the subsystem.
        if add == true { try await declareQueue(context.amqp()) }
        if wanted == .pull {
            try await features.remoteWorkers?.serve(subsystem, defaults, in: context.store)
        } else {
            try await context.store.serveDirectly(subsystem)
        }
        return Answer(workers: wanted)
    }

    private func wantedWorkers(current: SubsystemWorkers?) throws -> SubsystemWorkers {
        guard add == true else {
            if let current { return workers ?? current }
            throw Problem(.notFound, "there is no subsystem '\(subsystem)'; use gaia subsystem add")
        }
        let wanted = workers ?? .swift
        guard let current, current != wanted else { return wanted }
        throw Problem(
            .conflict,
            "\(subsystem) exists, and \(current.text) workers serve it; to take it from them: "
                + "\(shell: "gaia subsystem set \(subsystem) --\(wanted.rawValue)")")
    }

    private func declareQueue(_ amqp: AMQPConfiguration) async throws {
        let (all, queue) = (FleetBroker.topology(subsystems: [subsystem]), FleetBroker.jobsQueue(subsystem))
        let own = AMQPTopology(
            queues: all.queues.filter { $0.name == queue }, bindings: all.bindings.filter { $0.queue == queue })
        try await withConfiguringSession(amqp, failure: "\(subsystem) was not added") { session in
            // `gaia web` can declare only job queues. For those, a check is not enough, because it cannot see bindings.
            _ = try await session.provide(FleetBroker.topology(subsystems: [String]()))
            try await session.declare(own)
        }
    }

    package func outcome(of answer: Answer) -> String? { "It is served by \(answer.workers.text) workers." }
}

/// Runs `body`, which changes a job queue, and explains a refusal of the broker.
private func withConfiguringSession(
    _ amqp: AMQPConfiguration, failure: String, _ body: @Sendable (AMQPSession) async throws -> Void
) async throws {
    try await AMQPSession.withConnection(amqp) { session in
        do { try await body(session) } catch let error as AMQPError {
            guard error.kind == .topologyMissing || RequiredRole.text(for: error) != nil else { throw error }
            throw ProcessFailure(
                .configuration,
                "\(failure), because the broker user \(amqp.user) could not change its queue: \(error) "
                    + "This needs the permissions of gaia-web or gaia-admin in configs/rabbitmq/users.json (docs/reference/roles.md)"
            )
        }
    }
}

package struct RemoveSubsystem: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/subsystems/{subsystem}", needs: .grant(.operate), .admin,
        "Remove a subsystem that is no longer used, with its types and its queue.", errors: [404, 409])
    let subsystem: String

    package init(_ name: String) { subsystem = name }

    /// If the command dies, `gaia web` consumes the queue again after this time, and binds it again.
    private static let markTime: Duration = .seconds(20)

    /// Not atomic, because `gaia web` must see the first step. No step needs to be undone if the command dies.
    package var change: Change { Change("remove subsystem", on: subsystem) { $0.isAtomic = false } }

    package func check(in context: OperationContext) async throws {
        let features = context.settings.features
        if features.subsystems.contains(subsystem) || features.offSubsystems[subsystem] != nil {
            throw Problem(.conflict, "\(subsystem) is built into gaia and cannot be removed")
        }
        if try await context.store.knownTypes().subsystems.contains(subsystem) { return }
        throw Problem(.notFound, "there is no subsystem '\(subsystem.prefix(100))'; see: gaia subsystem list")
    }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        let store = context.store
        _ = try await hasIntake(store)
        do {
            // `gaia web` can hold jobs, and would declare the queue again.
            try await store.markRemoving(subsystem, for: Self.markTime)
            let end = ContinuousClock.now + .seconds(8)
            while try await hasIntake(store), .now < end { try await Task.sleep(for: .milliseconds(100)) }
            let amqp = try context.amqp()
            try await deleteQueue(amqp, context.settings.management(fallback: amqp), store)
        } catch {
            // `try?`: the mark also lapses by itself, and the caller needs the first error.
            try? await runDespiteCancellation(within: .seconds(10)) {
                try await store.markRemoving(subsystem, for: nil)
            }
            throw error
        }
        _ = try await store.forget(type: subsystem)
        return ChangeSummary("The subsystem was removed.")
    }

    private func deleteQueue(_ amqp: AMQPConfiguration, _ management: ManagementAddress?, _ store: FleetStore)
        async throws
    {
        let queue = FleetBroker.jobsQueue(subsystem)
        let bindings = FleetBroker.topology(subsystems: [subsystem]).bindings.filter { $0.queue == queue }
        try await withConfiguringSession(amqp, failure: "\(subsystem) was not removed") { session in
            let view = BrokerView(session, amqp, management)
            for shared in [FleetBroker.enqueueQueue, FleetBroker.orderedQueue] {
                switch try await view.look(at: shared) {
                case .found(let status): if status.messages == 0 || status.consumers > 0 { continue }
                case .missing: continue
                case .hidden: if try await store.leader()?.leads == true { continue }
                }
                throw refused("\(shared) can have jobs for it, and no dispatcher consumes them; start one")
            }
            if try await view.sees(exchange: QueueMove(of: queue).gate) == true {
                throw refused("the move of its queue is unfinished; run gaia topology apply")
            }
            guard try await session.hasQueue(queue) else { return }
            try await checkQueue(queue, session)
            // The broker cannot make the deletion depend on an empty queue. So we send new jobs to gaia.unroutable, and look again.
            do {
                for binding in bindings { try await session.unbind(binding) }
                try await checkQueue(queue, session)
                try await store.markRemoving(subsystem, for: Self.markTime)
                if try await hasIntake(store) { throw refused("a gaia web still takes its jobs; check its log") }
            } catch {
                try await session.declare(AMQPTopology(bindings: bindings))
                throw error
            }
            try await session.deleteQueue(queue)
        }
    }

    private func refused(_ reason: String) -> Problem { Problem(.conflict, "\(subsystem) is still in use: \(reason)") }

    /// - Throws: if the ledger shows that anything else needs the subsystem.
    private func hasIntake(_ store: FleetStore) async throws -> Bool {
        switch try await store.need(ofSubsystem: subsystem) {
        case .worker(let worker): throw refused("the worker \(worker) serves it; stop it first")
        case .schedule(let schedule):
            throw refused("a schedule creates jobs for it; remove it: \(shell: "gaia cron remove \(schedule)")")
        case .job(let key):
            let job = JobIdentity(subsystem: subsystem, key: key)
            throw refused("it has a waiting job; cancel or resolve it: \(shell: "gaia job explain \(job)")")
        case .intake: return true
        case nil: return false
        }
    }

    private func checkQueue(_ queue: String, _ session: AMQPSession) async throws {
        guard let status = try await session.queueStatus(queue) else { return }
        let jobs = status.messages
        // The count is also 0 if the queue answers late. The message returns to it when the session ends.
        guard jobs == 0, try await session.get(queue) == nil else {
            throw refused(
                "\(queue) has \(jobs > 0 ? "\(jobs) " : "")jobs; start a worker to run them, or delete them: \(shell: "rabbitmqctl purge_queue \(queue)")"
            )
        }
        // The count leaves out the jobs that a consumer holds, such as a worker that has lost its lease.
        if status.consumers > 0 { throw refused("\(queue) has a consumer, which can hold jobs; stop it first") }
    }
}

package struct RemoveType: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/types/{type}", needs: .grant(.operate), .admin,
        "Remove a type that is no longer used, so that its jobs are refused.", errors: [404])
    let type: String

    package init(_ type: String) { self.type = type }

    package var change: Change { Change("remove type", on: type) }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        guard try await context.store.knownTypes().types.contains(type) else {
            throw Problem(.notFound, "there is no type '\(type.prefix(200))'; to see all: gaia types")
        }
        _ = try await context.store.forget(type: type)
        return ChangeSummary("The type was removed.")
    }
}

extension OperationContext {
    /// Who serves each subsystem.
    fileprivate func subsystemWorkers() async throws -> [String: SubsystemWorkers] {
        let features = settings.features
        var workers: [String: SubsystemWorkers] = [:]
        for name in try await store.knownTypes().subsystems.union(features.subsystems) { workers[name] = .swift }
        for record in try await store.subsystemRecords() where record.isRemote { workers[record.name] = .pull }
        for name in features.remoteWorkers?.builtInSubsystems(of: features) ?? [] { workers[name] = .pull }
        return workers
    }
}

extension Features {
    fileprivate var remoteWorkers: (any RemoteWorkersFeature)? {
        on.compactMap { $0 as? any RemoteWorkersFeature }.first
    }
}
