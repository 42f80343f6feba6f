import AMQPClient
import AllFeatures
import FleetBroker
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import FoundationEssentials
import Logging
import PostgresClient
import PullWorkersFeature

/// One run: starts servers, the fleet, producers and the target, injects the faults, and checks the results.
package struct ChaosRun: Sendable {
    private let options: ChaosOptions
    private let plan: ChaosPlan
    /// The paths of the programs `gaia` and `gaia-lab`.
    private let gaia, lab: String
    /// The directory for servers and logs.
    private let directory: String
    /// When this stream ends, the run injects no more faults, enqueues no more jobs, and checks the results so far.
    private let halt: AsyncStream<Never>
    private let clock = RunClock()

    /// Runs in a new directory. The directory is kept if a guarantee was violated, or if `keep` is set.
    ///
    /// - Throws: ``ChaosError`` if the harness itself failed.
    package static func perform(_ options: ChaosOptions, keep: Bool) async throws -> ChaosReport {
        let directory = Stack.temporaryDirectory(for: "chaos")
        let (halt, asking) = AsyncStream.makeStream(of: Never.self)
        let run = ChaosRun(
            options: options, plan: ChaosPlan(options), gaia: try Programs.path("gaia"),
            lab: try Programs.path("gaia-lab"), directory: directory, halt: halt)
        var isKept = true
        defer {
            Progress.shared.clear()
            if isKept { Terminal.error("logs: \(directory)/logs") }
        }
        let report = try await onSignal("No more faults; checking the results. Send the signal again to quit at once.")
        {
            asking.finish()
        } during: {
            try await run.withServers()
        }
        isKept = keep || !report.violations.isEmpty || report.failure != nil
        if !isKept { try FileManager.default.removeItem(atPath: directory) }
        return report
    }

    private func progress(_ text: String) { Progress.shared.show("\(text)") }

    /// The most database connections of a dispatcher and of `gaia web`, as in docs/scaling.md. A worker has fewer.
    private static let connectionsPerProcess = 7, connectionsPerWeb = 11

    private var connectionsMax: Int {
        (options.workers + 1 + options.dispatchers) * Self.connectionsPerProcess + ChaosOptions.webs
            * Self.connectionsPerWeb + 10
    }

    private func withServers() async throws -> ChaosReport {
        let needsVolume = plan.injections.contains { $0.fault == .databaseDiskFull }
        let volume: SmallVolume? = try needsVolume ? SmallVolume.mount(at: "\(directory)-wal", megabytes: 128) : nil
        progress("starting \(options.nodes) broker node(s) and PostgreSQL …")
        var stackOptions = Stack.Options(directory: directory, nodes: options.nodes, management: false)
        if let volume {
            stackOptions.databaseLogDirectory = volume.path
            stackOptions.databaseSettings = ["max_wal_size": "32MB", "min_wal_size": "2MB"]
        }
        stackOptions.databaseSettings["max_connections"] = "150"
        return try await withCleanup {
            let stack = try await Stack.up(stackOptions)
            return try await withCleanup {
                try await withObserver(stack, volume)
            } cleanup: {
                try await stack.down()
            }
        } cleanup: {
            try volume?.unmount()
        }
    }

    private var logger: Logger {
        var logger = Logger(label: "gaia.chaos") { StreamLogHandler.standardError(label: $0) }
        // Connections break all the time here, so the harness's own clients must not log it.
        logger.logLevel = .critical
        return logger
    }

    private func withObserver(_ stack: Stack, _ volume: SmallVolume?) async throws -> ChaosReport {
        let database = try Observer.configuration(stack.database.url)
        var amqp = try AMQPConfiguration(url: stack.environment["GAIA_AMQP_URL"] ?? "")
        amqp.connectionName = "chaos observer"
        // Most of the harness's questions connect only once. The limit leaves time to try other nodes.
        amqp.connectTimeout = ChaosOptions.patience / 4
        let pool = PostgresPool(configuration: database, logger: logger)
        let observer = Observer(pool: pool, amqp: amqp, logger: logger)
        let running = Task { try await pool.run() }
        return try await withCleanup {
            _ = try await FleetStore(pool: pool).migrate(Features.standard.schemas)
            try await pool.script(LedgerAssertions.sql)
            try await pool.script(EmbeddedText.audit_sql)
            try await FleetBroker.awaitReady(amqp, Observer.topology, limit: ChaosOptions.patience, logger: logger)
            if let cluster = stack.cluster {
                for queue in Observer.topology.queues { try await cluster.awaitQuorum(of: queue.name) }
            }
            return try await withTarget(stack, volume, observer)
        } cleanup: {
            await pool.close()
            try await running.value
        }
    }

    private func withTarget(_ stack: Stack, _ volume: SmallVolume?, _ observer: Observer) async throws -> ChaosReport {
        let target = EffectTarget(clock: clock)
        let consumer = observer.consumer()
        let reading = Task {
            async let link: Void = consumer.run()
            await observer.read(consumer)
            try await link
        }
        let url = stack.database.url
        return try await withCleanup {
            try await target.serving { port -> ChaosReport in
                func run(_ databaseURL: String) async throws -> ChaosReport {
                    let fleet = try await supervisors(observer, targetPort: port, databaseURL: databaseURL)
                    return try await withFleet(
                        Injector(
                            stack: stack, fleet: fleet, observer: observer, clock: clock, target: target,
                            walVolume: volume))
                }
                return try await options.pgbouncer ? PrivatePooler.with(.transaction, before: url, run) : run(url)
            }
        } cleanup: {
            await consumer.close()
            try await reading.value
        }
    }

    // MARK: The fleet

    /// Declares the fair subsystems, and returns the secret of a token for pull workers and for live events.
    private func preparePull(_ store: FleetStore) async throws -> String {
        try await store.setMode(.fair, of: Workload.groupedType.subsystem)
        for subsystem in Observer.pullSubsystems {
            try await store.serveByPull(subsystem, attemptsMax: 20, claimLimit: ChaosOptions.claimLimit)
        }
        let secret = AccessSecret.random()
        let grants =
            Observer.pullSubsystems.map { Grant("work", $0) } + [Grant("topic", "#")]
            + ["enqueue", "read"].map { Grant($0, StepsWork.pulledType.name) }
        try await store.addToken("chaos", secret: secret, grants: grants)
        return secret
    }

    private func supervisors(_ observer: Observer, targetPort: Int, databaseURL: String) async throws -> Supervisors {
        progress("starting \(options.workers) workers, \(options.dispatchers) dispatchers, gaia web and sessions …")
        let secret = try await preparePull(FleetStore(pool: observer.pool))
        let logs = "\(directory)/logs"
        try FileManager.default.createDirectory(atPath: logs, withIntermediateDirectories: true)
        var environment = ProcessInfo.processInfo.environment.filter { !$0.key.hasPrefix("GAIA_") }
        environment["GAIA_WORKER_LEASE_MS"] = "\(ChaosOptions.lease.milliseconds)"
        environment["GAIA_WORKER_DRAIN_MS"] = "5000"
        environment["GAIA_WORKER_SLOTS_DEFAULT"] = "20"
        environment["GAIA_DISPATCHER_GRACE_MS"] = "\(ChaosOptions.grace.milliseconds)"
        environment["GAIA_CHAOS_TARGET"] = "http://127.0.0.1:\(targetPort)"
        environment["GAIA_PULL_LEASE_MS"] = "\(ChaosOptions.lease.milliseconds)"
        environment["GAIA_PULL_AFFINITY_WAIT_MS"] = "500"
        func supervisor(_ name: String, _ command: [String], _ settings: [String: String] = [:]) async throws
            -> Supervisor
        {
            try await Supervisor(
                name, command: command, environment: environment.merging(settings) { $1 },
                amqp: observer.amqp, databaseURL: databaseURL, logs: logs, clock: clock)
        }
        var workers: [Supervisor] = []
        for number in 1...options.workers {
            let release = number == 1 && options.workers > 1 ? ["--old-release"] : []
            workers.append(try await supervisor("worker-\(number)", [lab, "chaos", "worker"] + release))
        }
        let probeWorker = try await supervisor(
            "probe-worker", [lab, "chaos", "worker", "--probes"],
            [
                "GAIA_WORKER_LEASE_MS": "\(ChaosOptions.probeLease.milliseconds)",
                "GAIA_WORKER_SLOTS_DEFAULT": "\(ProbeJobs.slots)",
            ])
        var dispatchers: [Supervisor] = []
        for number in 1...options.dispatchers {
            dispatchers.append(try await supervisor("dispatcher-\(number)", [gaia, "dispatcher"]))
        }
        let ports = try Ports(count: ChaosOptions.webs).numbers.map { Int($0) }
        let addresses = ports.map { "127.0.0.1:\($0)" }
        var webs: [Supervisor] = []
        for (index, address) in addresses.enumerated() {
            webs.append(try await supervisor("web-\(index + 1)", [gaia, "web"], ["GAIA_HTTP_LISTEN": address]))
        }
        var sessions: [Supervisor] = []
        for index in 0..<(ChaosOptions.sessions + (options.python == nil ? 0 : 1)) {
            // Each session prefers another `gaia web`.
            let urls = addresses.indices.map { "http://\(addresses[($0 + index) % addresses.count])" }
            var command: [String] = [lab, "chaos", "session"] + urls
            var settings = ["GAIA_TOKEN": secret]
            if let python = options.python, index >= ChaosOptions.sessions - 1 {
                let isAlone = index < ChaosOptions.sessions
                command = [python, "-m", "gaia_fleet", "worker", "chaos_worker:fleet", "--grace=1s"]
                command.append(isAlone ? "--types=pulled.*,*-alone.v1" : "--types=pulled.*,*-shared.v1")
                command += ["--max-memory=30MiB", "--processes=3"] + (isAlone ? [] : ["--threads=4"])
                settings.merge(["GAIA_URL": urls[0], "CHAOS_MARK": Self.mark]) { $1 }
            }
            sessions.append(try await supervisor("session-\(index + 1)", command, settings))
        }
        return Supervisors(
            workers: workers, dispatchers: dispatchers, webs: webs, sessions: sessions, probeWorker: probeWorker,
            live: LiveProbe(ports: ports, token: secret))
    }

    private func withFleet(_ injector: Injector) async throws -> ChaosReport {
        let (stack, fleet, observer) = (injector.stack, injector.fleet, injector.observer)
        let supervisors = fleet.all
        let keeping = Task {
            try await withThrowingTaskGroup(of: Void.self) { group in
                for supervisor in supervisors { group.addTask { try await supervisor.run() } }
                for try await _ in group {}
            }
        }
        let repairing = Task { if stack.cluster == nil { try await restartWhenBroken(stack.broker) } }
        let ending: Result<ChaosReport, any Error>
        do {
            try await chaosEventually("the fleet to be ready") {
                // Each `gaia web` has a row too.
                let expected = supervisors.count - fleet.dispatchers.count
                let live = try await observer.ask("select count(*) from gaia.worker where state = 'live'").single()
                return try await observer.leader() != nil && live.get(0, as: Int64.self) == expected
            }
            ending = .success(try await load(injector))
        } catch {
            ending = .failure(error)
        }
        repairing.cancel()
        var failures: [String] = []
        for supervisor in supervisors {
            guard let status = try await supervisor.close(grace: ChaosOptions.patience), !status.isSuccess else {
                continue
            }
            // A poison job may have just killed a worker, and the next one has no signal handler yet.
            let isWorker = fleet.workers.contains { $0 === supervisor }
            if status == .signalled(15), isWorker, !supervisor.hasServed { continue }
            failures.append("\(supervisor.process) \(status) instead of stopping normally")
        }
        try await keeping.value
        for supervisor in supervisors { try await supervisor.closeLinks() }
        let repair = await repairing.result
        var report = try ending.get()
        if case .failure(let error) = repair, !(error is CancellationError) {
            report.add(["the broker could not be restarted: \(error)"])
        }
        report.add(failures)
        return report
    }

    /// Does what an operator must do about a known issue of RabbitMQ 3.10: see docs/how-to/broker.md. The checker excuses nothing for it.
    private func restartWhenBroken(_ broker: PrivateBroker) async throws {
        while true {
            try await Task.sleep(for: .seconds(1))
            // The log is missing for a moment while it rotates.
            guard broker.isRunning, (try? broker.hasLostDeadLettering()) == true else { continue }
            logger.critical("RabbitMQ's dead-letter supervisor has crashed, so the broker is restarted")
            try await broker.restart()
        }
    }

    private func load(_ injector: Injector) async throws -> ChaosReport {
        let (fleet, observer, target) = (injector.fleet, injector.observer, injector.target)
        let workload = Workload(
            seed: options.seed, jobs: options.jobs, groups: options.groups, hasUnruly: options.python != nil)
        var database = try PostgresConfiguration(url: injector.stack.database.url)
        database.applicationName = "chaos producer"
        (database.acquireTimeout, database.connectTimeout) = (.seconds(5), ChaosOptions.patience)
        let producers = Producers(
            workload: workload, producer: JobProducer(observer.amqp, publishTimeout: .seconds(5), logger: logger),
            pool: PostgresPool(configuration: database, logger: logger), clock: clock)
        let pipelines = PipelineOperator(count: options.pipelines, database: database, target: target, logger: logger)
        let supervisors = fleet.all
        try await fleet.live.subscribe()
        async let _ = fleet.live.publish(observer.amqp, logger: logger)
        clock.begin()
        // The database runs on this machine, so it has the same clock.
        let epoch = Date().timeIntervalSince1970
        let watching = Task { await watch(injector, producers) }
        defer { watching.cancel() }
        let operating = Task {
            try await pipelines.run(
                progress: { (clock.now - injector.delay) / .milliseconds(plan.length) },
                losses: { injector.done.count { !$0.outcome.lostChanges.isEmpty } })
        }
        defer { operating.cancel() }
        func check(after failure: ChaosError?) async throws -> ChaosReport {
            let saved = injector.saved.withLock { $0 }
            pipelines.close()
            try await settle(workload, pipelines.started, producers.journal, observer, injector.done)
            operating.cancel()
            do { try await operating.value } catch is CancellationError {}
            let leftInQueues = try await stuckInQueues(observer)
            let deadLetters = saved.deadLetters + (try await observer.drain(FleetBroker.deadQueue))
            watching.cancel()
            let footprint = await watching.value
            let evidence = Evidence(
                workload: workload, journal: producers.journal.entries, effects: target.effects,
                results: observer.results.byKey, ledger: try await observer.ledger(),
                transitions: try await observer.transitions(), workerNames: try await observer.workerNames(),
                staleWrites: saved.staleWrites + (try await observer.staleWrites()), injections: injector.done,
                ends: supervisors.flatMap(\.ends).sorted { $0.at < $1.at }, footprint: footprint,
                connectionsMax: connectionsMax,
                deadLetters: deadLetters.map { ($0.reason, Workload.key(ofWireKey: $0.key ?? "")) },
                leftInQueues: leftInQueues, deadlocks: saved.deadlocks + (try await observer.deadlocks()),
                epoch: epoch, live: try await fleet.live.settle(within: ChaosOptions.patience),
                pipelines: pipelines.started, steps: try await observer.steps(), lastResultAt: observer.results.lastAt,
                hasPython: options.python != nil, survivors: try await awaitNone { try survivors() })
            return ChaosReport(options, evidence, failure: failure)
        }
        do {
            try await inject(injector, producers)
        } catch let failure as ChaosError {
            // Check the results so far anyway. If that fails too, report both errors.
            do { return try await check(after: failure) } catch {
                throw ChaosError("\(failure). The results so far could not be checked: \(error)")
            }
        }
        return try await check(after: nil)
    }

    /// Measures the processes and shows the progress once a second, until its task is cancelled.
    private func watch(_ injector: Injector, _ producers: Producers) async -> Footprint {
        var footprint = Footprint()
        while !Task.isCancelled {
            for supervisor in injector.fleet.all {
                if let id = supervisor.processID { footprint.sample(supervisor.process, id: id) }
            }
            // The database can be unavailable at this moment.
            let connections = try? await injector.observer.connections()
            footprint.connections = max(footprint.connections, connections ?? 0)
            progress(
                "\(Seconds.text(clock.now.inSeconds)) of \(plan.length / 1_000) s, "
                    + "\(injector.count) of \(plan.injections.count) faults (\(injector.lastFault)), "
                    + "\(producers.journal.count) enqueues, \(injector.target.count) effects, "
                    + "\(injector.observer.results.keys) results")
            try? await Task.sleep(for: .seconds(1))
        }
        return footprint
    }

    /// The process and the program of an unruly job hold a socket, whose name has this mark and then the job's key.
    private static let mark = "gaia-chaos-\(ProcessInfo.processInfo.processIdentifier):"

    private func survivors() throws -> [String] {
        let lines = try readText("/proc/net/unix").split(separator: "\n").filter { $0.contains(Self.mark) }
        return lines.map { Workload.key(ofWireKey: String($0.split(separator: ":").last ?? "")) }
    }

    private enum Stage { case injected, enqueued }

    /// Injects the faults and enqueues the jobs, until all are done or ``halt`` ends. Then the current injections finish first,
    /// while jobs are still enqueued, because some faults need running jobs.
    private func inject(_ injector: Injector, _ producers: Producers) async throws {
        let injecting = Task { try await injector.run(plan) }
        let halting = Task {
            for await _ in halt {}
            injecting.cancel()
        }
        defer { halting.cancel() }
        do {
            try await withThrowingTaskGroup(of: Stage.self) { group in
                group.addTask {
                    try await withTaskCancellationHandler {
                        try await injecting.value
                    } onCancel: {
                        injecting.cancel()
                    }
                    return .injected
                }
                group.addTask {
                    // The last jobs are enqueued at about the time of the last fault, so that every fault affects some jobs.
                    try await producers.run(over: .milliseconds(plan.length)) { injector.delay }
                    return .enqueued
                }
                while let stage = try await group.next() {
                    if stage == .injected, injecting.isCancelled { group.cancelAll() }
                }
            }
        } catch is CancellationError {
            try Task.checkCancellation()
        }
    }

    /// Waits until every job has ended and has a result, or must wait for ever, or until nothing makes progress any more.
    private func settle(
        _ workload: Workload, _ pipelines: [Pipeline], _ journal: Producers.Journal, _ observer: Observer,
        _ injections: [InjectionRecord]
    ) async throws {
        let losses = Losses(injections, workload, journal.entries)
        let items = Dictionary(uniqueKeysWithValues: workload.items.map { ($0.key, $0) })
        let confirmed = Set(journal.entries.filter { $0.outcome == .ok }.map(\.key))
        var (size, grown) = (0, ContinuousClock.now)
        // The checker reports what is left.
        _ = try await awaitNone {
            if try await observer.waiting(in: FleetBroker.unroutableQueue) ?? 0 > 0 {
                try await retryUnroutable(observer)
            }
            let queued = try await leftInQueues(observer)
            let ledger = try await observer.ledger()
            if ledger.count != size { (size, grown) = (ledger.count, .now) }
            // A job that can have been lost can also be on its way.
            let isQuiet = .now - grown > Self.quiet
            let absent = confirmed.subtracting(ledger.keys).filter { !(isQuiet && losses.canHaveLost($0)) }
            let open =
                ledger.filter { key, row in
                    if Pipeline.has(key) { return false }
                    guard Observer.Transition.ends.contains(row.state) else {
                        return items[key].map { item in workload.fate(of: item) { ledger[$0]?.state } } != .waits
                    }
                    return items[key] != nil && !observer.results.has(key, state: row.state)
                        && !losses.results.contains(key)
                }.keys + pipelines.flatMap { $0.openJobs { ledger[$0]?.state } }
            progress("all faults have ended: \(open.count + absent.count) jobs left")
            return open + absent + Array(repeating: "a message", count: queued)
        }
    }

    /// When no job has entered the ledger for this time, jobs that a fault can have lost count as lost.
    private static let quiet: Duration = .seconds(10)

    /// Messages that were published while the queue was deleted are in `gaia.unroutable`. Publishes them again, as an operator
    /// would.
    private func retryUnroutable(_ observer: Observer) async throws {
        let messages = try await observer.drain(FleetBroker.unroutableQueue).compactMap(\.original)
        try await AMQPPublisher.publishInsisting(messages, observer.amqp, logger: logger)
    }

    /// The messages that stay in the queues, and the rows in the backlog. One count is not enough: a repeat of a job that has ended can
    /// still be on its way.
    private func stuckInQueues(_ observer: Observer) async throws -> Int {
        let deadline = ContinuousClock.now + ChaosOptions.patience
        var emptyCounts = 0
        while emptyCounts < 4 {
            let left = try await leftInQueues(observer)
            if left > 0, ContinuousClock.now > deadline { return left }
            emptyCounts = left > 0 ? 0 : emptyCounts + 1
            try await Task.sleep(for: .milliseconds(500))
        }
        return 0
    }

    private func leftInQueues(_ observer: Observer) async throws -> Int {
        var left = try await observer.backlogRows()
        for queue in Observer.jobQueues {
            left += try await observer.waiting(in: queue) ?? 0
        }
        return left
    }
}

extension AMQPPublisher {
    /// Publishes each message until the broker confirms it.
    static func publishInsisting(_ messages: [AMQPMessage], _ amqp: AMQPConfiguration, logger: Logger) async throws {
        let publisher = AMQPPublisher(configuration: amqp, logger: logger)
        async let _ = publisher.run()
        var open = messages
        try await chaosEventually("the broker to confirm \(messages.count) messages of the harness") {
            open = zip(open, await publisher.publish(open)).filter { $1 != .confirmed }.map(\.0)
            return open.isEmpty
        }
        await publisher.close()
    }
}
