import PostgresClient

/// What a secret allows a program to do.
package struct AccessToken: Sendable {
    package let id: Int64
    package let name: String
    package let subsystems: [String]
    /// The only worker name that can use it; nil for any name.
    package let worker: String?
    package let createdAt: String
    /// Nil unless it is the token of a person.
    package let role: String?
    /// The token can register instances of these services.
    package let services: [String]

    fileprivate init(_ row: PostgresRow) throws {
        (id, name, subsystems, worker) = try (row.get(0), row.get(1), row.get(2), row.get(3))
        (role, services) = try (row.get(5), row.get(6))
        createdAt = try row.get(4, as: PostgresTimestamp.self).iso8601
    }
}

extension FleetStore {
    /// - Parameter hash: the SHA-256 of the secret. The secret itself never reaches the database or its log.
    /// - Returns: false if the name is taken.
    package func addAccessToken(
        _ name: String, hash: String, subsystems: [String], worker: String? = nil, role: PageUser.Role? = nil,
        services: [String] = []
    ) async throws -> Bool {
        try await !pool.execute(
            SQL.tokenAdd,
            [
                .text(name), .text(hash), .textArray(subsystems), worker.map { .text($0) } ?? .null,
                role.map { .text($0.rawValue) } ?? .null, .textArray(services),
            ]
        ).isEmpty
    }

    package func accessToken(hash: String) async throws -> AccessToken? {
        try await pool.execute(SQL.tokenFind, [.text(hash)]).first.map { try AccessToken($0) }
    }

    package func accessTokens() async throws -> [AccessToken] {
        try await pool.execute(SQL.tokenList).map { try AccessToken($0) }
    }

    /// - Returns: false if there is no such token.
    package func removeAccessToken(_ name: String) async throws -> Bool {
        try await pool.execute(SQL.tokenRemove, [.text(name)]).affectedRows > 0
    }
}
