import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import PostgresClient
import PullWorkersFeature

/// `GET /v1/sessions`: lets a session see what the others do, and which tasks are left.
struct SessionAPI: WebPart {
    private let store: FleetStore
    private let operations: [RouteGroup]

    init(_ context: WebContext) {
        store = context.store
        operations = context.routes([
            ListQuestions.self, AnswerQuestion.self, ListSessions.self, DrainSession.self,
            ListLessons.self, ShowLesson.self, SetLesson.self,
        ])
    }

    var routes: [RouteGroup] {
        let list = Route(.get, needs: .scoped("work"), about: .sessions) { call in
            try Self.requireSession(call.caller)
            let sessions = try await retryingOnce { try await store.sessions(of: "session") }
            return .json(.ok, try ListSessions.json(ListSessions.Answer(sessions: sessions)))
        }
        let tasks = Route(.get, "tasks", needs: .scoped("work"), about: .taskCounts) { call in
            try Self.requireSession(call.caller)
            let counts = try await retryingOnce {
                try await store.pool.execute(SQL.taskCounts(countMax: TaskCounts.countMax))
            }
            return .json(.ok, Array(counts.utf8))
        }
        return [RouteGroup("/v1/sessions", isCrossOrigin: true, [list, tasks])] + operations
    }

    /// A grant for one name is enough.
    private static func requireSession(_ caller: Caller) throws {
        let subsystem = SessionTask.type.subsystem
        if !caller.scopes(of: "work").contains(where: { $0.hasPrefix("\(subsystem)@") }) {
            try caller.require(Grant("work", subsystem))
        }
    }
}

/// For operators. Sessions read `/v1/sessions`.
struct ListSessions: FleetOperation {
    struct Answer: Codable, Sendable { let sessions: [SessionRecord] }

    static let endpoint = Endpoint(
        .get, "/v1/status/sessions", needs: .grant(.view), .admin, "List the live sessions and their tasks.",
        members: ["name": "Only the pull worker with this name, whatever it serves."],
        notes: ["sessions": .array(of: .session)], errors: [409])
    let name: String?

    func run(in context: OperationContext) async throws -> Answer {
        var found = try await context.store.sessions(named: name, of: name == nil ? SessionTask.type.subsystem : nil)
        // Titles, paths and notes come from the content of jobs.
        if let hidden = found.flatMap(\.subsystems).first(where: context.access.hides) {
            throw Problem(.forbidden, "the jobs of \(hidden) are hidden for you; to see the workers: gaia worker list")
        }
        for session in found.indices where found[session].subsystems.contains(where: context.access.hidesTexts) {
            for job in found[session].jobs.indices { found[session].jobs[job].note = nil }
        }
        return Answer(sessions: found)
    }

    static func missing(_ name: String) -> Problem {
        Problem(.notFound, "no live session has the name '\(name.prefix(200))'; to see all: gaia session list")
    }
}

struct DrainSession: ChangingOperation {
    static let endpoint = Endpoint(
        .post, "/v1/status/sessions/drain", needs: .grant(.operate), .admin,
        "Let a pull worker finish its jobs, and give it no new ones.", members: ["name": .text()], errors: [404])
    let name: String

    var change: Change { Change("drain", on: name) { $0.scope = nil } }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        guard try await context.store.drain(pullWorker: name) else { throw ListSessions.missing(name) }
        return ChangeSummary("The worker gets no new jobs.")
    }
}

extension JSONSchema {
    static let session = JSONSchema.of(
        SessionRecord.self,
        [
            "status": .workerStatus, "hours": .array(of: .lessonHours), "lease_ms": "What is left of its lease.",
            "jobs.id": .jobID,
        ]
    ).named("Session")
    static let taskCounts = JSONSchema.object(required: [
        "running": .integer("A session has it."),
        "asking": .integer("Its session waits for the answer to its question."),
        "ready": .integer("It waits for a session, its paths or a limit."),
        "scheduled": .integer("It waits for a delay, a retry or a step."),
        "later": .integer("Its delay ends in more than an hour."),
        "waiting": .integer("It waits for upstream jobs or its group."),
        "missing": .integer("It waits for a task that is not in the ledger."),
        "stuck": .integer("No live session can take it."),
        "blocked": .integer("An upstream job, or a job of its group, did not succeed."),
        "discarded": .integer("It has failed for good."), "indeterminate": .integer("An operator must resolve it."),
        "paused": .boolean(),
    ]).named("TaskCounts")
}

extension RouteDescription {
    static let sessions = RouteDescription(
        "sessions", .workers, "List the live sessions and their tasks. It needs the grant `work:session`.",
        returns: .object(required: ["sessions": .array(of: .session)]))

    static let taskCounts = RouteDescription(
        "taskCounts", .workers, "Count the tasks that are left. It needs the grant `work:session`.",
        returns: .taskCounts)
}
