import PostgresClient

/// Development builds before release 0.1.0 changed their tables in place, and all recorded them as version 1 of that release. So the
/// rows of `gaia.migration` do not tell these databases apart. We can convert those of one build, the *prerelease*.
package struct Prerelease: Sendable {
    /// What the release and all builds before it call themselves.
    static let release = "0.1.0"

    let engineFunctionsHash: Int64
    let check: String
    let conversion: [String]

    /// Both kinds of script refuse a database with the SQLSTATE `GA100`.
    ///
    /// - Parameters:
    ///   - check: refuses schemas that are neither those of the release nor those of the prerelease.
    ///   - conversion: turns all schemas of the prerelease into those of the release, without functions, and records that.
    package init(engineFunctionsHash: Int64, check: String, conversion: [String]) {
        (self.engineFunctionsHash, self.check, self.conversion) = (engineFunctionsHash, check, conversion)
    }

    /// Checks the schemas that only programs with that version have written, and converts them if they are those of the prerelease.
    ///
    /// - Returns: whether it has converted them. Then no fleet runs, and the tables are locked.
    func adopt(_ history: SchemaHistory, in session: PostgresSession, progress: (String) -> Void) async throws -> Bool {
        try await session.migrationScript(check)
        guard history.isUnchecked(Schema.engineName),
            history.functionsHash(of: Schema.engineName) == engineFunctionsHash
        else { return false }
        progress("converting the tables of a development build")
        try await session.script(SQL.migrationLockTables)
        for script in conversion { try await session.migrationScript(script) }
        return true
    }
}
