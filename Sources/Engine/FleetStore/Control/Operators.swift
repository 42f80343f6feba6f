import PostgresClient

/// Something that an operator did on a page.
package struct OperatorAction: Sendable {
    package let id: Int64
    package let at, actor, verb, target: String
    /// Nil if it is not known whether the action happened.
    package let outcome: String?
}

extension FleetStore {
    /// Records an action before it happens, and returns its id.
    package func beginAction(_ verb: String, on target: String, by actor: String) async throws -> Int64 {
        try await pool.execute(SQL.actionBegin(actor: actor, verb: verb, target: target))
    }

    /// The actions up to this id, the latest first.
    package func actions(through id: Int64 = .max, on target: String? = nil, atMost limit: Int) async throws
        -> [OperatorAction]
    {
        try await pool.execute(SQL.actionList(highestID: id, target: target, atMost: limit))
    }
}
