import APISubsystem
import FleetModel
import FoundationEssentials
import Metrics
import PostgresClient

/// The memories of one user that a search can find.
struct SearchScope: Sendable {
    let owner, version, removals: Int64
    /// If `isFiltered`, the only memories that pass. Otherwise the only ones that do not.
    let ids: Set<Int64>
    let isFiltered, hasPgvector, hasSessions: Bool

    func passes(_ id: Int64) -> Bool { ids.contains(id) == isFiltered }
}

/// A memory that a search has found.
struct SearchHit: Sendable {
    let id: Int64
    var score = 0.0
    /// The share of the query's words that it has.
    var coverage = 0.0
    var similarity: Double?
    /// If it is a question, the next memory of its session.
    var answer: Int64?

    /// Without a vector, a shared word must do.
    func isSimilar(atLeast minimum: Double) -> Bool { similarity.map { $0 >= minimum } ?? (coverage > 0) }
}

/// The answer to `GET /memories/context`.
struct MemoryContext: Codable, Sendable {
    /// One line for each memory, to put into a prompt.
    var text = ""
    /// An estimate for ``text``.
    var tokens = 0
    var memories: [Memory] = []
    var notice: String?

    static let budgetRange = 1...100_000
    static let budgetDefault = 4_000

    /// Tokenizers differ. English has about four bytes for each token; dates, code and other languages have fewer.
    private static let bytesPerToken = 3

    /// Takes the best memories that fit. A replaced memory comes only after its replacement, so the text never has just the old fact.
    ///
    /// - Parameter all: the ranked memories and their replacements.
    init(ranked: [Int64], of all: [Int64: Memory], budget: Int) {
        var groups: [[Memory]] = []
        var bytesLeft = budget * Self.bytesPerToken
        func fits(_ memory: Memory) -> Bool {
            let bytes = Self.line(memory).utf8.count
            if bytes > bytesLeft { return false }
            bytesLeft -= bytes
            return true
        }
        for memory in ranked.compactMap({ all[$0] }) {
            guard let current = memory.endedAt == nil ? memory : memory.replacedBy.flatMap({ all[$0] }) else {
                continue
            }
            let known = groups.firstIndex { $0[0].id == current.id }
            if known == nil {
                guard fits(current) else { continue }
                groups.append([current])
            }
            if memory.id != current.id, fits(memory) { groups[known ?? groups.count - 1].append(memory) }
        }
        memories = groups.flatMap { $0.sorted { $0.endedAt ?? .distantFuture > $1.endedAt ?? .distantFuture } }
        text = memories.map(Self.line).joined()
        tokens = (text.utf8.count + Self.bytesPerToken - 1) / Self.bytesPerToken
    }

    private static func line(_ memory: Memory) -> String {
        func day(_ date: Date) -> String { date.formatted(.iso8601.year().month().day()) }
        let source = memory.source?.replacing("]", with: ")")
        let notes = [day(memory.happenedAt), source, memory.endedAt.map { "outdated since \(day($0))" }]
        // A line break in a memory must not look like the start of another.
        let line = "- [\(notes.compactMap(\.self).joined(separator: ", "))] \(memory.content)"
        return line.split(whereSeparator: \.isNewline).joined(separator: " ") + "\n"
    }
}

extension MemoryStore {
    /// How many memories each of the two rankings contributes, at least.
    private static let candidates = 50
    private static let hitsMax = SearchParameters.limitRange.upperBound

    /// - Parameter job: the job that searches. Its limits apply, and a deletion later removes the texts from its output.
    func search(_ search: SearchParameters, as principal: String, job: JobContext? = nil) async throws
        -> SearchOutput
    {
        try search.validate()
        var (output, ranked, owner) = try await rank(search, as: principal, job)
        let found = try await read(ranked.map(\.id), as: principal)
        for hit in ranked {
            guard var memory = found[hit.id] else { continue }
            (memory.score, memory.similarity) = (hit.score, hit.similarity)
            output.memories.append(memory)
        }
        if let job, let owner {
            let note = SQL.noteJob(jobKey: job.key, owner: owner, ids: output.memories.map(\.id))
            let left = try await execute(note, as: principal)
            output.memories.removeAll { !left.contains($0.id) }
        }
        output.memories = await counting(output.memories, as: principal)
        return output
    }

