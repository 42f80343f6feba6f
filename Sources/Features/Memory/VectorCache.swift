import PostgresClient
import Synchronization

/// Finds the nearest vectors of a user without pgvector, by exact dot products.
///
/// Reading 10,000 vectors takes much longer than multiplying them, so they stay in this process. Each search first compares them with
/// the user's counters in the database, and reads only what has changed. So it never finds a deleted vector or misses a new one.
final class VectorCache: Sendable {
    private struct Key: Hashable {
        let owner: Int64
        let model: Int64
    }

    private struct Entry {
        var vectors: [Int64: [Float]] = [:]
        /// It has at least the changes up to these counters.
        var version: Int64 = 0
        var removals: Int64
        let createdAt = ContinuousClock.now
        var usedAt = ContinuousClock.now

        /// With the overhead of the arrays and the dictionary.
        var bytes: Int { 200 + vectors.count * (80 + 4 * (vectors.first?.value.count ?? 0)) }
    }

    private struct State {
        var entries: [Key: Entry] = [:]
        var bytes = 0

        mutating func remove(_ key: Key) { bytes -= entries.removeValue(forKey: key)?.bytes ?? 0 }
    }

    typealias Match = (similarity: Float, id: Int64)

    private let state = Mutex(State())
    private let bytesMax: Int

    /// Bounds how long a deleted vector stays in the memory of a process, and how long a restored database can confuse the cache.
    private static let ageMax: Duration = .seconds(600)
    private static let pageSize = 1_000

    init(bytesMax: Int) { self.bytesMax = bytesMax }

    var bytes: Int { state.withLock(\.bytes) }

    /// The nearest memories that pass the filters, the nearest first.
    func nearest(to vector: [Double], model: Int64, in scope: SearchScope, count: Int, _ pool: PostgresPool)
        async throws -> [Match]
    {
        let (key, query) = (Key(owner: scope.owner, model: model), vector.map(Float.init))
        func best(of entry: Entry, and others: [Match] = []) -> [Match] {
            Self.best(count, of: entry.vectors, near: query, in: scope, and: others)
        }
        if let entry = entry(key), entry.version >= scope.version, entry.removals >= scope.removals {
            return best(of: entry)
        }
        // Holding a connection bounds the number of users that are read at once.
        return try await pool.withConnection { session in
            var entry = self.entry(key) ?? Entry(removals: scope.removals)
            if entry.removals < scope.removals {
                let left = Set(try await session.execute(SQL.vectorsList(owner: scope.owner, model: model)))
                (entry.vectors, entry.removals) = (entry.vectors.filter { left.contains($0.key) }, scope.removals)
            }
            // Set if the user does not fit into the cache. Then only the best of each part are kept.
            var earlier: [Match]?
            while entry.version < scope.version {
                let rows = try await session.execute(
                    SQL.vectorsRead(owner: scope.owner, model: model, version: entry.version, limit: Self.pageSize))
                for row in rows { (entry.vectors[row.memory], entry.version) = (row.embedding, row.version) }
                if rows.count < Self.pageSize { entry.version = max(entry.version, scope.version) }
                if entry.bytes > bytesMax { (earlier, entry.vectors) = (best(of: entry, and: earlier ?? []), [:]) }
            }
            keep(earlier == nil ? entry : nil, for: key)
            return best(of: entry, and: earlier ?? [])
        }
    }

    func removeOldEntries() {
        state.withLock { state in
            for (key, entry) in state.entries where entry.createdAt + Self.ageMax < .now { state.remove(key) }
        }
    }

    private func entry(_ key: Key) -> Entry? {
        state.withLock { state in
            state.entries[key]?.usedAt = .now
            return state.entries[key]
        }
    }

    private func keep(_ entry: Entry?, for key: Key) {
        state.withLock { state in
            state.remove(key)
            guard let entry else { return }
            (state.entries[key], state.bytes) = (entry, state.bytes + entry.bytes)
            guard state.bytes > bytesMax else { return }
            // Frees a tenth more, so that not every new user needs a sort.
            for (key, _) in state.entries.sorted(by: { $0.value.usedAt < $1.value.usedAt }).dropLast() {
                if state.bytes <= bytesMax - bytesMax / 10 { break }
                state.remove(key)
            }
        }
    }

    private static func best(
        _ count: Int, of vectors: [Int64: [Float]], near query: [Float], in scope: SearchScope, and others: [Match]
    ) -> [Match] {
        var best = others
        for (id, vector) in vectors where scope.passes(id) {
            let match = (dot(vector, query), id)
            if best.count == count {
                if match < best[count - 1] { continue }
                best.removeLast()
            }
            best.insert(match, at: best.firstIndex { $0 < match } ?? best.count)
        }
        return best
    }

    /// The compiler cannot vectorize a plain loop, because that would change the order of the additions.
    static func dot(_ left: [Float], _ right: [Float]) -> Float {
        precondition(left.count == right.count, "the vectors of a model have one length")
        let whole = left.count / 16 * 16
        var sums = SIMD16<Float>.zero
        left.withUnsafeBytes { left in
            right.withUnsafeBytes { right in
                for offset in stride(from: 0, to: whole * 4, by: 64) {
                    sums +=
                        left.loadUnaligned(fromByteOffset: offset, as: SIMD16<Float>.self)
                        * right.loadUnaligned(fromByteOffset: offset, as: SIMD16<Float>.self)
                }
            }
        }
        return (whole..<left.count).reduce(sums.sum()) { $0 + left[$1] * right[$1] }
    }
}
