import FleetDuties
import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import PostgresClient
import PullWorkersFeature

extension Fault {
    package static let offersStuck = Fault(
        "offers-stuck", .error, "Tasks wait for a session, but no live session can take them.", hasAlarm: true)
    package static let sessionWaiting = Fault(
        "session-waiting", .warning, "A session has asked a question about a task, and nobody has answered.",
        hasAlarm: true)
}

/// Tasks that no live session can take.
package struct StuckTasks: Sendable, Equatable {
    /// Such as "no session has the capabilities gpu".
    package let reason: String
    /// Up to `FleetStore.countMax`.
    package let count: Int
    /// How long the oldest has waited.
    package let oldest: Duration
}

extension FleetStore {
    /// The 20 reasons with the most tasks. None while the tasks are paused.
    package func stuckTasks() async throws -> [StuckTasks] {
        try await pool.execute(SQL.tasksStuck(countMax: FleetStore.countMax))
    }
}

extension DutyContext {
    /// Measures for how long tasks have been stuck, counts the open questions, and runs `SQL.sessionsTidy`.
    func watchTasks(term _: Int64) async throws -> Duration {
        let oldest = try await store.stuckTasks().map(\.oldest).max() ?? .zero
        let questions = try await store.openQuestionCount()
        record.measured(
            by: "tasks",
            [
                ("stuck_offer_seconds", "Age of the oldest task that no live session can take.", oldest / .seconds(1)),
                ("open_questions", "Questions of tasks that wait for a person's answer.", Double(questions)),
            ])
        try await store.pool.execute(SQL.sessionsTidy())
        return .seconds(10)
    }
}

/// Says why tasks wait.
struct TaskStatus: StatusPart {
    let affinityWait: Duration

    /// Younger tasks do not count as stuck, because their sessions may be starting.
    private static let stuckAfter: Duration = .seconds(10)
    /// Only the oldest questions get an alarm.
    private static let questionsMax = 20

    func report(_ store: FleetStore, _ ledger: LedgerSnapshot, isDetailed _: Bool) async throws -> StatusReport {
        let web = ledger.present.contains(where: \.isRelay) ? "" : "gaia web and "
        var report = StatusReport()
        report.alarms = try await store.stuckTasks().filter { $0.oldest >= Self.stuckAfter }.map { stuck in
            let tasks = stuck.count == 1 ? "1 task has" : "\(Format.capped(stuck.count)) tasks have"
            return Alarm(
                .bad, "\(tasks) waited up to \(Format.span(stuck.oldest / .seconds(1))): \(stuck.reason).",
                "start \(web)a suitable session", command: "see gaia session list", link: .workers,
                fault: .offersStuck, place: "subsystem session",
                summary: .init("Tasks wait for # reasons", "\(stuck.reason) (\(Format.capped(stuck.count)))"))
        }
        let questions = try await store.questions(atMost: Self.questionsMax)
        var total = questions.count
        if total == Self.questionsMax { total = try await store.openQuestionCount() }
        report.alarms += questions.map { Self.alarm(for: $0, among: total) }
        return report
    }

    private static func alarm(for asked: Question, among total: Int) -> Alarm {
        let start = "\(asked.session) asks about \(asked.job)"
        var alarm = Alarm(
            .warning, "\(start): \(asked.question)",
            command: "\(shell: "gaia session answer \(asked.number) TEXT")",
            link: Alarm.Link("Show the questions", "/questions"), fault: .sessionWaiting, place: "task \(asked.job)")
        alarm.content = .init(types: [SessionTask.type.name], textWithout: start + ".", isQuote: true)
        alarm.summary = .init(
            "\(Format.count(total)) questions wait for an answer", asked.job.description,
            command: "see gaia session questions")
        let number = ["question": String(asked.number)]
        let link = Alarm.Link("Show the task", "/job", ["id": asked.job.description])
        alarm.decisions = [
            Decision(
                asked.job.description, link: link, facts: "asked by \(asked.session), \(asked.age) ago",
                text: asked.question,
                of: SessionTask.type.name, since: nil, choices: [.init("Answer", "answer", number, input: .answer)])
        ]
        return alarm
    }

    func explain(_ job: JobIdentity, _: JobDiagnostics, _ store: FleetStore) async throws -> Verdict? {
        guard job.subsystem == SessionTask.type.subsystem else { return nil }
        if let number = try await store.pool.execute(SQL.questionAwaited(key: job.key)) {
            return (
                "waiting-for-person",
                "Its session waits for the answer to question \(number). See: \(shell: "gaia session questions \(job)")"
            )
        }
        guard let row = try await store.pool.execute(SQL.taskExplain(affinityWait: affinityWait, key: job.key)) else {
            return nil
        }
        if let reason = row.stuck {
            return ("no-taker", "Nobody can take it: \(reason). Start a suitable session; see gaia session list")
        }
        if let task = row.pathTask, let name = row.pathSession {
            return ("paths-in-use", "Its paths are used by the task \(task) on the session \(name).")
        }
        if let task = row.reservingTask {
            return ("paths-in-use", "Its paths are reserved for the task \(task), which must run first.")
        }
        if row.free == 0, row.alone {
            return ("needs-idle-worker", "Two workers died with it, so it waits for a worker that has no other jobs.")
        }
        if let lesson = row.reservedFor {
            return (
                "reserved",
                "It is reserved for sessions that prefer the lesson \(lesson), until pull.affinity_wait_ms has passed."
            )
        }
        return row.free == 0
            ? ("offered", "It waits for a session, but all that can take it are busy.")
            : ("offered", "It waits for a claim. Sessions with a free slot for it: \(row.free).")
    }
}
