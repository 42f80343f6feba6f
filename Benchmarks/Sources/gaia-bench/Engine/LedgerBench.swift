import ArgumentParser
import FleetConfiguration
import FleetLab
import FleetModel
import FleetStore
import PostgresClient

struct LedgerBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "ledger", abstract: "PostgreSQL's processor time to claim and complete a plain job.",
        discussion: """
            Claims and completes new no-op jobs with the same calls as a worker. In turns with that, it inserts and updates rows \
            of a table with only a key, a state and a token. The time is that of the server process of one connection. \
            Commits do not wait for the disk.
            """)

    @Option(help: "The number of jobs in each measurement.")
    var jobs = 1_000
    @Option(parsing: .upToNextOption, help: "The numbers of jobs in a statement.")
    var batches = [1, 4, 100]
    @Option(help: "The number of rounds.")
    var rounds = 7
    @OptionGroup var output: OutputOptions

    private struct Case {
        let batch: Int
        let isBare: Bool

        var name: String { "batches of \(batch), \(isBare ? "bare table" : "ledger")" }
    }

    private static let insert = PostgresStatement(name: "bench-bare-claim", sql: FloorStatements.bare.claim)
    private static let update = PostgresStatement(name: "bench-bare-complete", sql: FloorStatements.bare.complete)

    func validate() throws {
        try checkCounts(jobs, rounds)
        try check("batches", batches, in: 1...jobs)
    }

    func measure(_ report: Report) async throws {
        let cases = batches.flatMap { [Case(batch: $0, isBare: false), Case(batch: $0, isBare: true)] }
        try await Lab.run(report) { lab in
            let owner = try await prepare(lab)
            let statement = PostgresStatement(name: "bench-backend", sql: "select pg_backend_pid()")
            let backend: Int32 = try await lab.store.pool.execute(statement).single().get(0)
            try await inTurns(cases, rounds: rounds) { one, keys in
                // The first batch is not measured, because the server may have to plan its statements.
                try await settle(one, keys: "\(keys)warm-", lab.store, owner)
                let (count, before) = (jobs / one.batch, try ThreadUsage(of: [backend]).seconds)
                for number in 0..<count { try await settle(one, keys: "\(keys)\(number)-", lab.store, owner) }
                let used = try ThreadUsage(of: [backend]).seconds - before
                report.add(one.name, used * 1e6 / Double(count * one.batch), "µs/job")
            }
        }
        for one in cases where !one.isBare { report.addRatio(one.name, to: Case(batch: one.batch, isBare: true).name) }
    }

    /// Gives the lab's connection the settings of a worker, and registers that worker.
    private func prepare(_ lab: Lab) async throws -> WorkerEpoch {
        try await lab.store.makeBareTable()
        // In a running fleet, each claim reads the row that this call adds.
        try await lab.store.checkTimeline()
        var settings = FleetStore.keyed(try lab.configuration.database("gaia bench")).sessionSettings
        settings["synchronous_commit"] = "off"
        for (name, value) in settings { try await lab.store.pool.script("set \(name) = '\(value)'") }
        let worker = WorkerRegistration(
            name: "bench", host: "bench", processID: 1, subsystems: [NoopParameters.type.subsystem], slots: 1)
        return try await lab.store.register(worker, lease: .seconds(86_400), hasLock: false)
    }

    /// Claims and completes one batch.
    private func settle(_ one: Case, keys: String, _ store: FleetStore, _ owner: WorkerEpoch) async throws {
        let batch = (0..<one.batch).map { JobKind.noop.job(keys, $0) }
        if one.isBare {
            let names = PostgresValue.textArray(batch.map { $0.key })
            _ = try await store.pool.execute(Self.insert, [names])
            _ = try await store.pool.execute(Self.update, [names, .int64Array(batch.map { _ in 1 })])
            return
        }
        let requests = batch.map {
            ClaimRequest(job: $0, payload: "{}", attemptsMax: 10, publishedAt: WallClock.milliseconds)
        }
        let claims = try await store.claim(requests, by: owner)
        let completions = try zip(batch, claims).map { job, claim -> Completion in
            guard case .claimed(let ownership) = claim else { throw failure("\(job.key) was not claimed: \(claim)") }
            return Completion(
                identity: job.identity, owner: owner, token: ownership.token, attempt: ownership.attempt,
                settlement: .succeed(output: "null"), hasSteps: false)
        }
        let answers = try await store.complete(completions, worker: "bench")
        if answers.contains(.fenced) { throw failure("a job was not completed") }
    }
}
