import ArgumentParser
import BacklogCapability
import FleetConfiguration
import FleetJobs
import FleetLab
import FleetModel
import FleetStore
import PostgresClient
import RetentionCapability
import StepsCapability

/// Makes the calls of a worker and a dispatcher for one kind of job, all on one connection.
final class LedgerDriver {
    enum Kind: String, CaseIterable, ExpressibleByArgument {
        case plain
        /// Each job has one of 100 subjects.
        case subject
        /// Ten jobs share a run.
        case run
        /// Plain jobs that go through the backlog.
        case fair
        /// Each job has its own group.
        case group
        /// Each job records three steps.
        case steps
    }

    let kind: Kind
    private let store: FleetStore
    private let steps: StepStore
    private let owner: WorkerEpoch
    private let term: Int64
    private let backend: Int32
    /// A worker settles these with its next pick.
    private var unsettled: [BacklogDelivery] = []
    private var picks = 0

    private static let type = NoopParameters.type
    private static let insert = PostgresStatement(name: "bench-bare-claim", sql: FloorStatements.bare.claim)
    private static let update = PostgresStatement(name: "bench-bare-complete", sql: FloorStatements.bare.complete)
    /// A vacuum has found the table empty, so ``update`` would join each row with each key.
    private static let updateByKey = PostgresStatement(
        name: "bench-bare-finish",
        sql: "update public.floor set state = 'succeeded', finished_at = now() where key = any ($1::text[])")
    private static let delete = PostgresStatement(
        name: "bench-bare-delete",
        sql:
            "with gone as (delete from public.floor where key = any ($1::text[]) returning 1) select count(*) from gone"
    )
    private static let backendID = PostgresStatement(name: "bench-ledger-backend", sql: "select pg_backend_pid()")
    /// A vacuum costs a millisecond even for a tiny table, which autovacuum would not visit.
    private static let usedTables = PostgresStatement(
        name: "bench-ledger-tables",
        sql: """
            select string_agg(oid::regclass::text, ', ') from pg_class
            where relnamespace = 'gaia'::regnamespace and relkind = 'r' and pg_relation_size(oid) > 8192
            """)

    /// Gives the lab's connection the settings of a worker, registers that worker, and begins a leader's term.
    init(_ lab: Lab, kind: Kind) async throws {
        let (store, subsystem) = (lab.store, Self.type.subsystem)
        (self.kind, self.store, steps) = (kind, store, StepStore(store))
        try await store.makeBareTable()
        backend = try await store.pool.execute(Self.backendID).single().get(0)
        // In a running fleet, each claim reads the row that this call adds.
        try await store.checkTimeline()
        try await store.remember(subsystems: [subsystem])
        if kind == .fair || kind == .group { try await store.setMode(.fair, of: subsystem) }
        var settings = FleetStore.keyed(try lab.configuration.database("gaia bench")).sessionSettings
        settings["synchronous_commit"] = "off"
        for (name, value) in settings { try await store.pool.script("set \(name) = '\(value)'") }
        let worker = WorkerRegistration(name: "bench", host: "bench", processID: 1, subsystems: [subsystem], slots: 1)
        owner = try await store.register(worker, lease: .seconds(86_400), hasLock: false)
        term = try await store.pool.withConnection { try await FleetStore.beginTerm(name: "bench", on: $0) }
    }

    /// The processor time that the connection's server process uses during `body`.
    func microseconds(_ body: () async throws -> Void) async throws -> Double {
        let before = try ThreadUsage(of: [backend]).seconds
        try await body()
        return try (ThreadUsage(of: [backend]).seconds - before) * 1e6
    }

    // MARK: The ledger

    /// Takes one batch of new jobs from their arrival to their end.
    func finishJobs(_ numbers: Range<Int>, keys: String) async throws {
        let jobs = numbers.map { job($0, keys: keys) }
        switch kind {
        case .plain, .subject, .run, .steps: return try await run(jobs, isStored: false)
        case .fair: _ = try await store.store(requests(jobs, isStored: false), by: owner)
        case .group: try await storeInOrder(jobs)
        }
        var left = jobs.count
        while left > 0 {
            picks += 1
            let pick = Pick(
                subsystem: Self.type.subsystem, types: [Self.type.name], owner: owner, id: "\(picks)", wanted: left)
            let taken = try await store.pick(pick, settling: unsettled, isRepeat: false).jobs
            if taken.isEmpty { throw failure("\(left) jobs could not be picked") }
            try await run(taken.map(\.job), isStored: true)
            (unsettled, left) = (taken.map(\.delivery), left - taken.count)
        }
    }

