import FleetModel
import FoundationEssentials
import PostgresClient

/// A live pull worker and what it does. Its JSON is `Session` in openapi.json.
package struct SessionRecord: Sendable, Codable {
    package struct Job: Sendable, Codable {
        /// `SUBSYSTEM/KEY`.
        package let id: String
        /// Nil unless it is a task.
        package let title, lesson: String?
        package let paths: [String]
        package let attempt: Int
        package let runningMilliseconds: Int
        /// The last progress report.
        package let fraction: Double?
        package let note: String?

        enum CodingKeys: String, CodingKey {
            case id, title, lesson, paths, attempt, fraction, note
            case runningMilliseconds = "running_ms"
        }
    }

    package let name, kind, host: String
    /// `ready`, `busy`, `waiting` (for a person) or `draining`.
    package let status: String
    package let subsystems, capabilities: [String]
    package let slots: Int
    package let lesson, zone: String?
    package let hours: [PullProfile.Hours]
    package let question, answer: String?
    /// For how much longer it is busy, and how much of its lease is left.
    package let busyMilliseconds: Int?
    package let leaseMilliseconds: Int
    package let jobs: [Job]

    enum CodingKeys: String, CodingKey {
        case name, kind, host, status, subsystems, capabilities, slots, lesson, zone, hours, question, answer, jobs
        case busyMilliseconds = "busy_for_ms"
        case leaseMilliseconds = "lease_ms"
    }
}

/// A group of tasks, and how far they are. Tasks count until retention deletes them.
package struct LessonRecord: Sendable, Encodable {
    package let name, title: String
    /// Whether it refuses new tasks.
    package let closed: Bool
    /// A task is stuck if it cannot go on without a person.
    package let done, running, waiting, stuck, failed, cancelled: Int
}

/// A task that is not done.
package struct TaskRecord: Sendable, Encodable {
    package let key, title: String
    /// `stuck`, `failed`, `running` or `waiting`.
    package let stage: String
    /// Why it is stuck, who runs it, or its last error.
    package let detail: String
}

/// Sessions and lessons, for operators.
extension FleetStore {
    /// Up to 10,000 live pull workers, sorted by name.
    ///
    /// - Parameter onlyTasks: whether to leave out the workers and jobs of other subsystems than `session`.
    package func sessions(named name: String? = nil, onlyTasks: Bool = false, atMost limit: Int = 10_000) async throws
        -> [SessionRecord]
    {
        try await pool.execute(SQL.sessionList, [name.map { .text($0) } ?? .null, .bool(onlyTasks), .limit(limit)]).map
        {
            try JSONDecoder().decode(SessionRecord.self, from: Data($0.get(0, as: String.self).utf8))
        }
    }

    /// Gives a pull worker no more jobs.
    ///
    /// - Returns: false if no live worker has this name.
    package func drain(session name: String) async throws -> Bool {
        try await pool.execute(SQL.sessionDrain, [.text(name)]).affectedRows > 0
    }

    /// - Returns: false if no session with this name has a question, or if that has another SHA-256.
    package func answer(session name: String, with answer: String, questionHash: String? = nil) async throws -> Bool {
        try await pool.execute(
            SQL.sessionAnswer, [.text(name), .text(answer), questionHash.map { .text($0) } ?? .null]
        ).affectedRows > 0
    }

    /// Creates, opens or closes a lesson. Nil keeps a value.
    ///
    /// - Returns: whether the lesson is closed.
    @discardableResult
    package func putLesson(_ name: String, title: String? = nil, isClosed: Bool? = nil) async throws -> Bool {
        let values: [PostgresValue] = [
            .text(name), title.map { .text($0) } ?? .null, isClosed.map { .bool($0) } ?? .null,
        ]
        return try await pool.execute(SQL.lessonPut, values).only().get(0)
    }

    /// The lessons that were created or have tasks, sorted by name.
    package func lessons(named name: String? = nil) async throws -> [LessonRecord] {
        try await pool.execute(SQL.lessonList, [name.map { .text($0) } ?? .null]).map { row in
            func count(_ stage: String) throws -> Int { try row.get(stage, as: Int?.self) ?? 0 }
            return try LessonRecord(
                name: row.get("name"), title: row.get("title"), closed: row.get("closed"), done: count("done"),
                running: count("running"), waiting: count("waiting"), stuck: count("stuck"), failed: count("failed"),
                cancelled: count("cancelled"))
        }
    }

    /// The tasks of a lesson that are not done or cancelled. Those that need a person come first.
    ///
    /// - Parameter onlyCancellable: whether to leave out tasks that have ended or are being cancelled.
    package func tasks(ofLesson name: String, atMost limit: Int, onlyCancellable: Bool = false) async throws
        -> [TaskRecord]
    {
        try await pool.execute(SQL.lessonTasks, [.text(name), .int64(Int64(limit)), .bool(onlyCancellable)]).map {
            try TaskRecord(key: $0.get(0), title: $0.get(1), stage: $0.get(2), detail: $0.get(3))
        }
    }
}
