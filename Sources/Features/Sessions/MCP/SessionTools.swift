import CurlClient
import FleetHost
import FleetMCP
import FleetModel
import PullWorkersFeature
import SystemThreads

/// The tools for tasks, as the model sees them.
extension CodingSession {
    static let instructions = """
        You are one of several coding sessions that share a list of tasks. Call next_task, do the task, call finish_task, and \
        repeat. If a task has paths, change only those: other sessions work on the rest. Call report_progress every few minutes, \
        or you lose the task. A result can begin with notices about your task or session; read them first.
        """

    /// Many clients give up on a call after 60 seconds.
    private static let waitSeconds = 0...45, waitSecondsDefault = 25
    private static let busyMinutes = 0...PullLimit.milliseconds.upperBound / 60_000
    /// The most sessions to list, so that they do not fill the model's context.
    private static let sessionsMax = 100

    private static let idSchema = JSONSchema.string(description: "the task's id, from next_task")
    private static let logSchema = JSONSchema.string(
        description: "lines for the task's log, such as the output of tests; people read them, so no secrets")
    private static let waitSchema = JSONSchema.integer(
        description: "how long to wait; \(waitSecondsDefault) when absent", min: 0, max: waitSeconds.upperBound)

    private static func wait(_ arguments: MCPTool.Arguments) throws -> Int {
        try arguments.integer("wait_seconds", waitSeconds) ?? waitSecondsDefault
    }

    nonisolated var tools: [MCPTool] {
        [nextTool, progressTool, finishTool, giveBackTool, addTool, listTool, askTool, busyTool].map(withNotices)
    }

    /// Puts the notices before a tool's result, and adds advice to its errors.
    private nonisolated func withNotices(_ tool: MCPTool) -> MCPTool {
        var wrapped = tool
        wrapped.run = { arguments in
            var (text, isError) = ("", false)
            do { text = try await tool.run(arguments) } catch { (text, isError) = (Self.explain(error), true) }
            // A cancelled call gets no response, so its notices must wait for the next one.
            try Task.checkCancellation()
            text = await self.takeNotices().map { "Notice: \($0)\n" }.joined() + text
            if isError { throw MCPTool.Failure(text) }
            return text
        }
        return wrapped
    }

    private static func explain(_ error: any Error) -> String {
        let failure = error as? PullClient.Failure
        if error is AsyncSemaphore.Overloaded { return "An earlier request is still running. Repeat this call later." }
        if failure?.isLeaseLost == true {
            return "This session has lost its lease, and registers again. Repeat this call."
        }
        guard error is CurlError || failure?.status ?? 0 >= 500 else { return "\(error)" }
        return
            "The fleet is not available (\(error)). Keep working on your task if you have one, and repeat this call later. "
            + "If this lasts, ask your user to check gaia web and GAIA_URL."
    }

    private nonisolated func send(_ verb: PullVerb, _ arguments: MCPTool.Arguments, _ members: [String: JSONValue])
        async throws -> String
    {
        let id = try arguments.text("id")
        var members = members
        let lines = try arguments.text("log").split(whereSeparator: \.isNewline)
        if !lines.isEmpty { members["log"] = .array(lines.map { .string(String($0)) }) }
        return "Saved. The state of \(id) is: \(try await update(task: id, verb, members))."
    }

    private nonisolated var nextTool: MCPTool {
        MCPTool(
            name: "next_task",
            description: """
                Take the next task, or get your current task again. Read its notes from earlier sessions, their questions with the \
                answers of people, and the summaries of its upstream tasks. If there is no task, the result says whether to stop.
                """,
            hints: [],
            parameters: ["wait_seconds": Self.waitSchema]
        ) { try await self.nextTask(waitSeconds: Self.wait($0)) }
    }

    private nonisolated var progressTool: MCPTool {
        MCPTool(
            name: "report_progress",
            description: """
                Report progress after each step. Without a report for the task's claim_limit_ms (usually 10 minutes), another \
                session gets the task and your notes.
                """,
            hints: [],
            parameters: [
                "id": Self.idSchema, "log": Self.logSchema,
                "note": .string(description: "what is done, and what is left", lengthMax: PullLimit.note),
                "percent": .integer(description: "how much is done", min: 0, max: 100),
            ], required: ["id", "note"]
        ) { arguments in
            var members: [String: JSONValue] = ["note": .string(try arguments.text("note"))]
            members["fraction"] = try arguments.integer("percent", 0...100).map { .number(Double($0) / 100) }
            return try await self.send(.progress, arguments, members)
        }
    }

