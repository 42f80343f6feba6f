import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes

struct ListLessons: FleetOperation {
    struct Answer: Codable, Sendable { let lessons: [LessonRecord] }

    static let pageSize = 100
    static let endpoint = Endpoint(
        .get, "/v1/lessons", needs: .grant(.view), .admin, "List \(pageSize) lessons, and count their tasks.",
        members: ["after": "The name of the last lesson of the page before."], errors: [409])
    let after: String?

    func check(in context: OperationContext) throws { try context.requireTasks() }

    func run(in context: OperationContext) async throws -> Answer {
        Answer(lessons: try await context.store.lessons(after: after ?? "", atMost: Self.pageSize))
    }
}

struct ShowLesson: FleetOperation {
    struct Answer: Codable, Sendable {
        let lesson: LessonRecord
        let tasks: [TaskRecord]
    }

    static let tasksMax = 100
    static let endpoint = Endpoint(
        .get, "/v1/lessons/{name}", needs: .grant(.view), .admin,
        "Show a lesson's progress and its first \(tasksMax) unfinished tasks.", errors: [404, 409])
    let name: String

    func run(in context: OperationContext) async throws -> Answer {
        Answer(
            lesson: try await context.lesson(name),
            tasks: try await context.store.tasks(ofLesson: name, atMost: Self.tasksMax))
    }
}

struct SetLesson: ChangingOperation {
    struct Answer: Codable, Sendable {
        let closed, more: Bool
        let cancelled: Int
    }

    /// One request cancels at most this many tasks.
    private static let cancelledMax = 500
    static let endpoint = Endpoint(
        .patch, "/v1/lessons/{name}", needs: .grant(.operate), .admin, "Create, change, open or close a lesson.",
        members: [
            "title": "What it is about.", "closed": "Whether it refuses new tasks. With this, the lesson must exist.",
            "cancel": "With `closed`: cancel up to \(cancelledMax) tasks that wait or run. It needs `cancel:session`.",
        ], notes: ["more": "Whether there can be more tasks to cancel."], errors: [404])
    let name: String
    var title: String?
    var closed, cancel: Bool?

    var change: Change {
        let verb = cancel == true ? "close and cancel" : closed.map { $0 ? "close" : "open" } ?? "set"
        return Change("\(verb) lesson", on: name) { ($0.scope, $0.targetKind) = ("lesson \(name)", .lesson) }
    }

    func check(in context: OperationContext) async throws {
        try context.requireTasks()
        if cancel == true { try context.require(.cancelTasks) }
        if cancel == true, closed != true { throw Problem(.unprocessableContent, "'cancel' needs 'closed'") }
        if closed != nil {
            _ = try await context.lesson(name, counting: 1)
        } else if (try? shortName(name)) == nil {
            throw Problem(.unprocessableContent, "a name must have 1 to 100 characters, and no control characters")
        }
    }

    func run(in context: OperationContext) async throws -> Answer {
        let isClosed = try await context.store.putLesson(name, title: title, isClosed: closed)
        guard cancel == true else { return Answer(closed: isClosed, more: false, cancelled: 0) }
        let batch = try await context.store.cancelTasks(ofLesson: name, atMost: Self.cancelledMax)
        return Answer(closed: isClosed, more: batch.hasMore, cancelled: batch.count)
    }

    func outcome(of answer: Answer) -> String? {
        let cancelled =
            cancel == true ? " Cancelled \(answer.cancelled) \(answer.cancelled == 1 ? "task" : "tasks")." : ""
        let more = answer.more ? " There can be more: cancel again." : ""
        return "The lesson is \(answer.closed ? "closed" : "open").\(cancelled)\(more)"
    }
}

extension Grant {
    static let cancelTasks = Grant("cancel", SessionTask.type.name)
}

extension OperationContext {
    func lesson(_ name: String, counting: Int = .max) async throws -> LessonRecord {
        try requireTasks()
        if let lesson = try await store.lessons(named: [name], counting: counting).first { return lesson }
        throw Problem(.notFound, "there is no lesson '\(name.prefix(200))'; to see all: gaia lesson list")
    }
}

extension OperatorAction.TargetKind {
    static let lesson = OperatorAction.TargetKind(rawValue: "lesson")
}
