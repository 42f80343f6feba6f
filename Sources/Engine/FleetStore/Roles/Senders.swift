import FleetModel
import PostgresClient

extension FleetStore {
    /// Why the sender of a job cannot use a name that the payload does not have, such as the target of a link. Nil if it can.
    ///
    /// - Parameter kind: that of the grant, such as `read-file`.
    package func senderRefusal(of job: JobIdentity, kind: String, name: String) async throws -> String? {
        try await pool.execute(SQL.senderRefusal(subsystem: job.subsystem, key: job.key, kind: kind, name: name))
    }

    /// Why the sender of a job cannot use these marked names of its payload. Nil if it can.
    package func senderRefusal(of job: JobIdentity, names: [PayloadMarks.Name]) async throws -> String? {
        let grants = names.map(\.grant)
        // PostgreSQL refuses U+0000 in a text. No grant has U+0001 either.
        let texts = grants.map { String(decoding: $0.name.utf8.map { max($0, 1) }, as: UTF8.self) }
        let query = SQL.namesRefusal(kinds: grants.map(\.kind), names: texts, subsystem: job.subsystem, key: job.key)
        return try await pool.execute(query).flatMap(\.self)
    }

    /// Call it in the transaction that changes a job's payload, so that the new payload does not run with the grants of another client.
    package func setSender(of job: JobIdentity, to sender: String) async throws {
        try await pool.execute(SQL.senderSet(sender: sender, subsystem: job.subsystem, key: job.key))
    }
}

extension PayloadMarks.Name {
    /// The grant that a sender needs for it.
    package var grant: (kind: String, name: String) {
        switch mark {
        case .readPath: ("read-file", text)
        case .writePath: ("write-file", text)
        case .credential: ("credential", text)
        case .usedSignIn: ("credential", "use-sign-in/\(text)")
        case .savedSignIn: ("credential", "save-sign-in/\(text)")
        case .command: ("command", text)
        }
    }
}