    /// Deletes all finished jobs as the leader does, and vacuums the tables that have more than a page.
    ///
    /// - Returns: how many it has deleted.
    func deleteJobs() async throws -> Int {
        let retention = Retention(succeededHours: 0, discardedHours: 0)
        var (ranges, count) = (try await store.retentionRanges(), 0)
        while let range = ranges.popLast() {
            let (deleted, rest) = try await store.retain(range, retention, term: term)
            count += deleted
            if let rest { ranges.append(rest) }
        }
        try await vacuum(try await store.pool.execute(Self.usedTables).single().get(0))
        return count
    }

    /// The dispatcher stores the jobs of groups, and the leader then moves them into the backlog.
    private func storeInOrder(_ jobs: [Job]) async throws {
        let documents = jobs.map { JobDocument(job: $0, payload: "{}", delay: nil) }
        _ = try await store.compareWithLedger(documents)
        _ = try await store.schedule(documents)
        let (due, _) = try await store.readDueJobs(atMost: jobs.count, payloadBytesMax: 1_024, isBacklogOnly: false)
        try await store.stageInBacklog(store.normalise(due, term: term), term: term)
    }

    private func job(_ number: Int, keys: String) -> Job {
        let key = "\(keys)\(number)"
        return Job(
            type: Self.type, key: key, payload: Array("{}".utf8),
            subject: kind == .subject ? "customer-\(number % 100)" : nil, group: kind == .group ? JobGroup(key) : nil,
            run: kind == .run ? "\(keys)\(number / 10)" : nil)
    }

    private func requests(_ jobs: [Job], isStored: Bool) -> [ClaimRequest] {
        let publishedAt = isStored ? nil : WallClock.milliseconds
        return jobs.map {
            ClaimRequest(job: $0, payload: "{}", attemptsMax: 10, publishedAt: publishedAt, isStored: isStored)
        }
    }

    private func run(_ jobs: [Job], isStored: Bool) async throws {
        let claims = try await store.claim(requests(jobs, isStored: isStored), by: owner)
        let completions = try zip(jobs, claims).map { job, claim -> Completion in
            guard case .claimed(let ownership) = claim else { throw failure("\(job.key) was not claimed: \(claim)") }
            return Completion(
                identity: job.identity, owner: owner, token: ownership.token, attempt: ownership.attempt,
                settlement: .succeed(output: "null"), hasSteps: ownership.hasSteps || kind == .steps,
                place: ownership.place)
        }
        if kind == .steps { try await recordSteps(of: completions.map { ClaimID($0.identity, token: $0.token) }) }
        let answers = try await store.complete(completions, worker: "bench")
        if answers.contains(.fenced) { throw failure("a job was not completed") }
    }

    /// The jobs write side by side, so they share statements as in a worker.
    private func recordSteps(of claims: [ClaimID]) async throws {
        try await withThrowingDiscardingTaskGroup { [steps] group in
            for claim in claims {
                group.addTask {
                    for name in ["first", "second", "third"] {
                        let answer = try await steps.write(.record(output: "1", took: .zero), step: name, of: claim)
                        guard case .succeeded = answer else { throw failure("a step was not recorded: \(answer)") }
                    }
                }
            }
        }
    }

    // MARK: The bare table

    func finishRows(_ numbers: Range<Int>, keys: String) async throws {
        let names = PostgresValue.textArray(numbers.map { "\(keys)\($0)" })
        _ = try await store.pool.execute(Self.insert, [names])
        _ = try await store.pool.execute(Self.update, [names, .int64Array(numbers.map { _ in 1 })])
    }

    /// Adds finished rows for ``deleteRows(_:keys:)``.
    func addOldRows(_ numbers: Range<Int>, keys: String) async throws {
        for part in numbers.parts(of: 250) {
            let names = PostgresValue.textArray(part.map { "\(keys)\($0)" })
            _ = try await store.pool.execute(Self.insert, [names])
            _ = try await store.pool.execute(Self.updateByKey, [names])
        }
    }

    /// Deletes rows by key, in batches as large as those of retention, and vacuums the table.
    ///
    /// - Returns: how many it has deleted.
    func deleteRows(_ numbers: Range<Int>, keys: String) async throws -> Int {
        var count = 0
        for part in numbers.parts(of: 500) {
            let names = PostgresValue.textArray(part.map { "\(keys)\($0)" })
            let deleted: Int64 = try await store.pool.execute(Self.delete, [names]).single().get(0)
            count += Int(deleted)
        }
        try await vacuum("public.floor")
        return count
    }

    /// It does not truncate, so that the table keeps its empty pages, as the ledger does.
    func emptyBareTable() async throws {
        try await store.pool.script("delete from public.floor")
        try await vacuum("public.floor")
    }

    private func vacuum(_ tables: String) async throws {
        try await store.pool.script("vacuum (parallel 0, truncate off) \(tables)")
    }
}

extension Range<Int> {
    func parts(of size: Int) -> [Range<Int>] {
        stride(from: lowerBound, to: upperBound, by: size).map { $0..<Swift.min($0 + size, upperBound) }
    }
}
