/// The part of the database that the engine or one feature owns.
package struct Schema: Sendable {
    package let name: String
    /// The PostgreSQL schema that contains its objects. The migration creates it.
    let namespace: String
    let tables: String
    let functions: String
    let tablesHash: Int64
    let functionsHash: Int64

    /// - Parameters:
    ///   - tables: SQL that creates tables, indexes and types. It runs once.
    ///   - functions: scripts that define functions, views and triggers with `create or replace`. They run in this order, and again
    ///     whenever one of them has changed.
    package init(name: String, namespace: String = "gaia", tables: String, functions: [String] = []) {
        self.name = name
        self.namespace = namespace
        self.tables = tables
        self.functions = functions.joined(separator: "\n")
        tablesHash = Self.hash(tables)
        functionsHash = Self.hash(self.functions)
    }

    package static let engine = Schema(
        name: "engine", tables: EmbeddedText.tables_sql,
        functions: [
            EmbeddedText.timeline_sql, EmbeddedText.causes_sql, EmbeddedText.jobs_sql, EmbeddedText.job_control_sql,
            EmbeddedText.locks_sql,
            EmbeddedText.limits_sql, EmbeddedText.cron_sql, EmbeddedText.workflows_sql, EmbeddedText.erasing_sql,
            EmbeddedText.backlog_limits_sql, EmbeddedText.backlog_sql, EmbeddedText.picking_sql,
            EmbeddedText.staging_sql, EmbeddedText.releasing_sql, EmbeddedText.steps_sql, EmbeddedText.signals_sql,
            EmbeddedText.retry_sql,
            EmbeddedText.runs_sql,
            EmbeddedText.search_sql, EmbeddedText.bulk_sql, EmbeddedText.counting_sql,
            EmbeddedText.notifying_sql, EmbeddedText.demand_sql,
            EmbeddedText.expiry_sql, EmbeddedText.requests_sql,
        ])

    /// FNV-1a, without indentation, empty lines and lines that are comments. So you can edit those without a migration.
    private static func hash(_ sql: String) -> Int64 {
        var sql = sql
        return sql.withUTF8 { bytes in
            let (space, newline, hyphen) = (UInt8(ascii: " "), UInt8(ascii: "\n"), UInt8(ascii: "-"))
            var hash: UInt64 = 0xcbf2_9ce4_8422_2325
            var (index, isLineStart, isComment) = (0, true, false)
            while index < bytes.count {
                let byte = bytes[index]
                index += 1
                if isLineStart {
                    if byte == space || byte == newline { continue }
                    isComment = byte == hyphen && index < bytes.count && bytes[index] == hyphen
                }
                isLineStart = byte == newline
                if !isComment { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
            }
            return Int64(bitPattern: hash)
        }
    }
}

/// The database's schemas, compared with those that this program needs. The arrays have the names of schemas.
package enum SchemaStatus: Sendable, Equatable {
    case current
    /// `gaia migrate` has never run.
    case empty
    /// `gaia migrate` must run first: these are missing, or have never had this program's functions.
    case behind([String])
    /// A later migration has replaced this program's functions. New functions stay compatible, so it can still run.
    case ahead([String])

    package var needsMigration: Bool {
        switch self {
        case .empty, .behind: true
        case .current, .ahead: false
        }
    }
}
