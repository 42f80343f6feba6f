import FleetModel

/// The part of the database that the engine or one feature owns.
package struct Schema: Sendable {
    /// The name of the schema that every process needs. AllCapabilities puts it together.
    package static let engineName = "engine"

    package let name: String
    /// The PostgreSQL schema that contains its objects. The migration creates it.
    let namespace: String
    package let tables: String
    package let migrations: [String]
    package let firstRollingVersion: Int
    package let functions: String
    let functionsHash: Int64
    let release: String
    let oldestRelease: String

    /// The number of the newest migration. The tables of the schema's first release have the number 1.
    var version: Int { migrations.count + 1 }

    /// - Parameters:
    ///   - tables: SQL that creates the current tables, indexes and types. It runs only in a database without this schema.
    ///   - migrations: scripts with the numbers 2, 3 and so on, which turn older tables into the current ones. Each runs once, in
    ///     a transaction of its own. A script that starts with `create index concurrently` runs outside a transaction.
    ///   - firstRollingVersion: the number of the last migration that needs a stopped fleet. A database with a lower version gets all
    ///     its migrations and functions in one transaction, without a time limit.
    ///   - functions: scripts that define functions, views and triggers with `create or replace`. They run in this order, and again
    ///     after a migration or when one of them has changed. They need no privileges: see rights.functions.sql.
    ///   - oldestRelease: the oldest release whose processes can work with these tables and functions.
    package init(
        name: String, namespace: String = "gaia", tables: String, migrations: [String] = [],
        firstRollingVersion: Int = 1, functions: [String] = [], release: String = FleetModel.version,
        oldestRelease: String = FleetModel.oldestCompatibleVersion
    ) {
        self.name = name
        self.namespace = namespace
        self.tables = tables
        self.migrations = migrations
        self.firstRollingVersion = firstRollingVersion
        self.functions = functions.joined(separator: "\n")
        self.release = release
        self.oldestRelease = oldestRelease
        functionsHash = Self.hash(self.functions)
    }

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
    /// `gaia migrate` must run first: these are missing, or have older tables or functions.
    case behind([String])
    /// A newer program has migrated these, and they are still compatible with this one.
    case ahead([String])

    package var needsMigration: Bool {
        switch self {
        case .empty, .behind: true
        case .current, .ahead: false
        }
    }
}
