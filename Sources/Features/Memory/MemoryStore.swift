import APISubsystem
import FleetModel
import FleetWeb
import FoundationEssentials
import HTTPTypes
import Logging
import Metrics
import PostgresClient
import Synchronization

/// Stores, finds and deletes memories, for HTTP requests and jobs. Its statements are in `Queries/`.
///
/// Each method takes a principal, and sees only that principal's users. They throw `Problem`, `InvalidParameters` or
/// `PostgresError`, and all can be repeated.
final class MemoryStore: Sendable {
    /// The principal of jobs that name none.
    static let defaultPrincipal = "fleet"

    let settings: MemorySettings
    let models: [EmbeddingModel]
    /// Nil without models.
    let embeddingAPI: APISubsystem?
    let cache: VectorCache
    let metrics: MemoryMetrics
    let pool: @Sendable () -> PostgresPool
    private let logger: Logger
    private let areModelsAdded = Atomic(false)
    private let postponed = Mutex<Accesses>([:])
    private let hasPostponed = AsyncSignal()

    /// If the database cannot be written for long, accesses to further memories are not counted.
    private static let postponedMax = 100_000

    /// - Parameter pool: is called for each statement, so a process that uses no memories needs no connections.
    /// - Throws: ``InvalidSetting``.
    init(
        _ settings: MemorySettings, api: APISettings = APISettings(), metrics: any MetricsFactory, logger: Logger,
        pool: @escaping @Sendable () -> PostgresPool
    ) throws {
        (self.settings, self.metrics, self.logger, self.pool) = (
            settings, MemoryMetrics(factory: metrics), logger, pool
        )
        models = try settings.models()
        embeddingAPI = models.isEmpty ? nil : try Embedder.client(for: models, api, metrics: metrics)
        cache = VectorCache(bytesMax: settings.cacheBytes)
    }

    // MARK: Writing

    /// - Parameter job: the key of the job whose payload has the text.
    func store(_ new: StoreParameters, as principal: String, job: String? = nil) async throws -> StoreOutput {
        try new.validate()
        try await addModels()
        let add = SQL.add(
            principal: principal, user: new.user, type: new.type ?? "fact", content: new.content,
            language: new.language ?? settings.language, tags: new.tags ?? [], metadata: new.metadata?.text ?? "{}",
            session: new.session ?? "", source: new.source ?? "", replaces: new.replaces,
            memoriesMax: settings.memoriesMax, jobKey: job, quotaMemories: Int64(settings.principalMemoriesMax),
            quotaBytes: quotaBytes(of: principal), happenedAt: new.happenedAt?.timestamp)
        let row = try await execute(add, as: principal)
        return try StoreOutput(memory: Memory(document: row.document), created: row.isNew)
    }

    func change(_ id: Int64, _ change: MemoryChange, as principal: String) async throws -> Memory {
        try change.validate()
        let update = SQL.change(
            principal: principal, id: id, type: change.type, content: change.content, tags: change.tags,
            metadata: change.metadata?.text, session: change.session, source: change.source,
            quotaMemories: Int64(settings.principalMemoriesMax), quotaBytes: quotaBytes(of: principal),
            happenedAt: change.happenedAt?.timestamp)
        guard let document = try await execute(update, as: principal) else { throw Self.missing(id) }
        return try Memory(document: document)
    }

    /// - Returns: 1, or 0 if there is no such memory.
    func delete(_ id: Int64, as principal: String) async throws -> Int {
        try await execute(SQL.delete(principal: principal, user: nil, id: id), as: principal)
    }

    /// - Returns: the number of deleted memories.
    func delete(user: String, as principal: String) async throws -> Int {
        try Field.check(["user": user])
        return try await execute(SQL.delete(principal: principal, user: user, id: nil), as: principal)
    }

    /// Anybody can be a user of your application, so users get less.
    private func quotaBytes(of principal: String) -> Int64 {
        Int64(principal.hasPrefix("user:") ? settings.userBytesMax : settings.principalBytesMax)
    }

    // MARK: Reading

    /// - Parameter isAccess: false if the memory is read only to answer the repeat of a change.
    func memory(_ id: Int64, isAccess: Bool = true, as principal: String) async throws -> Memory {
        guard let memory = try await read([id], as: principal)[id] else { throw Self.missing(id) }
        return isAccess ? await counting([memory], as: principal)[0] : memory
    }

    private static func missing(_ id: Int64) -> Problem { Problem(.notFound, "you have no memory \(id); check the id") }

    /// A page of the memories that pass the filters, the last stored first. This does not count as an access.
    ///
    /// - Parameter after: `next` of the page before.
    func list(_ filter: SearchParameters, after: Int64? = nil, as principal: String) async throws -> MemoryPage {
        try filter.validateFilters()
        let limit = filter.limit ?? SearchParameters.limitRange.upperBound
        let page = SQL.list(
            principal: principal, user: filter.user, belowID: after ?? .max, type: filter.type, tags: filter.tags,
            session: filter.session, since: filter.since?.timestamp, until: filter.until?.timestamp,
            replaced: filter.replaced ?? false, limit: limit + 1)
        let memories = try await execute(page, as: principal).map(Memory.init(document:))
        return MemoryPage(
            memories: Array(memories.prefix(limit)), next: memories.count > limit ? memories[limit - 1].id : nil)
    }

    func read(_ ids: [Int64], withReplacements: Bool = false, as principal: String) async throws -> [Int64: Memory] {
        let rows = try await execute(
            SQL.read(ids: ids, withReplacements: withReplacements, principal: principal), as: principal)
        return Dictionary(uniqueKeysWithValues: try rows.map(Memory.init(document:)).map { ($0.id, $0) })
    }

