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

    fileprivate init(_ row: PostgresRow) throws {
        type = try JobType(validating: row.get("name"))
        summary = try row.get("summary")
        schema = try row.get("schema")
        attemptsMax = try row.get("attempts_max")
        timeout = try row.get("timeout_ms", as: Int64?.self).map { .milliseconds($0) }
        isRepeatable = try row.get("repeatable")
    }
}

/// Workers that run the same release, with the same types and schemas.
package struct ReleaseRecord: Codable, Sendable, Equatable {
    /// Their setting `worker.release`.
    package let release: String?
    /// See ``WorkerRecord/version``.
    package let version: String
    /// Their names.
    package let workers: [String]
    /// The types that they have handlers for. Empty if their version does not report them.
    package let types: [String]
}

/// Why a subsystem cannot be removed: something still needs it.
package enum SubsystemNeed: Sendable, Equatable {
    case worker(String)
    case schedule(String)
    case job(String)
    /// Only this `gaia web`, which moves the jobs from the queue to the backlog.
    case intake(String)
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
        let names: [String] = subsystems.sorted()
        _ = try await pool.execute(
            SQL.rememberTypes,
            [
                .textArray(names), .textArray(types.map { $0.type.name }), .textArray(types.map { $0.summary }),
                .textArray(types.map { $0.schema }), .int32Array(types.map { Int32(clamping: $0.attemptsMax) }),
                .int64Array(types.map { $0.timeout?.milliseconds }), .boolArray(types.map { $0.isRepeatable }),
            ])
    }

    /// The names of all known subsystems and types.
    package func knownTypes() async throws -> KnownTypes {
        var (subsystems, types): ([String], [String]) = ([], [])
        var fair: Set<String> = []
        for row in try await pool.execute(SQL.knownTypes, [.limit(Self.typesMax)]) {
            let name: String = try row.get(0)
            if try row.get(1, as: Bool.self) { types.append(name) } else { subsystems.append(name) }
            if try row.get(2, as: Bool.self) { fair.insert(name) }
        }
        return KnownTypes(subsystems: subsystems, types: types, fairSubsystems: fair)
    }

    /// All known types, sorted by name.
    package func jobTypes() async throws -> [JobTypeRecord] {
        try await pool.execute(SQL.jobTypes, [.limit(Self.typesMax)]).map { try JobTypeRecord($0) }
    }

    /// The releases of the workers that hold a lease, the oldest first. Remote workers count only if they name one, or their types.
    package func releases() async throws -> [ReleaseRecord] {
        try await pool.execute(SQL.statusReleases(atMost: Self.workersMax))
    }

    /// The handlers of a type that differ from a worker's own, by their schema or their release.
    ///
    /// - Parameter own: nil if the worker has no handler for the type.
    /// - Returns: the schema of each, and whether a live worker has it.
    package func otherHandlers(
        of type: JobType, than own: JobDefinition?, release: String?
    ) async throws -> [(schema: String, isLive: Bool)] {
        let schema = PostgresValue.optional(own.map { JobTypeRecord($0).schema })
        let values: [PostgresValue] = [.text(type.name), schema, .optional(release), .text(FleetModel.version)]
        return try await pool.execute(SQL.otherHandlers, values)
            .map { (schema: try $0.get(0, as: String.self), isLive: try $0.get(1, as: Bool.self)) }
    }

    /// Something that still needs a subsystem, or nil.
    package func need(ofSubsystem name: String) async throws -> SubsystemNeed? {
        let row = try await pool.execute(SQL.needsSubsystem, [.text(name)]).single()
        if let worker = try row.get("worker", as: String?.self) { return .worker(worker) }
        if let schedule = try row.get("schedule", as: String?.self) { return .schedule(schedule) }
        if let job = try row.get("job", as: String?.self) { return .job(job) }
        return try row.get("intake", as: String?.self).map { .intake($0) }
    }

    /// Removes a type, or a subsystem with its types. If a worker still has them, they are known again when it restarts.
    ///
    /// - Returns: false if there was nothing with this name.
    package func forget(type name: String) async throws -> Bool {
        try await pool.execute(SQL.forgetTypes, [.text(name)]).single().get(0, as: Int64.self) > 0
    }
}
