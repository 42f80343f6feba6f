import AMQPClient
import APISubsystem
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetDoctor
import FleetHost
import FleetLab
import FleetModel
import FleetOperator
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import Synchronization

/// The steps of the demo: publish jobs, kill a worker, wait for the results, and check the numbers.
struct DemoRun: Sendable {
    let configuration: FleetConfiguration
    let stack: Stack
    let fleet: Fleet
    let target: DemoTarget
    let port: Int
    let jobs: Int
    let timeout: Duration
    let keep: Bool
    private let results = ArrivedResults()

    func perform(_ stages: StageTimes) async throws -> Bool {
        let amqp = try configuration.amqp("gaia demo")
        let logger = configuration.logger
        let subsystem = RequestParameters.type.subsystem
        return try await configuration.withStore("gaia demo") { store in
            try await store.migrate(configuration.features.schemas)
            try await FleetBroker.awaitReady(
                amqp, FleetBroker.topology(subsystems: configuration.features.subsystems), limit: .seconds(30),
                logger: logger)
            Progress.shared.show("starting a dispatcher and two workers …")
            try fleet.start("dispatcher", name: "dispatcher\(developmentSuffix)")
            try fleet.start("worker", name: "worker-1")
            try fleet.start("worker", name: "worker-2")
            try await fleet.awaitReady(store, workers: 2, within: .seconds(60))
            let token = AccessSecret.random()
            try await store.addToken("demo", secret: token, grants: [.all])
            let dashboard = "http://\(try await fleet.startWeb())/#token=\(token)"
            stages.end("dispatcher, worker-1 and worker-2 started, target on port \(port)")
            Terminal.error("          watch it on the dashboard: \(dashboard)")
            Terminal.error(
                "          or in RabbitMQ's management UI: \(stack.broker.managementURL ?? "")\n          user \(PrivateBroker.user), password \(stack.broker.password)"
            )

            let queue = ReplyQueue(
                amqp, bindings: [(FleetBroker.resultsExchange, "\(RequestParameters.type).#")], logger: logger)
            let producer = JobProducer(amqp, logger: logger)
            return try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await producer.run() }
                group.addTask { try await queue.consumer.run() }
                group.addTask {
                    for await batch in queue.consumer.deliveries {
                        results.add(batch)
                        queue.consumer.acknowledge(batch.map(\.tag))
                    }
                }
                while queue.consumer.currentGeneration == 0 { try await Task.sleep(for: .milliseconds(5)) }
                try await publish(orders(), with: producer)
                stages.end("\(Terminal.grouped(jobs + jobs / 10)) messages published and confirmed")
                try await watch(store, subsystem, stages)
                var isCorrect = try await verify(store, subsystem)
                if try await !showOtherSubsystems(store, producer) { isCorrect = false }
                if keep {
                    try await startPipeline(store)
                    try await stay(dashboard)
                }
                await producer.close()
                await queue.consumer.close()
                try await group.waitForAll()
                return isCorrect
            }
        }
    }

    private func key(_ number: Int) -> String { "demo-\(number)" }

    private func orders() throws -> [Job] {
        var messages: [Job] = []
        for number in 0..<jobs {
            let parameters = RequestParameters(
                url: "http://127.0.0.1:\(port)/effect", method: "POST", headers: ["Content-Type": "application/json"],
                body: "{\"order\":\(number)}", idempotent: true)
            let job = try Job(parameters, key: key(number), subject: "order \(number)")
            messages.append(job)
            // Publish every tenth job again, as a producer does when it did not get the broker's confirm.
            if number % 10 == 9 { messages.append(job) }
        }
        return messages
    }

    private func publish(_ messages: [Job], with producer: JobProducer) async throws {
        for result in await producer.enqueue(messages) where !result.isSafe {
            throw ProcessFailure(.internalError, "job \(result.key) could not be published: \(result.message ?? "")")
        }
    }

    /// Shows progress until each job has a result. Halfway it kills a worker and starts another.
    private func watch(_ store: FleetStore, _ subsystem: String, _ stages: StageTimes) async throws {
        let deadline = ContinuousClock.now + timeout
        var killed = false
        while results.distinct < jobs {
            guard ContinuousClock.now < deadline else {
                throw ProcessFailure(
                    .workFailed,
                    "only \(results.distinct) of \(jobs) results arrived within \(timeout); see the logs in \(fleet.logs)"
                )
            }
            if let name = fleet.ended() {
                throw ProcessFailure(.workFailed, "\(name) ended unexpectedly; see its log: \(fleet.logFile(of: name))")
            }
            if !killed, results.distinct >= jobs / 2 {
                try await fleet.killAndWait("worker-1")
                try fleet.start("worker", name: "worker-3")
                killed = true
                Progress.shared.clear()
                stages.end("first half done; worker-1 killed with SIGKILL, worker-3 started")
            }
            let counts = try await store.counts(subsystem: subsystem)
            let waiting = counts[.retrying]?.jobs ?? 0
            let running = counts[.running]?.jobs ?? 0
            Progress.shared.show(
                "  \(Progress.bar(results.distinct, of: jobs)) \(results.distinct) of \(jobs) results, \(running) running, \(waiting) waiting for a retry"
            )
            try await Task.sleep(for: .milliseconds(100))
        }
        Progress.shared.clear()
        stages.end("second half done")
    }

    /// Compares three independent counts: the HTTP server's, the ledger's, and the results received.
    private func verify(_ store: FleetStore, _ subsystem: String) async throws -> Bool {
        let expected = Set((0..<jobs).map { key($0) })
        let ledger = try await store.counts(subsystem: subsystem)
        let effects = target.counts
        let keys = target.appliedKeys
        let total = ledger.values.reduce(0) { $0 + $1.jobs }
        let succeeded = ledger[.succeeded]?.jobs ?? 0
        let checks: [(String, Int, Int)] = [
            ("effects counted by the HTTP server", effects.effects, jobs),
            ("effects of unknown jobs", keys.subtracting(expected).count, 0),
            ("jobs without an effect", expected.subtracting(keys).count, 0),
            ("jobs in the ledger", total, jobs),
            ("jobs that succeeded", succeeded, jobs),
            ("jobs with a result", results.distinct, jobs),
            ("results of unknown jobs", results.unknown(among: expected), 0),
            ("jobs with two different results", results.contradictions, 0),
        ]
        Terminal.error("")
        Terminal.print(
            Terminal.table(
                ["check", "found", "expected", ""],
                checks.map { [$0.0, Terminal.grouped($0.1), Terminal.grouped($0.2), $0.1 == $0.2 ? "ok" : "WRONG"] }))
        let retries = ledger.values.reduce(0) { $0 + $1.retries }
        Terminal.print(
            """

            What happened on the way:
              \(effects.requests) requests reached the HTTP server; it answered \(effects.failures500) with 500 and \(effects.throttled429) with 429
              \(effects.repeats) requests repeated an effect that was already applied; their idempotency key made them harmless
              \(retries) retries
              \(results.repeats) results arrived more than once, with the same id
            """)
        if let example = try await example(store, subsystem) {
            Terminal.print("\nA job that needed more than one attempt ('\(CommandName.gaia) job show'):\n\n\(example)")
        }
        let isCorrect = checks.allSatisfy { $0.1 == $0.2 }
        if !keep {
            Terminal.print(
                "\nTo explore the running fleet (the dashboard, '\(CommandName.gaia) status', '\(CommandName.gaia) job show'): \(CommandName.lab) demo --keep"
            )
        }
        Terminal.print(
            isCorrect
                ? "\nEvery job took effect exactly once. None was lost."
                : "\nSome numbers are wrong. Run '\(CommandName.lab) demo --keep' and read the logs that it names.")
        return isCorrect
    }

    /// Runs one job of each other subsystem, and prints a part of its output.
    ///
    /// - Returns: false if one has failed.
    private func showOtherSubsystems(_ store: FleetStore, _ producer: JobProducer) async throws -> Bool {
        let page = "http://127.0.0.1:\(port)/page"
        let examples: [(type: JobType, payload: String, shown: [String])] = [
            ("browser.visit.v1", #"{"url": "\#(page)"}"#, ["status", "title"]),
            ("network.download.v1", #"{"url": "\#(page)", "path": "data:page.html"}"#, ["path", "bytes"]),
            ("file.read.v1", #"{"path": "data:page.html"}"#, ["content"]),
            ("process.run.v1", #"{"command": "seq", "values": {"last": 3}}"#, ["exit", "stdout"]),
        ]
        let workers = try await store.workers().filter { $0.state == "live" }
        var areGood = true
        Terminal.print("\nOne job of each other subsystem:")
        for (type, payload, shown) in examples {
            let name = type.name.padding(toLength: 21, withPad: " ", startingAt: 0)
            if let reason = workers.first?.unserved[type.subsystem] {
                Terminal.print("  \(name)not served: \(reason)")
                continue
            }
            let record = try await finished(Job(type: type, key: "demo", payload: Array(payload.utf8)), store, producer)
            let output = record.output.map { RawJSON(unchecked: $0) }
            let parts = shown.compactMap { member in output?[member].map { "\(member) \($0.text)" } }
            Terminal.print(
                "  \(name)\(output == nil ? "\(record.state): \(record.errors)" : parts.joined(separator: ", "))")
            if output == nil { areGood = false }
        }
        return areGood
    }

    private func finished(_ job: Job, _ store: FleetStore, _ producer: JobProducer) async throws -> JobRecord {
        var job = job
        job.attemptsMax = 3
        try await publish([job], with: producer)
        let deadline = ContinuousClock.now + timeout
        while ContinuousClock.now < deadline {
            let record = try await store.job(job.key, subsystem: job.type.subsystem, for: .trusted).first
            if let record, JobState(rawValue: record.state)?.isFinal == true { return record }
            try await Task.sleep(for: .milliseconds(50))
        }
        throw ProcessFailure(.workFailed, "\(job.type) did not end within \(timeout); see the logs in \(fleet.logs)")
    }

    /// A job that took more than one attempt, in the format of `gaia job show`.
    private func example(_ store: FleetStore, _ subsystem: String) async throws -> PrintableText? {
        for number in 0..<min(jobs, 200) {
            if let record = try await store.job(key(number), subsystem: subsystem, for: .trusted).first,
                record.attempt > 1
            {
                return JobView(record).text
            }
        }
        return nil
    }

    /// Starts the run `nightly`, to have one to explore: one of its 42 jobs fails, and four wait for an hour.
    private func startPipeline(_ store: FleetStore) async throws {
        var requests: [JobDocument] = []
        @discardableResult
        func add(_ key: String, _ parameters: some JobParameters, after: [Upstream] = [], delay: Duration = .zero)
            throws -> Upstream
        {
            var job = try Job(parameters, key: "nightly-\(key)")
            job.run = "nightly"
            requests.append(
                JobDocument(job: job, payload: try RawJSON(job.payload).text, delay: delay, after: after))
            return Upstream(job.identity)
        }
        let plan = try add("plan", NoopParameters())
        let imports = try (1...19).map { number in
            let url = "http://127.0.0.1:\(port)/\(number == 7 ? "missing" : "health")"
            let fetch = try add("fetch-\(number)", RequestParameters(url: url), after: [plan])
            return try add(
                "import-\(number)", NoopParameters(), after: [fetch], delay: .seconds(number > 15 ? 3_600 : 0))
        }
        let report = try add("report", NoopParameters(), after: imports)
        let mail = try add("mail", NoopParameters(), after: [report])
        try add("tidy", NoopParameters(), after: [Upstream(mail.job, always: true)])
        _ = try await store.schedule(requests)
    }

    /// Prints how to reach the fleet and waits for Ctrl-C.
    private func stay(_ dashboard: String) async throws {
        let variables = stack.environment.merging(try developmentVariables(in: stack.directory)) { $1 }
        let exports = variables.sorted(by: <).map(ReadyBanner.export).joined(separator: "\n")
        Terminal.error(
            """

            The servers and the fleet are still running. The dashboard:
              \(dashboard)
            RabbitMQ's management UI:
              \(stack.broker.managementURL ?? "")  user \(PrivateBroker.user)  password \(stack.broker.password)
            In another terminal:
            \(exports)
              \(CommandName.gaia) status
              \(CommandName.gaia) job show demo-7
              \(CommandName.gaia) run show nightly
            Logs: \(fleet.logs)
            Press Ctrl-C to stop everything.
            """)
        do {
            try await Task.sleep(for: .seconds(24 * 3_600))
        } catch is CancellationError {
            // Ctrl-C is the normal end.
        }
    }
}

/// Counts the results that arrive, and checks that all results of a job are the same.
final class ArrivedResults: Sendable {
    private struct State {
        var idByKey: [String: String] = [:]
        var repeats = 0
        var contradictions = 0
    }

    private let state = Mutex(State())

    func add(_ batch: [AMQPDelivery]) {
        state.withLock { state in
            for delivery in batch {
                guard let id = delivery.properties.messageID, let key = delivery.properties.correlationID else {
                    continue
                }
                if let known = state.idByKey.updateValue(id, forKey: key) {
                    state.repeats += 1
                    if known != id { state.contradictions += 1 }
                }
            }
        }
    }

    var distinct: Int { state.withLock { $0.idByKey.count } }
    var repeats: Int { state.withLock { $0.repeats } }
    var contradictions: Int { state.withLock { $0.contradictions } }
    func unknown(among keys: Set<String>) -> Int { state.withLock { Set($0.idByKey.keys).subtracting(keys).count } }
}
