import AMQPClient
import ArgumentParser
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import Foundation
import PostgresClient

extension BenchCommand {
    /// `./gaia bench rescue`
    struct Rescue: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "The time until the job of a killed worker runs on another worker.",
            discussion: """
                Starts private servers, a dispatcher and two workers. In each round it enqueues a long job, kills the worker \
                that runs it with SIGKILL, and measures the time until another worker has claimed the job. It reads the ledger \
                every few milliseconds.
                """)

        @OptionGroup var options: RoundsOptions

        func run() async throws {
            try await options.measure(rounds: 50) { fleet, store, rounds in
                try fleet.start("dispatcher", name: "dispatcher")
                for name in ["worker-a", "worker-b"] { try fleet.start("worker", name: name) }
                try await fleet.awaitReady(store, workers: 2, within: .seconds(60))
                return try await rounds.time { round in
                    let identity = JobIdentity(subsystem: "gaia", key: "rescue-\(round)")
                    try await store.enqueueBySQL(NoopParameters(ms: 600_000), key: identity.key)
                    let first = try await store.poll(identity) { $0.state == "running" }
                    guard let victim = first.worker else {
                        throw ProcessFailure(
                            .internalError, "the ledger does not name the worker that runs \(identity)")
                    }
                    try await fleet.killAndWait(victim)
                    let killed = ContinuousClock.now
                    _ = try await store.poll(identity) { $0.token > first.token && $0.state == "running" }
                    let time = ContinuousClock.now - killed
                    _ = try await store.cancel(identity, reason: "the round has ended")
                    try fleet.start("worker", name: "worker-\(round)")
                    _ = try await store.poll(identity) { $0.state == "cancelled" }
                    try await fleet.awaitReady(store, workers: 2, within: .seconds(60))
                    return time
                }
            }
        }
    }

    /// `./gaia bench failover`
    struct Failover: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "The time until another dispatcher takes over from a killed leader.",
            discussion: """
                Starts private servers and three dispatchers. In each round it kills the leader with SIGKILL, enqueues a job by \
                SQL, and measures the time until the next leader has published the job.
                """)

        @OptionGroup var options: RoundsOptions

        func run() async throws {
            try await options.measure(rounds: 100) { fleet, store, rounds in
                for name in ["a", "b", "c"] { try fleet.start("dispatcher", name: name) }
                try await fleet.awaitReady(store, workers: 0, within: .seconds(60))
                try await fleet.awaitOutput(of: ["a", "b", "c"], containing: "serves")
                return try await rounds.time { round in
                    guard let leader = try await store.leader(), leader.leads else {
                        throw ProcessFailure(.internalError, "no dispatcher leads")
                    }
                    try await fleet.killAndWait(leader.name)
                    let killed = ContinuousClock.now
                    let identity = JobIdentity(subsystem: "gaia", key: "failover-\(round)")
                    try await store.enqueueBySQL(NoopParameters(), key: identity.key)
                    _ = try await store.poll(identity) { $0.state != "scheduled" }
                    let time = ContinuousClock.now - killed
                    let name = "next-\(round)"
                    try fleet.start("dispatcher", name: name)
                    try await fleet.awaitOutput(of: [name], containing: "serves")
                    return time
                }
            }
        }
    }

    /// `./gaia bench republish`
    struct Republish: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "The time until a job runs whose message is lost.",
            discussion: """
                Starts private servers, a dispatcher and a worker, fills the ledger, and keeps 500 to 1,000 jobs of one second in \
                the queue. In each round it adds a queued job without a message, and measures the time until the worker has \
                claimed it. The leader gets no hint of the loss.
                """)

        @OptionGroup var options: RoundsOptions
        @Option(name: .long, help: "The number of finished jobs in the ledger.")
        var finished = 1_000_000

        func validate() throws { try checkCounts(1, orZero: finished) }

        func run() async throws {
            let settings = ["GAIA_WORKER_SUBSYSTEMS": "gaia", "GAIA_RETENTION_SUCCEEDED_HOURS": "8760"]
            try await options.measure(rounds: 5, settings: settings) { [finished] fleet, store, rounds in
                try await store.fill(finished: finished) {
                    Progress.shared.show("\(Progress.bar($0, of: finished)) \(Terminal.grouped($0)) finished jobs")
                }
                try fleet.start("dispatcher", name: "dispatcher")
                try fleet.start("worker", name: "worker")
                try await fleet.awaitReady(store, workers: 1, within: .seconds(60))
                let amqp = try fleet.configuration().amqp("gaia bench")
                return try await rounds.time { round in
                    let identity = JobIdentity(subsystem: "gaia", key: "lost-\(round)")
                    try await store.addLostNoop(key: identity.key)
                    let lost = ContinuousClock.now
                    try await AMQPSession.withConnection(amqp) { session in
                        _ = try await store.poll(identity, within: .seconds(600), every: .milliseconds(200)) { job in
                            if try await session.queueStatus(FleetBroker.jobsQueue("gaia"))?.messages ?? 0 < 500 {
                                for _ in 1...500 {
                                    try await store.enqueueBySQL(NoopParameters(ms: 1_000), key: UUID().uuidString)
                                }
                            }
                            return job.claimedAt != nil
                        }
                    }
                    return ContinuousClock.now - lost
                }
            }
        }
    }

    /// `./gaia bench urgent`
    struct Urgent: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "The time until an urgent job starts while 10,000 others wait.",
            discussion: """
                Starts private servers, a dispatcher and two workers, and publishes 10,000 jobs of 200 to 600 ms, which fill all \
                slots and the queue. In each round it publishes one urgent job and measures the time from the broker's confirm \
                to the claim.
                """)

        @OptionGroup var options: RoundsOptions

        func run() async throws {
            try await options.measure(rounds: 100) { fleet, store, rounds in
                try fleet.start("dispatcher", name: "dispatcher")
                for name in ["worker-a", "worker-b"] { try fleet.start("worker", name: name) }
                try await fleet.awaitReady(store, workers: 2, within: .seconds(60))
                let producer = JobProducer(
                    try fleet.configuration().amqp("gaia bench"), logger: try fleet.configuration().logger)
                let running = Task { try await producer.run() }
                func publish(_ jobs: [Job]) async throws {
                    if let open = await producer.enqueue(jobs).first(where: { $0 != .queued }) {
                        throw ProcessFailure(.workFailed, "a job could not be published: \(open)")
                    }
                }
                // The jobs take different times. Otherwise all slots would become free at once.
                try await publish(
                    (1...10_000).map { try Job(NoopParameters(ms: 200 + $0 * 7_919 % 401), key: "slow-\($0)") })
                let times = try await rounds.time { round in
                    var job = try Job(NoopParameters(), key: "urgent-\(round)")
                    job.isUrgent = true
                    try await publish([job])
                    let published = ContinuousClock.now
                    _ = try await store.poll(job.identity) { $0.claimedAt != nil }
                    return ContinuousClock.now - published
                }
                await producer.close()
                try await running.value
                let waiting = try await AMQPSession.withConnection(try fleet.configuration().amqp("gaia bench")) {
                    try await $0.queueStatus(FleetBroker.jobsQueue("gaia"))?.messages ?? 0
                }
                guard waiting > 0 else {
                    throw ProcessFailure(.workFailed, "the other jobs ended before the last round; use fewer --rounds")
                }
                return times
            }
        }
    }

    /// `./gaia bench relay`
    struct Relay: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "The time until a job that was enqueued by SQL starts.",
            discussion: """
                Starts private servers, a dispatcher and a worker. Enqueues jobs by SQL, one after another, each in its own \
                transaction, and measures the time from the commit to the claim.
                """)

        @OptionGroup var options: RoundsOptions

        func run() async throws {
            try await options.measure(rounds: 500) { fleet, store, rounds in
                try fleet.start("dispatcher", name: "dispatcher")
                try fleet.start("worker", name: "worker")
                try await fleet.awaitReady(store, workers: 1, within: .seconds(60))
                return try await rounds.time { round in
                    let identity = JobIdentity(subsystem: "gaia", key: "relay-\(round)")
                    try await store.enqueueBySQL(NoopParameters(), key: identity.key)
                    let committed = ContinuousClock.now
                    _ = try await store.poll(identity) { $0.state == "succeeded" || $0.state == "running" }
                    return ContinuousClock.now - committed
                }
            }
        }
    }
}

