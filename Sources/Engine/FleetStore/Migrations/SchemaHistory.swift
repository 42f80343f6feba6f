import FleetModel

/// The rows of `gaia.migration`.
struct SchemaHistory {
    enum State: Equatable {
        case missing, current
        /// The migration with this number is the next.
        case migrating(Int)
        /// The tables are up to date, but the functions are not.
        case outdated
        /// A newer program has migrated the schema.
        case replaced
    }

    private let rows: [String: [SQL.MigrationHistoryRow]]

    var isEmpty: Bool { rows.isEmpty }

    init(_ found: [SQL.MigrationHistoryRow]) { rows = Dictionary(grouping: found, by: \.name) }

    /// Whether only programs that call themselves 0.1.0 have written a schema. We then do not know its tables: see ``Prerelease``.
    func isUnchecked(_ name: String) -> Bool {
        rows[name]?.allSatisfy { !Self.isOlder(Prerelease.release, than: $0.release) } == true
    }

    var uncheckedSchema: String? { rows.keys.sorted().first(where: isUnchecked) }

    func functionsHash(of name: String) -> Int64? { rows[name]?.last?.functionsHash }

    func needsStoppedFleet(_ schema: Schema) -> Bool {
        guard let last = rows[schema.name]?.last else { return false }
        return last.version < schema.firstRollingVersion
    }

    /// Throws if a newer release has shut this program out of a schema that it does not use. The triggers of that schema still run.
    func refuseNewer(besides schemas: [Schema]) throws {
        let release = Self.release(of: schemas)
        for name in others(than: schemas) { try refuseNewer(name, release: release) }
    }

    /// Throws if the database has another schema than these, unless a newer release has added it.
    func refuseUnknown(besides schemas: [Schema]) throws {
        let release = Self.release(of: schemas)
        for name in others(than: schemas) {
            guard let first = rows[name]?.first, !Self.isOlder(release, than: first.release) else { continue }
            throw Self.unknown("the schema '\(name)'", writtenBy: first.release, release: release)
        }
    }

    private func others(than schemas: [Schema]) -> [String] { Set(rows.keys).subtracting(schemas.map(\.name)).sorted() }

    private static func release(of schemas: [Schema]) -> String {
        schemas.map(\.release).max { isOlder($0, than: $1) } ?? FleetModel.version
    }

    private func refuseNewer(_ name: String, release: String) throws {
        guard let row = rows[name]?.last(where: { Self.isOlder(release, than: $0.oldestRelease) }) else { return }
        throw NotReady(
            "this program (\(release)) is too old for the database: release \(row.release) has migrated the schema "
                + "'\(name)'; install \(row.oldestRelease) or later")
    }

    private static func unknown(_ what: String, writtenBy writer: String, release: String) -> NotReady {
        NotReady(
            "this program (\(release)) does not know \(what), which another build of \(writer) has written; "
                + "install that build, or a later release")
    }

    func state(of schema: Schema) throws -> State {
        guard let applied = rows[schema.name], let last = applied.last else { return .missing }
        try refuseNewer(schema.name, release: schema.release)
        // Only a newer release can promise that this one works with a later version.
        if let row = applied.first(where: { $0.version > schema.version }),
            !Self.isOlder(schema.release, than: row.release)
        {
            throw Self.unknown(
                "version \(row.version) of the schema '\(schema.name)'", writtenBy: row.release, release: schema.release
            )
        }
        if last.version < schema.version { return .migrating(last.version + 1) }
        if isUnchecked(schema.name) { return .outdated }
        if last.functionsHash == schema.functionsHash { return .current }
        if Self.isOlder(last.release, than: schema.release) { return .outdated }
        if Self.isOlder(schema.release, than: last.release) || last.version > schema.version { return .replaced }
        // Two builds of one release have different functions. The build that came to the database first counts as the older one.
        let wasApplied = applied.contains { $0.functionsHash == schema.functionsHash }
        return wasApplied && last.functionsHash != nil ? .replaced : .outdated
    }

    /// Compares versions such as 0.10.2, without a suffix such as `-rc.1`.
    static func isOlder(_ release: String, than other: String) -> Bool {
        func numbers(_ version: String) -> [Int] {
            version.prefix { $0.isNumber || $0 == "." }.split(separator: ".").compactMap { Int($0) }
        }
        return numbers(release).lexicographicallyPrecedes(numbers(other))
    }
}