    /// The best memories about the query that fit into `budget` tokens. Without a query, the newest.
    func context(_ search: SearchParameters, budget: Int, as principal: String) async throws -> MemoryContext {
        var search = search
        let limit = search.limit ?? Self.hitsMax
        search.limit = Self.hitsMax
        try search.validateFilters()
        let hits: [SearchHit]
        var notice: String?
        if search.query == nil {
            let latest = SQL.latest(
                principal: principal, user: search.user, type: search.type, tags: search.tags, session: search.session,
                since: search.since?.timestamp, until: search.until?.timestamp, replaced: search.replaced ?? false,
                limit: limit)
            hits = try await execute(latest, as: principal)
        } else {
            // A question can match the old fact better than the new one.
            search.replaced = true
            let (output, ranked, _) = try await rank(search, as: principal, nil)
            // A model knows little about an identifier, so a memory with all words of the topic stays.
            let minimum = search.similarityMin ?? settings.similarityMin
            let related = ranked.filter { $0.coverage >= 1 || $0.isSimilar(atLeast: minimum) }
            let kept = Set(related.map(\.id) + related.compactMap(\.answer))
            (hits, notice) = (Array(ranked.filter { kept.contains($0.id) }.prefix(limit)), output.notice)
        }
        var found = try await read(hits.map(\.id), withReplacements: true, as: principal)
        for hit in hits { found[hit.id]?.similarity = hit.similarity }
        var context = MemoryContext(ranked: hits.map(\.id), of: found, budget: budget)
        context.notice = notice
        context.memories = await counting(context.memories, as: principal)
        return context
    }

    /// - Returns: the output without memories, the best hits, and the id of the user if there is one.
    private func rank(_ search: SearchParameters, as principal: String, _ job: JobContext?) async throws
        -> (SearchOutput, [SearchHit], owner: Int64?)
    {
        var output = SearchOutput(mode: search.mode ?? .fused)
        var query: (model: Int64, vector: [Double])?
        if output.mode != .text { query = try await embed(search, job, &output) }
        if query == nil { output.mode = .text }
        metrics.searches(output.mode.rawValue).increment()
        guard let scope = try await scope(search, as: principal, readsIDs: query != nil) else {
            return (output, [], nil)
        }
        let limit = search.limit ?? SearchParameters.limitDefault
        guard let query else { return (output, try await byText(search, scope, limit, as: principal), scope.owner) }
        let (count, isFused) = (max(limit, Self.candidates), output.mode == .fused)
        async let text = isFused ? byText(search, scope, count, as: principal) : []
        let nearest = try await PostgresPool.$client.withValue(principal) {
            try await byVector(query.vector, query.model, scope, count)
        }
        var all = Self.fuse(try await text, nearest, isCut: nearest.count == count)
        if isFused, scope.hasSessions { try await addNeighbours(to: &all, scope, as: principal) }
        // Of equal scores, the newer memory is first.
        let sorted = all.values.sorted { ($0.score, $0.id) > ($1.score, $1.id) }
        var hits = Array(sorted.prefix(search.similarityMin == nil ? limit : Self.hitsMax))
        try await addSimilarities(to: &hits, query.vector.map(Float.init), query.model, as: principal)
        if let minimum = search.similarityMin { hits.removeAll { !$0.isSimilar(atLeast: minimum) } }
        return (output, Array(hits.prefix(limit)), scope.owner)
    }

    /// Scales the scores of each ranking to 0...1, and adds them. Unlike ranks, scores tell a clear winner from a narrow one (Bruch, Gai
    /// and Ingber, "An Analysis of Fusion Functions for Hybrid Retrieval", 2023).
    ///
    /// - Parameter isCut: whether more memories may follow `nearest`. Otherwise its last one can still be a good match.
    static func fuse(_ text: [SearchHit], _ nearest: [VectorCache.Match], isCut: Bool) -> [Int64: SearchHit] {
        var hits: [Int64: SearchHit] = [:]
        // If no memory has a third of the query's words, the matches are mostly chance.
        let weight = min(1, 3 * (text.map(\.coverage).max() ?? 0))
        for var hit in text {
            hit.score *= weight / max(text[0].score, .ulpOfOne)
            hits[hit.id] = hit
        }
        guard let best = nearest.first?.similarity, let last = nearest.last?.similarity else { return hits }
        let floor = isCut ? last : min(0, last)
        for (similarity, id) in nearest {
            hits[id, default: SearchHit(id: id)].score +=
                best > floor ? Double((similarity - floor) / (best - floor)) : 0
            hits[id]?.similarity = rounded(similarity)
        }
        return hits
    }

    private static func rounded(_ similarity: Float) -> Double { (Double(similarity) * 10_000).rounded() / 10_000 }

    /// In a dialogue, the turn with the answer is often next to the one with the words. So each memory also gets half the score of its
    /// better neighbour.
    private func addNeighbours(to hits: inout [Int64: SearchHit], _ scope: SearchScope, as principal: String)
        async throws
    {
        var best: [Int64: Double] = [:]
        for row in try await execute(SQL.neighbours(ids: Array(hits.keys)), as: principal) {
            let (id, neighbour) = (row.id, row.neighbour)
            if row.isAnswer { hits[id]?.answer = neighbour }
            if scope.passes(neighbour) { best[neighbour] = max(best[neighbour] ?? 0, hits[id]?.score ?? 0) }
        }
        for (id, score) in best { hits[id, default: SearchHit(id: id)].score += score / 2 }
    }

