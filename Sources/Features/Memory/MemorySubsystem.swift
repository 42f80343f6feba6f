import APISubsystem
import BacklogCapability
import FleetModel
import FleetOperator
import FleetWeb
import Metrics
import WorkflowsCapability

/// # MemorySubsystem
///
/// Keeps what was learned about a user for the next session. docs/how-to/memory.md describes it for users.
///
/// ```
///  store ──▶ gaia.memory, with its words ──▶ gaia.memory_pending ──leader──▶ memory.embed.v1 ──Embedder──▶ gaia.memory_vector
///
///  search ─┬─ words ───────────────────────────────▶ BM25 ────────────────────┬─▶ fuse by rank
///          └─ Embedder ─▶ the vector of the query ─▶ pgvector, or VectorCache ┘
/// ```
///
/// ``MemoryStore`` does the work for these jobs and for `gaia web`. The rules for repeats, replacing, deleting
/// and batches are SQL functions in Schema/functions.sql.
struct MemorySubsystem: NoticeSource {
    let store: MemoryStore

    init(_ store: MemoryStore) { self.store = store }

    var definitions: [JobDefinition] {
        [
            JobDefinition(StoreParameters.self, summary: "stores a memory of a user", timeout: .seconds(60)) {
                (new, context) in
                do {
                    return try await Self.explaining {
                        try await store.store(new, as: context.principal, job: context.key)
                    }
                } catch let refusal as JobFailure {
                    try await dropIfLate(context, user: new.user, new)
                    throw refusal
                }
            },
            JobDefinition(SearchParameters.self, summary: "finds memories of a user", timeout: .seconds(90)) {
                (search, context) in
                try await dropIfLate(context, user: search.user)
                return try await Self.explaining { try await store.search(search, as: context.principal, job: context) }
            },
            JobDefinition(
                EmbedParameters.self, summary: "computes the vectors of new memories; the fleet enqueues it",
                retry: RetryPolicy(
                    backoff: .exponentialFullJitter(base: .seconds(1), cap: .seconds(60)), attemptsMax: 100),
                timeout: .seconds(900)
            ) { try await embed($0, $1) },
        ]
    }

    /// More jobs would only wait for a connection, while other workers could run them.
    var slotLimit: Int? { 32 }

    var typedNotices: [SubsystemNotice] { store.embeddingAPI?.typedNotices ?? [] }

    /// The store only throws when it is cancelled.
    func run() async { try? await store.run() }

    func close() async { await store.close() }

    /// Ends a job that was still in the broker when its user or its memory was deleted, and removes its text from the ledger.
    private func dropIfLate(_ context: JobContext, user: String, _ new: StoreParameters? = nil) async throws {
        // PostgreSQL takes no U+0000, so no deletion was about such a text.
        if [user, new?.type, new?.content].contains(where: { $0?.utf8.contains(0) == true }) { return }
        let drop = SQL.dropIfLate(
            jobKey: context.key, principal: context.principal, user: user, type: new.map { $0.type ?? "fact" },
            content: new?.content, happenedAt: new?.happenedAt?.timestamp)
        guard try await store.execute(drop, as: context.principal) else { return }
        throw JobFailure(.permanent, code: "memory.refused", message: "this job was sent before its memory was deleted")
    }

    /// Embeds the memories that the leader has given to this job.
    private func embed(_ wanted: EmbedParameters, _ context: JobContext) async throws -> [String: Int] {
        let rows = try await store.execute(SQL.batch(jobKey: context.key))
        var vectors: [[Double]?] = []
        if !rows.isEmpty {
            guard let api = store.embeddingAPI,
                let model = store.models.first(where: { $0.name == wanted.model && $0.dimensions == wanted.dimensions })
            else {
                throw JobFailure(
                    .transient, code: "memory.model",
                    message: "this worker has no model \(wanted.model) with \(wanted.dimensions) dimensions; "
                        + "add it to the settings, or remove it with: gaia memory model remove")
            }
            let embedder = Embedder(api: api, model: model, timeout: store.settings.batchTimeout, context: context)
            vectors = try await embedder.embed(batch: rows.map(\.content))
        }
        let ids = zip(rows, vectors).filter { $1 != nil }.map { $0.0.id }
        let numbers = vectors.flatMap { $0 ?? [] }
        let saved = try await store.execute(SQL.vectorsSave(jobKey: context.key, ids: ids, numbers: numbers))
        let counts = ["embedded": saved, "refused": rows.count - ids.count]
        for (outcome, count) in counts { store.metrics.embeddings(outcome).increment(by: count) }
        return counts
    }

    private static func explaining<Output>(_ body: () async throws -> Output) async throws -> Output {
        do { return try await body() } catch  where error is InvalidParameters || error is Problem {
            throw JobFailure(.permanent, code: "memory.refused", message: (error as? Problem)?.detail ?? "\(error)")
        }
    }
}

/// `memory.embed.v1`. Its memories are the rows of `gaia.memory_pending` with its key, so no text enters the ledger.
struct EmbedParameters: JobParameters {
    typealias Output = [String: Int]
    static let type: JobType = "memory.embed.v1"
    static let schema = JSONSchema.object(
        ["model": .string(), "dimensions": .integer()], required: ["model", "dimensions"], additional: true)
    static let outputSchema = JSONSchema.object(
        ["embedded": .integer(), "refused": .integer()], required: ["embedded", "refused"])

    let model: String
    let dimensions: Int
}

extension JobContext {
    /// ``MemoryFeature/admit(_:from:)`` keeps a client of HTTP from naming another principal. Other producers are trusted.
    fileprivate var principal: String {
        guard let subject, ["user:", "token:"].contains(where: { subject.utf8.starts(with: $0.utf8) }) else {
            return MemoryStore.defaultPrincipal
        }
        return subject
    }
}
