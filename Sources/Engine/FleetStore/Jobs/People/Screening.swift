import PostgresClient

extension FleetStore {
    /// For jobs outside the ledger: whether each declares an erased person, and if it is for others too, its payload without them.
    package func screen(_ jobs: [(type: String, subject: String?, payload: String)]) async throws
        -> [(namesErased: Bool, rest: String?)]
    {
        // PostgreSQL refuses U+0000 in a text.
        func storable(_ text: String) -> String { String(decoding: text.utf8.map { max($0, 1) }, as: UTF8.self) }
        let query = SQL.eraseScreen(
            types: jobs.map { storable($0.type) }, subjects: jobs.map { $0.subject.map(storable) },
            payloads: jobs.map { storable($0.payload) })
        return try await pool.execute(query).map { ($0.namesErased, $0.rest) }
    }
}
