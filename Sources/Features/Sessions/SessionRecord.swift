import FleetModel
import FleetStore
import PostgresClient
import PullWorkersFeature

/// A live pull worker and what it does. Its JSON is `Session` in `/openapi.json`.
package struct SessionRecord: Sendable, Codable {
    package struct Job: Sendable, Codable {
        /// `SUBSYSTEM/KEY`.
        package let id: String
        /// Nil unless it is a task.
        package let title, lesson: String?
        package let paths: [String]
        package let attempt: Int
        package let runningMs: Int
        /// The last progress report.
        package let fraction: Double?
        package internal(set) var note: String?
    }

    package let name, kind, host: String
    /// `ready`, `busy`, `waiting` (for a person) or `draining`.
    package let status: String
    package let subsystems, capabilities: [String]
    package let slots: Int
    package let lesson, zone: String?
    package let hours: [PullProfile.Hours]
    /// For how much longer it is busy, and how much of its lease is left.
    package let busyForMs: Int?
    package let leaseMs: Int
    package internal(set) var jobs: [Job]
}

extension FleetStore {
    /// Up to 10,000 live pull workers, sorted by name.
    ///
    /// - Parameter subsystem: leaves out the workers and jobs of other subsystems.
    package func sessions(named name: String? = nil, of subsystem: String? = nil, atMost limit: Int = 10_000)
        async throws
        -> [SessionRecord]
    {
        try await pool.execute(SQL.sessionList(subsystem: subsystem, name: name, limit: limit)).map {
            try PayloadCoding.decode(SessionRecord.self, from: Array($0.utf8), snakeCase: true)
        }
    }
}

extension PullClient {
    /// All live sessions and their tasks.
    package func sessions() async throws -> [JSONValue] { try await send("/v1/sessions", nil)["sessions"]?.array ?? [] }
}
