import APISubsystem
import AllFeatures
import FleetHost
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import MetricsTestKit
import PostgresClient
import TestSupport
import Testing

@testable import FleetStack
@testable import MemoryFeature

/// A store with a real database and an embedding service. The test takes the place of the leader and the worker.
struct Memories: Sendable {
    enum Database: CaseIterable {
        case plain, pgvector

        /// The prefix of a PostgreSQL with pgvector. `./gaia test --long` sets it if it can install one.
        static let pgvectorPrefix = ProcessInfo.processInfo.environment["GAIA_TEST_PGVECTOR"]
        static let available = isLongRun && pgvectorPrefix != nil ? allCases : [plain]
    }

    let pool: PostgresPool
    let server: EmbeddingServer
    let store: MemoryStore

    static let principal = "token:tutor:0"

    static func use(
        _ database: Database = .plain, _ configure: (inout MemorySettings) -> Void = { _ in },
        _ body: (Memories) async throws -> Void
    ) async throws {
        try await withDatabase(database) { pool in
            try await EmbeddingServer.use { server, url in
                var settings = MemorySettings()
                settings.embedding = .init(url: url, model: "small", dimensions: EmbeddingServer.dimensions)
                settings.queryTimeout = testTimeout
                configure(&settings)
                try await Memories(pool, server, settings).closing(after: body)
            }
        }
    }

    /// Like another process, with other settings.
    func restarted(_ configure: (inout MemorySettings) -> Void, _ body: (Memories) async throws -> Void) async throws {
        var settings = store.settings
        configure(&settings)
        try await Memories(pool, server, settings).closing(after: body)
    }

    private init(_ pool: PostgresPool, _ server: EmbeddingServer, _ settings: MemorySettings) throws {
        (self.pool, self.server) = (pool, server)
        store = try MemoryStore(settings, metrics: TestMetrics(), logger: testLogger) { pool }
    }

    private func closing(after body: (Memories) async throws -> Void) async throws {
        do { try await body(self) } catch { Issue.record(error) }
        await store.close()
    }

    private static func withDatabase(_ kind: Database, _ body: (PostgresPool) async throws -> Void) async throws {
        func connect(_ url: String, _ body: (PostgresPool) async throws -> Void) async throws {
            try await withPool(FleetStore.keyed(PostgresConfiguration(url: url).patient, searchesText: true), body)
        }
        guard kind == .pgvector, let prefix = Database.pgvectorPrefix else {
            return try await TestStack.shared().withDatabase { try await connect($0, body) }
        }
        let directory = temporaryDirectory("pgvector")
        let server = try await PrivateDatabase.start(.init(directory: directory, prefix: prefix))
        do {
            try await connect(server.url) { pool in
                try await FleetStore(pool: pool).migrate(Features.standard.schemas)
                try await pool.installFixtures()
                try await pool.script("create extension vector")
                try await body(pool)
            }
        } catch {
            Issue.record(error)
        }
        try await server.stop()
        try FileManager.default.removeItem(atPath: directory)
    }

    @discardableResult
    func add(_ content: String, user: String = "ada", _ configure: (inout StoreParameters) -> Void = { _ in })
        async throws -> Int64
    {
        var new = StoreParameters(user: user, content: content)
        configure(&new)
        return try await store.store(new, as: Self.principal).memory.id
    }

    func search(
        _ query: String, _ mode: SearchParameters.Mode = .fused, user: String = "ada",
        _ configure: (inout SearchParameters) -> Void = { _ in }
    ) async throws -> SearchOutput {
        var search = SearchParameters(user: user, query: query)
        search.mode = mode
        configure(&search)
        return try await store.search(search, as: Self.principal)
    }

    func column<Value: PostgresDecodable>(_ sql: String, as: Value.Type = Value.self) async throws -> [Value] {
        try await pool.execute(PostgresStatement(name: "test", sql: sql)).map { try $0.get(0) }
    }

    /// One round of the leader. Returns the keys of the unfinished jobs.
    func tick() async throws -> [String] {
        try await pool.script("select gaia.memory_tick()")
        return try await column("select key from gaia.job where type = 'memory.embed.v1' and finished_at is null")
    }

    /// Runs the handler of a job, and ends the job if that succeeds.
    @discardableResult
    func run(_ key: String) async throws -> String {
        let payload: [String] = try await column("select payload from gaia.job where key = '\(key)'")
        let definition = try #require(MemorySubsystem(store).definitions.first { $0.type == EmbedParameters.type })
        let output = try await definition.prepare(Array(payload[0].utf8))(
            JobContext(type: definition.type, key: key, attempt: 1, token: 1, subject: nil, traceparent: nil))
        try await pool.script("select gaia.cancel('memory', '\(key)')")
        return try definition.checked(output)
    }

    func embedAll() async throws {
        let isDone = "select not exists (select from gaia.memory_pending) and bool_and(is_ready) from gaia.memory_model"
        try await eventually("all memories to have their vectors") {
            for key in try await tick() { try await run(key) }
            return try await column(isDone) == [true]
        }
    }
}

extension SearchOutput {
    var ids: [Int64] { memories.map(\.id) }
}
