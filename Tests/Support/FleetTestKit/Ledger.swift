import FleetModel
import FleetStore
import Logging
import PostgresClient
import Testing

/// A database for one test.
package struct Ledger: Sendable {
    package let store: FleetStore
    package let pool: PostgresPool
    package let configuration: PostgresConfiguration

    package init(store: FleetStore, pool: PostgresPool, configuration: PostgresConfiguration) {
        (self.store, self.pool, self.configuration) = (store, pool, configuration)
    }

    package static let logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }

    /// - Parameters:
    ///   - migrated: whether to create the schema first.
    ///   - isAlone: whether the test has a server to itself, without autovacuum. Use it to count index entries, blocks or HOT updates.
    ///     A transaction that writes keeps old row versions alive in all databases of its server, so other tests would change these counts.
    ///   - body: runs with the database. Afterwards we check it with `fixture.flaw`, and drop it.
    package static func with(
        migrated: Bool = true, isAlone: Bool = false, _ body: @Sendable (Ledger) async throws -> Void
    ) async throws {
        let semaphore = isAlone ? quietServer : sharedServer
        await semaphore.wait()
        defer { semaphore.signal() }
        let stack = try await isAlone ? TestStack.quiet.value : TestStack.shared()
        try await stack.withDatabase(migrated: migrated) { url in
            var configuration = FleetStore.keyed(try PostgresConfiguration(url: url).patient)
            configuration.poolSize = 8
            try await withPool(configuration) { pool in
                let ledger = Ledger(store: FleetStore(pool: pool), pool: pool, configuration: configuration)
                // Tests enqueue jobs of this subsystem without a worker.
                if migrated { try await ledger.store.remember(subsystems: ["test"]) }
                try await body(ledger)
                guard migrated else { return }
                let flaws = try await ledger.lines("select text from fixture.flaw limit 10")
                #expect(flaws.isEmpty, "the tables of jobs disagree")
            }
        }
    }

    /// Limits how many test databases exist at the same time, because the server's connections are limited.
    private static let sharedServer = TestSemaphore(3)
    private static let quietServer = TestSemaphore(1)
}

// MARK: Steps and checks of tests

extension Ledger {
    package static let subsystem = "test"

    package func worker(_ name: String = "w", lease: Duration = .seconds(3_600)) async throws -> WorkerEpoch {
        try await store.register(
            WorkerRegistration(name: name, host: "here", processID: 1, subsystems: [Self.subsystem], slots: 5),
            lease: lease)
    }

    package static func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: subsystem, key: key) }

    package static func request(
        _ key: String, type: JobType = "test.do.v1", payload: String = #"{"n":1}"#, replyTo: String? = nil,
        correlationID: String? = nil, deadline: Duration? = nil, attemptsMax: Int = 5
    ) -> ClaimRequest {
        let job = Job(
            type: type, key: key, payload: Array(payload.utf8), replyTo: replyTo, correlationID: correlationID,
            deadline: deadline)
        return ClaimRequest(job: job, payload: payload, attemptsMax: attemptsMax)
    }

    package func claim(_ request: ClaimRequest, by owner: WorkerEpoch) async throws -> ClaimAnswer {
        try #require(try await store.claim([request], by: owner).first)
    }

    /// Claims a job and fails if that is not possible.
    @discardableResult
    package func own(_ key: String, by owner: WorkerEpoch, sourceLocation: SourceLocation = #_sourceLocation)
        async throws
        -> Ownership
    {
        let answer = try await claim(Self.request(key), by: owner)
        return try #require(answer.ownership, "\(key) is \(answer)", sourceLocation: sourceLocation)
    }

    /// Completes a job in the name of the epoch that claimed it last.
    package func complete(_ key: String, _ ownership: Ownership, _ settlement: Settlement) async throws
        -> CompletionAnswer
    {
        let completion = Completion(
            identity: Self.identity(key), owner: try await store.lastOwner(of: Self.identity(key)),
            token: ownership.token, attempt: ownership.attempt, settlement: settlement, place: ownership.place)
        return try #require(try await store.complete([completion], worker: "w").first)
    }

    package func record(_ key: String) async throws -> JobRecord {
        let records = try await store.job(key, subsystem: Self.subsystem)
        return try #require(records.first)
    }

    /// Moves the due time of a job and its scheduled row into the past.
    package func passTime(of key: String, hours: Int = 1) async throws {
        try await pool.script(
            """
            select fixture.age('job delay', '\(hours) hours', array['\(key)']);
            select fixture.age('scheduled row', '\(hours) hours', array['\(key)']);
            """)
    }

    package struct ScheduledJobRow: Equatable {
        package var reason: String
        package var worker: Int64?
        package var epoch: Int?
        /// Milliseconds from now.
        package var due: Int64
    }

    package func scheduledJob(_ key: String) async throws -> ScheduledJobRow? {
        let statement = PostgresStatement(
            name: "test-scheduled-job",
            sql: """
                select reason, worker, epoch, (extract(epoch from due_at - now()) * 1000)::int8
                from gaia.scheduled_job where subsystem = $1 and key = $2
                """)
        return try await pool.execute(statement, [.text(Self.subsystem), .text(key)]).first.map { row in
            ScheduledJobRow(reason: try row.get(0), worker: try row.get(1), epoch: try row.get(2), due: try row.get(3))
        }
    }

    /// The first column of each row.
    package func lines(_ sql: String) async throws -> [String] {
        try await pool.execute(PostgresStatement(name: "test-\(sql.hashValue)", sql: sql)).map { try $0.get(0) }
    }

    package func waiters(_ key: String) async throws -> [Waiter] { try await store.waiters(of: [Self.identity(key)]) }
}

extension ClaimAnswer {
    package var ownership: Ownership? {
        if case .claimed(let ownership) = self { ownership } else { nil }
    }

    package var result: JobResult? {
        if case .finished(let result) = self { result } else { nil }
    }

    /// The name of the answer, for comparisons.
    package var word: String {
        switch self {
        case .claimed: "claimed"
        case .finished: "finished"
        case .ended(let result): "ended as \(result.state.rawValue)"
        case .parked: "parked"
        case .conflict(let type, _): "conflict with \(type)"
        case .again: "again"
        case .fenced: "fenced"
        case .needsFairMode: "needs fair mode"
        case .expiresInDelay: "expires in delay"
        case .unknownType: "unknown type"
        case .unreadable: "unreadable"
        }
    }
}

/// Tests read the ledger as a command does.
extension FleetStore {
    package func job(_ key: String, subsystem: String?) async throws -> [JobRecord] {
        try await job(key, subsystem: subsystem, for: .trusted)
    }

    package func log(of identity: JobIdentity, after: Int = 0, first: Int = 10_000) async throws -> [StoredLogLine] {
        guard let record = try await job(identity.key, subsystem: identity.subsystem).first else { return [] }
        return try await log(of: record, after: after, first: first)
    }
}
