/// An error from PostgreSQL or its connection, with advice.
///
/// After a lost connection the kind says whether the work was applied. ``Kind/connectionLost``: not applied, so you can repeat
/// it. ``Kind/outcomeUnknown``: possibly applied, so check first. ``Kind/server(sqlState:)``: the server refused it and rolled it
/// back.
package struct PostgresError: Error, Sendable, Hashable, CustomStringConvertible {
    package enum Kind: Sendable, Hashable {
        /// The server reported an error, with a five-character SQLSTATE from PostgreSQL's Appendix A.
        case server(sqlState: String)
        /// The connection was lost before the work could take effect. It was not applied.
        case connectionLost
        /// The connection was lost, or the caller stopped waiting, before the answer. Check whether the work was applied.
        case outcomeUnknown
        /// Cannot connect to the server.
        case unavailable
        /// No connection became free within the time limit, or too many callers were already waiting.
        case acquireTimeout
        /// The server cancelled the statement at its statement timeout (SQLSTATE 57014) and rolled it back.
        case timeout
        /// A value does not have the requested type.
        case decoding
        /// The URL or a setting is invalid.
        case invalidConfiguration
        /// The pool, connection or session is closed. If an error ended it, callers get that error instead.
        case closed
        /// The task was cancelled; its statement was not applied.
        case cancelled
    }

    package var kind: Kind
    package var message: String
    /// The SQLSTATE, if the server reported one.
    package var sqlState: String?
    /// `ERROR`, `FATAL` or `PANIC`, if the server reported one.
    package var severity: String?
    package var detail: String?
    package var hint: String?
    /// The violated constraint, if any.
    package var constraint: String?
    /// Name of the ``PostgresStatement`` that failed.
    package var statement: String?
    /// Whether a plan or prepared statement on the server is outdated. A repeat prepares it again.
    package var isStalePlan = false

    package init(
        kind: Kind, message: String, sqlState: String? = nil, severity: String? = nil, detail: String? = nil,
        hint: String? = nil, constraint: String? = nil, statement: String? = nil
    ) {
        self.kind = kind
        self.message = message
        if case .server(let state) = kind { self.sqlState = sqlState ?? state } else { self.sqlState = sqlState }
        self.severity = severity
        self.detail = detail
        self.hint = hint
        self.constraint = constraint
        self.statement = statement
    }

    /// Whether a retry may succeed without any other change. After ``Kind/outcomeUnknown`` the work may already be done. Check
    /// first, or repeat only work that is harmless to repeat.
    package var isTransient: Bool {
        switch kind {
        case .connectionLost, .outcomeUnknown, .unavailable, .acquireTimeout, .timeout: return true
        case .decoding, .invalidConfiguration, .closed, .cancelled: return false
        case .server(let state):
            if isStalePlan { return true }
            switch state {
            case "25P03", "40001", "40P01", "55P03", Self.readOnly: return true
            default: return state.hasPrefix("57P0") || state.hasPrefix("08") || state.hasPrefix("53")
            }
        }
    }

    /// Whether reconnecting is pointless until the configuration or the server is changed.
    package var forbidsConnecting: Bool {
        switch sqlState {
        case "28P01", "28000", "3D000": return true
        default: return kind == .invalidConfiguration
        }
    }

    package var description: String {
        var text = "PostgreSQL: \(message)"
        if let sqlState { text += " [\(sqlState)]" }
        if let statement { text += " in statement '\(statement)'" }
        if let constraint { text += "; constraint \(constraint)" }
        // For these violations the detail quotes the values of the row, which may be confidential.
        if let detail, sqlState != "23514", sqlState != "23502" { text += "; \(detail)" }
        if let hint { text += "; hint: \(hint)" }
        return text
    }

    func inStatement(_ name: String?) -> PostgresError {
        guard statement == nil, let name else { return self }
        var copy = self
        copy.statement = name
        return copy
    }

    /// SQLSTATE of a write in a read-only transaction.
    package static let readOnly = "25006"
    /// SQLSTATE of a write for which the server's disk has no room. An error of the kind ``Kind/unavailable`` has it too, if the
    /// server refuses connections for this reason.
    package static let diskFull = "53100"
    /// A listener or a dedicated connection cannot have a session of its own.
    package static let pooled = PostgresError(
        kind: .invalidConfiguration, message: "the URL leads to a connection pooler, not directly to PostgreSQL")
    static let poolClosed = PostgresError(kind: .closed, message: "the connection or pool is closed")
    static let cancelled = PostgresError(kind: .cancelled, message: "the task was cancelled")
    static let abandoned = PostgresError(
        kind: .outcomeUnknown, message: "the task was cancelled before the answer arrived")
}
