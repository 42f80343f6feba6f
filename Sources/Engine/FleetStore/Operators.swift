import PostgresClient

/// The access token of a person, for the pages of `gaia web`.
package struct PageUser: Sendable {
    /// Features can add roles.
    package struct Role: Sendable, Hashable {
        /// Can see the fleet, but change nothing.
        package static let viewer = Role(rawValue: "viewer")
        package static let `operator` = Role(rawValue: "operator")

        package let rawValue: String

        package init(rawValue: String) { self.rawValue = rawValue }
    }

    package let id: Int64
    package let name: String
    package let role: Role
    /// The SHA-256 of the secret.
    package let hash: String

    package init(id: Int64, name: String, role: Role, hash: String) {
        (self.id, self.name, self.role, self.hash) = (id, name, role, hash)
    }
}

/// Something that an operator did on a page.
package struct OperatorAction: Sendable {
    package let id: Int64
    package let at, actor, verb, target: String
    /// Nil if it is not known whether the action happened.
    package let outcome: String?
}

extension FleetStore {
    /// Finds a token by its id or its hash. Tokens of programs are not found.
    package func pageUser(id: Int64? = nil, hash: String? = nil) async throws -> PageUser? {
        let values: [PostgresValue] = [id.map { .int64($0) } ?? .null, hash.map { .text($0) } ?? .null]
        guard let row = try await pool.execute(SQL.tokenPerson, values).first else { return nil }
        let role = PageUser.Role(rawValue: try row.get("role"))
        return try PageUser(id: row.get("id"), name: row.get("name"), role: role, hash: row.get("hash"))
    }

    /// Records an action before it happens, and returns its id.
    package func beginAction(_ verb: String, on target: String, by actor: String) async throws -> Int64 {
        try await pool.execute(SQL.actionBegin, [.text(actor), .text(verb), .text(target)]).only().get(0)
    }

    package func endAction(_ id: Int64, outcome: String) async throws {
        try await pool.execute(SQL.actionEnd, [.int64(id), .text(outcome)])
    }

    /// The actions up to this id, the latest first.
    package func actions(through id: Int64 = .max, on target: String? = nil, atMost limit: Int) async throws
        -> [OperatorAction]
    {
        try await pool.execute(SQL.actionList, [.int64(id), target.map { .text($0) } ?? .null, .limit(limit)]).map {
            row in
            try OperatorAction(
                id: row.get("id"), at: row.get("at", as: PostgresTimestamp.self).iso8601, actor: row.get("actor"),
                verb: row.get("verb"), target: row.get("target"), outcome: row.get("outcome"))
        }
    }
}