    /// The pool serves principals in turn, and gives none of them all connections.
    func execute<Answer>(_ query: PostgresQuery<Answer>, as principal: String) async throws -> Answer {
        try await PostgresPool.$client.withValue(principal) { try await execute(query) }
    }

    /// Turns the errors of our SQL functions into problems. None contains the text of a memory.
    func execute<Answer>(_ query: PostgresQuery<Answer>) async throws -> Answer {
        do { return try await pool().execute(query) } catch {
            guard let state = error.sqlState, state.hasPrefix("GM"), let status = Int(state.dropFirst(2)) else {
                throw error
            }
            if status == 503 { throw Problem.unavailable(error.message) }
            throw Problem(Problem.status(status), code: status == 403 ? "memory_quota" : nil, error.message)
        }
    }

    // MARK: Models

    /// Registers the models of the settings.
    ///
    /// - Parameter again: also if this process has done it before.
    func addModels(again: Bool = false) async throws {
        if !again && areModelsAdded.load(ordering: .acquiring) { return }
        for model in models {
            _ = try await execute(SQL.modelAdd(name: model.name, dimensions: model.dimensions))
        }
        areModelsAdded.store(true, ordering: .releasing)
    }

    func modelProgress() async throws -> [ModelProgress] { try await execute(SQL.modelProgress()) }

    /// - Parameter isForced: also if it is the newest model, which searches usually use.
    func dropModel(_ name: String, dimensions: Int, isForced: Bool = false) async throws {
        if !isForced, let newest = try await execute(SQL.modelList()).last, newest.name == name,
            newest.dimensions == dimensions
        {
            throw Problem(.conflict, "this is the newest model, and searches may use it; if you are sure, add --force")
        }
        guard try await execute(SQL.modelDrop(name: name, dimensions: dimensions)) > 0 else {
            throw Problem(.notFound, "there is no such model; to see all: gaia memory model list")
        }
    }

    // MARK: Access counts

    private typealias Accesses = [Int64: (count: Int64, at: Date)]

    /// Counts one access to each memory, and returns them with it.
    ///
    /// A read must neither wait nor fail because of a count. So if a memory is locked, ``run()`` writes its count later.
    func counting(_ memories: [Memory], as principal: String) async -> [Memory] {
        let now = Date()
        let counts: Accesses = memories.reduce(into: [:]) { $0[$1.id] = (1, now) }
        await PostgresPool.$client.withValue(principal) { await write(counts) }
        return memories.map { memory in
            var counted = memory
            (counted.accessCount, counted.accessedAt) = (memory.accessCount + 1, now)
            return counted
        }
    }

    private func write(_ counts: Accesses) async {
        if counts.isEmpty { return }
        let add = SQL.accessed(
            ids: counts.map(\.key), counts: counts.map(\.value.count), times: counts.map(\.value.at.timestamp))
        do {
            let locked = Set(try await execute(add))
            postpone(counts.filter { locked.contains($0.key) })
        } catch {
            logger.warning("the access counts of \(counts.count) memories were not written yet: \(error)")
            postpone(counts)
        }
    }

    private func postpone(_ counts: Accesses) {
        if counts.isEmpty { return }
        postponed.withLock { postponed in
            for (id, new) in counts where postponed.count < Self.postponedMax || postponed[id] != nil {
                postponed[id] = postponed[id].map { ($0.count + new.count, max($0.at, new.at)) } ?? new
            }
        }
        hasPostponed.notify()
    }

    func writePostponedAccesses() async { await write(postponed.withLock { exchange(&$0, with: [:]) }) }

    // MARK: Upkeep

    /// Writes postponed access counts after a second, and removes old vectors from the cache. It throws when its task is cancelled.
    func run() async throws {
        while true {
            await hasPostponed.wait(atMost: .seconds(60))
            try await Task.sleep(for: .seconds(1))
            await writePostponedAccesses()
            cache.removeOldEntries()
        }
    }

    /// Writes the last access counts. The pool must still run.
    func close() async {
        await writePostponedAccesses()
        await embeddingAPI?.close()
    }
}

struct MemoryPage: Codable, Sendable {
    let memories: [Memory]
    /// Absent on the last page.
    let next: Int64?
}

struct ModelProgress: Sendable, Codable {
    let name: String
    let dimensions: Int
    /// Whether all memories that are older than the model have been embedded.
    let ready: Bool
    let vectors, waiting: Int
}

extension Memory {
    /// - Parameter document: from `gaia.memory_document`.
    fileprivate init(document: String) throws {
        self = try PayloadCoding.decode(Memory.self, from: Array(document.utf8))
    }
}

extension Date {
    var timestamp: PostgresTimestamp {
        PostgresTimestamp(microsecondsSinceUnixEpoch: Int64((timeIntervalSince1970 * 1e6).rounded()))
    }
}

/// The counters start at zero, so that Prometheus sees their first increase.
struct MemoryMetrics: Sendable {
    private let factory: any MetricsFactory
    let fallbacks: Counter

    init(factory: any MetricsFactory) {
        self.factory = factory
        fallbacks = Counter(label: "gaia_memory_search_fallbacks_total", factory: factory)
        _ = (searches("text"), embeddings("embedded"), embeddings("refused"))
    }

    func searches(_ mode: String) -> Counter {
        Counter(label: "gaia_memory_searches_total", dimensions: [("mode", mode)], factory: factory)
    }

    func embeddings(_ outcome: String) -> Counter {
        Counter(label: "gaia_memory_embeddings_total", dimensions: [("outcome", outcome)], factory: factory)
    }
}
