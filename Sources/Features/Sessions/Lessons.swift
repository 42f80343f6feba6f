import FleetStore
import PostgresClient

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

extension FleetStore {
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
