import FleetModel
import PostgresClient

/// A job type as a worker described it.
package struct JobTypeRecord: Sendable, Equatable {
    package let type: JobType
    package let summary: String
    /// The JSON Schema of its payload, as a document. `$defs.output` has that of its output, if the type describes it.
    package let schema: String
    package let attemptsMax: Int
    /// The time limit of one attempt. Nil if remote workers run the type and have named none.
    package let timeout: Duration?
    package let isRepeatable: Bool

    package init(_ definition: JobDefinition) {
        type = definition.type
        summary = definition.summary
        schema = definition.schema.document(
            title: definition.type.name, summary: definition.summary, output: definition.outputSchema)
        attemptsMax = definition.retry.attemptsMax
        timeout = definition.timeout
        isRepeatable = definition.isRepeatable
    }

    fileprivate init(_ row: SQL.JobTypesRow) throws {
        type = try JobType(validating: row.name)
        summary = row.summary
        schema = row.schema
        attemptsMax = row.attemptsMax
        timeout = row.timeout
        isRepeatable = row.repeatable
    }
}

extension FleetStore {
    /// The most subsystems and types to read.
    package static let typesMax = 10_000

    /// Adds these job types to the known ones, or updates them. A worker does so when it starts, and they stay known after it is
    /// gone. Unchanged types are not written.
    package func remember(_ definitions: [JobDefinition]) async throws {
        let types = definitions.map { JobTypeRecord($0) }
        try await remember(Set(types.map { $0.type.subsystem }), types)
    }

    /// Adds subsystems whose workers start later. Until a worker has reported its types, the fleet accepts any type of the
    /// subsystem.
    package func remember(subsystems: some Sequence<String>) async throws { try await remember(Set(subsystems), []) }

    private func remember(_ subsystems: Set<String>, _ types: [JobTypeRecord]) async throws {
        try await pool.execute(
            SQL.rememberTypes(
                subsystems: subsystems.sorted(), types: types.map { $0.type.name }, summaries: types.map { $0.summary },
                schemas: types.map { $0.schema }, attemptsMax: types.map { Int(Int32(clamping: $0.attemptsMax)) },
                timeouts: types.map { $0.timeout }, repeatable: types.map { $0.isRepeatable }))
    }

    /// The names of all known subsystems and types.
    package func knownTypes() async throws -> KnownTypes {
        var (subsystems, types): ([String], [String]) = ([], [])
        var fair: Set<String> = []
        for row in try await pool.execute(SQL.knownTypes(limit: Self.typesMax)) {
            if row.isType { types.append(row.name) } else { subsystems.append(row.name) }
            if row.isFair { fair.insert(row.name) }
        }
        return KnownTypes(subsystems: subsystems, types: types, fairSubsystems: fair)
    }

    /// All known types, sorted by name.
    package func jobTypes() async throws -> [JobTypeRecord] {
        try await pool.execute(SQL.jobTypes(limit: Self.typesMax)).map { try JobTypeRecord($0) }
    }

    /// The handlers of a type that differ from a worker's own, by their schema or their release.
    ///
    /// - Parameter own: nil if the worker has no handler for the type.
    /// - Returns: the schema of each, and whether a live worker has it.
    package func otherHandlers(
        of type: JobType, than own: JobDefinition?, release: String?
    ) async throws -> [(schema: String, isLive: Bool)] {
        let query = SQL.otherHandlers(
            type: type.name, schema: own.map { JobTypeRecord($0).schema }, release: release, version: FleetModel.version
        )
        return try await pool.execute(query).map { (schema: $0.schema, isLive: $0.isLive) }
    }

    /// The schemas that workers have had for each of these types, by its name. The latest comes first.
    package func schemaHistory(of types: [String]) async throws -> [String: [String]] {
        let rows = try await pool.execute(SQL.schemaHistory(types: types))
        return Dictionary(grouping: rows) { $0.name }.mapValues { rows in rows.map { $0.schema } }
    }

    /// Whether a type has an open job, a schedule or a live worker. This can read all jobs, so do not ask often.
    package func isInUse(_ type: JobType) async throws -> Bool {
        try await pool.execute(SQL.typeIsInUse(type: type.name))
    }

    /// Where a stored job comes from, as seen by a worker that cannot decode it.
    ///
    /// - Parameter payloads: the spellings of its payload.
    /// - Returns: whether other code can have accepted the job, and whether it was delayed and a worker that started earlier still runs.
    package func origin(
        ofJob key: String, of type: JobType, payloads: [String], seenBy owner: WorkerEpoch
    ) async throws -> (isEarlier: Bool, hasOlderWorker: Bool) {
        let query = SQL.jobOrigin(
            worker: owner.worker, subsystem: type.subsystem, type: type.name, key: key, payloads: payloads)
        guard let row = try await pool.execute(query) else { return (false, false) }
        return (row.isEarlier, row.hasOlderWorker)
    }
}