    private nonisolated var finishTool: MCPTool {
        MCPTool(
            name: "finish_task", description: "Finish your task, as a success or a failure.",
            hints: [.destructive, .idempotent],
            parameters: [
                "id": Self.idSchema, "log": Self.logSchema,
                "summary": .string(
                    description: "what you did, or what went wrong; the tasks that wait for this one get it"),
                "outcome": .string(
                    description: "a failed task is tried again while it has attempts left; an impossible one is not",
                    values: ["succeeded", "failed", "impossible"]),
            ], required: ["id", "outcome", "summary"]
        ) { arguments in
            let summary = JSONValue.string(try arguments.text("summary"))
            switch try arguments.text("outcome") {
            case "succeeded":
                // The task would succeed without its summary, although the session can still shorten it.
                guard try arguments.text("summary").utf8.count <= DefaultLimits.outputBytes / 2 else {
                    throw MCPTool.Failure("'summary' is too long to be stored; shorten it, and call finish_task again")
                }
                return try await self.send(.complete, arguments, ["output": .object(["summary": summary])])
            case "failed": return try await self.send(.fail, arguments, ["message": summary])
            case "impossible":
                return try await self.send(.fail, arguments, ["message": summary, "kind": .string("permanent")])
            default: throw MCPTool.Failure("'outcome' must be succeeded, failed or impossible")
            }
        }
    }

    private nonisolated var giveBackTool: MCPTool {
        MCPTool(
            name: "give_back_task",
            description: "Give your task back, so that another session can take it. This does not count as a failure.",
            hints: [.idempotent],
            parameters: [
                "id": Self.idSchema,
                "reason": .string(description: "why, and what the next session must know", lengthMax: PullLimit.note),
            ], required: ["id", "reason"]
        ) { try await self.send(.release, $0, ["note": .string($0.text("reason"))]) }
    }

    private nonisolated var addTool: MCPTool {
        let options: [String: JSONSchema] = [
            "after": .array(
                of: .string(), description: "ids of tasks that must succeed first; your task when absent, [] for none"),
            "priority": .integer(description: "0 when absent", min: -100, max: 100),
        ]
        return MCPTool(
            name: "add_task",
            description: """
                Create a follow-up task for any session. Write its instructions so that they are clear without this conversation. \
                Call it before finish_task: by default, the new task is in your task's lesson and starts when yours has succeeded.
                """,
            hints: [.idempotent], parameters: SessionTask.members.merging(options) { $1 }, required: ["title"]
        ) { arguments in
            func value(_ name: String) throws -> JSONValue? { try arguments[name].map { try JSONValue(Array($0)) } }
            var payload: [String: JSONValue] = [:]
            for name in SessionTask.members.keys { payload[name] = try value(name) }
            return try await self.add(payload, after: value("after"), priority: value("priority"))
        }
    }

    private nonisolated var listTool: MCPTool {
        MCPTool(
            name: "list_sessions", description: "See what the other sessions work on, and which paths they change.",
            hints: [.readOnly, .idempotent]
        ) { _ in
            let others = try await self.others()
            let workingFirst = others.filter { $0["jobs"]?[0] != nil } + others.filter { $0["jobs"]?[0] == nil }
            let lines = workingFirst.prefix(Self.sessionsMax).map { session -> String in
                var members: [String: JSONValue] = [:]
                for name in ["name", "kind", "status", "lesson", "jobs"] { members[name] = session[name] }
                return "\n" + JSONValue.object(members).text()
            }
            return "You are \(await self.name). Here are \(lines.count) of \(others.count) other sessions."
                + lines.joined()
        }
    }

    private nonisolated var askTool: MCPTool {
        MCPTool(
            name: "ask_person",
            description: """
                Ask an operator of the fleet about your task, and wait for the answer. Both belong to the task: if you give it back, its \
                next session gets them, and if you finish it, you get no answer. A new question replaces an open one, and an empty one \
                withdraws it.
                """,
            hints: [.openWorld],
            parameters: [
                "id": Self.idSchema, "question": .string(lengthMax: PullLimit.note), "wait_seconds": Self.waitSchema,
            ],
            required: ["id", "question"]
        ) { try await self.ask($0.text("question"), task: $0.text("id"), waitSeconds: Self.wait($0)) }
    }

    private nonisolated var busyTool: MCPTool {
        MCPTool(
            name: "set_busy",
            description: "Take no new tasks for a while, because you have other work. You keep your current task.",
            hints: [],
            parameters: [
                "minutes": .integer(description: "0 makes you ready again", min: 0, max: Self.busyMinutes.upperBound)
            ],
            required: ["minutes"]
        ) { arguments in
            let minutes = try arguments.integer("minutes", Self.busyMinutes) ?? 0
            try await self.setBusy(for: .seconds(minutes * 60))
            return minutes == 0 ? "You are no longer busy." : "You get no new task for \(minutes) min."
        }
    }
}

extension DocumentFields {
    /// A required argument. ``MCPTool`` has checked that it is present.
    /// Half a surrogate pair becomes U+FFFD, as in the requests of other pull workers.
    fileprivate func text(_ name: String) throws -> String {
        try self[name].flatMap { RawJSON(unchecked: String(Substring($0))).string } ?? string(name) ?? ""
    }
}