/// Repeats a measurement.
struct Rounds: Sendable {
    let count: Int

    /// Runs all rounds and returns their times.
    func time(_ body: (Int) async throws -> Duration) async throws -> [Duration] {
        var times: [Duration] = []
        for round in 1...count {
            Progress.shared.show("\(Progress.bar(round - 1, of: count)) round \(round) of \(count)")
            times.append(try await body(round))
        }
        return times
    }
}

/// The options of all commands that repeat one measurement.
struct RoundsOptions: ParsableArguments {
    @Option(name: .long, help: "The number of rounds.")
    var rounds: Int?
    @Flag(name: .long, help: "Print JSON.")
    var json = false

    func validate() throws { try checkCounts(rounds ?? 1) }

    /// Starts the servers, creates the schema, measures, and prints the percentiles.
    ///
    /// - Parameter rounds: the default of `--rounds`.
    func measure(
        rounds: Int, settings: [String: String] = [:],
        _ body: @Sendable @escaping (Fleet, FleetStore, Rounds) async throws -> [Duration]
    ) async throws {
        let rounds = Rounds(count: self.rounds ?? rounds)
        try await report {
            let spread = try await withBenchStack(settings: settings) { loaded, fleet, _ in
                let times = try await loaded.withStore("gaia bench") { store in
                    try await store.migrate()
                    let times = try await body(fleet, store, rounds)
                    try await fleet.stop()
                    return times
                }
                return Spread(times)
            }
            Terminal.print(json ? try Terminal.json(spread) : spread.text)
        }
    }
}

extension FleetStore {
    /// Reads a job again and again until the condition holds.
    fileprivate func poll(
        _ identity: JobIdentity, within limit: Duration = .seconds(60), every pause: Duration = .milliseconds(2),
        _ isDone: (JobRecord) async throws -> Bool
    ) async throws -> JobRecord {
        let deadline = ContinuousClock.now + limit
        while ContinuousClock.now < deadline {
            if let record = try await job(identity.key, subsystem: identity.subsystem).first, try await isDone(record) {
                return record
            }
            try await Task.sleep(for: pause)
        }
        throw ProcessFailure(.internalError, "\(identity) did not reach the expected state within \(limit)")
    }
}
