import PostgresClient

/// Something that an operator did on a page.
package struct OperatorAction: Sendable {
    package let id: Int64
    package let at, actor, verb, target: String
    /// Nil if it is not known whether the action happened.
    package let outcome: String?
    package let targetKind: TargetKind

    /// What the target is, if a page treats it specially. A feature can add its own kinds. The ledger stores the raw values.
    package struct TargetKind: RawRepresentable, Sendable, Equatable, PostgresText {
        package let rawValue: String

        package init(rawValue: String) { self.rawValue = rawValue }

        package static let other = TargetKind(rawValue: "other")
        package static let run = TargetKind(rawValue: "run")
        package static let bulkAction = TargetKind(rawValue: "bulk_action")
        package static let lock = TargetKind(rawValue: "lock")
    }
}

extension FleetStore {
    /// Records an action before it happens, and returns its id.
    package func beginAction(
        _ verb: String, on target: String, kind: OperatorAction.TargetKind = .other, by actor: String
    ) async throws -> Int64 {
        try await pool.execute(SQL.actionBegin(actor: actor, verb: verb, target: target, targetKind: kind.rawValue))
    }

    /// The actions up to this id, the latest first.
    package func actions(through id: Int64 = .max, on target: String? = nil, atMost limit: Int) async throws
        -> [OperatorAction]
    {
        try await pool.execute(SQL.actionList(highestID: id, target: target, atMost: limit))
    }
}
