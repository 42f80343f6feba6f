import FleetModel
import FleetStore
import PostgresClient

/// A group of tasks, and how far they are. Tasks count until retention deletes them.
package struct LessonRecord: Sendable, Codable {
    package let name, title: String
    /// Whether it refuses new tasks.
    package let closed: Bool
    /// A task is stuck if it cannot go on without a person.
    package let done, running, waiting, stuck, discarded, cancelled: Int

    var tasks: Int { done + running + waiting + stuck + discarded + cancelled }
}

/// A task that is not done.
package struct TaskRecord: Sendable, Codable {
    package let key, title: String
    /// `stuck`, `discarded`, `running` or `waiting`.
    package let stage: String
    /// Why it is stuck, who runs it, or its last error.
    package let detail: String

    var job: JobIdentity { JobIdentity(subsystem: SessionTask.type.subsystem, key: key) }
}

extension FleetStore {
    /// Creates, opens or closes a lesson. Nil keeps a value.
    ///
    /// - Returns: whether the lesson is closed.
    @discardableResult
    package func putLesson(_ name: String, title: String? = nil, isClosed: Bool? = nil) async throws -> Bool {
        try await pool.execute(SQL.lessonPut(name: name, title: title, isClosed: isClosed))
    }

    /// The lessons that were created or have tasks, sorted by name.
    ///
    /// - Parameter counting: the most tasks to look at in each lesson, here and below.
    package func lessons(after name: String = "", atMost limit: Int = .max, counting: Int = .max) async throws
        -> [LessonRecord]
    {
        try await lessons(named: pool.execute(SQL.lessonNames(after: name, limit: limit)), counting: counting)
    }

    func lessons(named names: [String], counting: Int = .max) async throws -> [LessonRecord] {
        try await pool.execute(SQL.lessonList(names: names, tasksMax: counting))
    }

    /// The tasks of a lesson that are not done or cancelled. Those that need a person come first.
    ///
    /// - Parameter onlyCancellable: whether to leave out tasks that have ended or are being cancelled.
    package func tasks(ofLesson name: String, atMost limit: Int, onlyCancellable: Bool = false, counting: Int = .max)
        async throws -> [TaskRecord]
    {
        try await pool.execute(
            SQL.lessonTasks(name: name, tasksMax: counting, onlyCancellable: onlyCancellable, limit: limit))
    }

    /// Cancels some of the tasks of a lesson that wait or run.
    ///
    /// - Returns: how many it has cancelled, and whether there can be more.
    func cancelTasks(ofLesson name: String, atMost limit: Int) async throws -> (count: Int, hasMore: Bool) {
        let found = try await tasks(ofLesson: name, atMost: limit, onlyCancellable: true)
        var count = 0
        for task in found where try await cancel(task.job, reason: "its lesson was closed") != .finished { count += 1 }
        return (count, found.count == limit)
    }
}