    /// For the hits that were not among the nearest vectors.
    private func addSimilarities(to hits: inout [SearchHit], _ query: [Float], _ model: Int64, as principal: String)
        async throws
    {
        let ids = hits.filter { $0.similarity == nil }.map(\.id)
        if ids.isEmpty { return }
        var found: [Int64: Double] = [:]
        for row in try await execute(SQL.vectorsOf(ids: ids, model: model), as: principal) {
            found[row.memory] = Self.rounded(VectorCache.dot(row.embedding, query))
        }
        for index in hits.indices { hits[index].similarity = hits[index].similarity ?? found[hits[index].id] }
    }

    /// The vector of the query. Nil if there is none; then the output's notice says why.
    private func embed(_ search: SearchParameters, _ job: JobContext?, _ output: inout SearchOutput) async throws
        -> (model: Int64, vector: [Double])?
    {
        let usable = try await registeredModels()
        if let vector = search.vector {
            for (id, model, _) in usable where model.name == search.model {
                guard let normalized = model.normalized(vector) else { continue }
                output.model = model.name
                return (id, normalized)
            }
            let known = usable.map { "\($0.model.name) (\($0.model.dimensions) numbers)" }.joined(separator: " or ")
            throw InvalidParameters(
                usable.isEmpty
                    ? "no embedding model is set up; leave out 'vector' and 'model'"
                    : "'vector' must be from the model \(known), and not all zeros")
        }
        guard let embeddingAPI, let (id, model, isReady) = usable.last(where: \.isReady) ?? usable.first else {
            output.notice = "only the text was searched, because this process has no embedding model (memory.url)"
            return nil
        }
        // A request over HTTP is not a job, so only this process's circuit breaker applies.
        let context =
            job
            ?? JobContext(type: SearchParameters.type, key: "", attempt: 1, token: 0, subject: nil, traceparent: nil)
        let embedder = Embedder(api: embeddingAPI, model: model, timeout: settings.queryTimeout, context: context)
        do {
            let vector = try await embedder.embed(query: search.query ?? "")
            output.model = model.name
            if !isReady { output.notice = "older memories are still being embedded, and are found only by their text" }
            return (id, vector)
        } catch  where error is JobFailure || error is LimitError {
            try Task.checkCancellation()
            metrics.fallbacks.increment()
            // The message can name the service's address, and clients must not learn it.
            let failure = JobFailure(error)
            output.notice = "only the text was searched, because the embedding service failed (\(failure.code))"
            return nil
        }
    }

    /// The models of the settings that the database has, in the order of the settings.
    private func registeredModels() async throws -> [(id: Int64, model: EmbeddingModel, isReady: Bool)] {
        if models.isEmpty { return [] }
        let known = try await readModels()
        if known.count == models.count { return known }
        // This is the first search, or somebody has dropped a model that is still in use.
        try await addModels(again: true)
        return try await readModels()
    }

    private func readModels() async throws -> [(id: Int64, model: EmbeddingModel, isReady: Bool)] {
        let rows = try await execute(SQL.modelList())
        return models.compactMap { model in
            rows.first { $0.name == model.name && $0.dimensions == model.dimensions }.map { ($0.id, model, $0.isReady) }
        }
    }

    private func scope(_ search: SearchParameters, as principal: String, readsIDs: Bool) async throws -> SearchScope? {
        let isFiltered =
            search.type != nil || search.tags != nil || search.session != nil || search.since != nil
            || search.until != nil
        let scope = SQL.scope(
            readsIDs: readsIDs, isFiltered: isFiltered, type: search.type, tags: search.tags, session: search.session,
            since: search.since?.timestamp, until: search.until?.timestamp, replaced: search.replaced ?? false,
            principal: principal, user: search.user)
        return try await execute(scope, as: principal).map {
            SearchScope(
                owner: $0.id, version: $0.vectorVersion, removals: $0.vectorRemovals, ids: Set($0.ids),
                isFiltered: isFiltered, hasPgvector: $0.hasPgvector, hasSessions: $0.hasSessions)
        }
    }

    private func byText(_ search: SearchParameters, _ scope: SearchScope, _ count: Int, as principal: String)
        async throws -> [SearchHit]
    {
        let hits = SQL.searchText(
            query: search.query ?? "", owner: scope.owner, type: search.type, tags: search.tags,
            session: search.session, since: search.since?.timestamp, until: search.until?.timestamp,
            replaced: search.replaced ?? false, limit: count)
        return try await execute(hits, as: principal)
    }

    private func byVector(_ vector: [Double], _ model: Int64, _ scope: SearchScope, _ count: Int) async throws
        -> [VectorCache.Match]
    {
        guard scope.hasPgvector else {
            return try await cache.nearest(to: vector, model: model, in: scope, count: count, pool())
        }
        let nearest = SQL.searchPgvector(
            vector: vector, model: model, owner: scope.owner, ids: Array(scope.ids), isFiltered: scope.isFiltered,
            limit: count)
        return try await execute(nearest).map { (Float($0.similarity), $0.memory) }
    }
}
