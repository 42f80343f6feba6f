import BacklogCapability
import FleetHost
import FleetModel
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import SchedulesCapability

/// Sets where the new jobs of a subsystem wait.
package struct SetMode: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let subsystem, mode: String
        /// False if it had this mode already.
        package let changed: Bool
    }

    package static let endpoint = Endpoint(
        .put, "/v1/subsystems/{subsystem}/mode", needs: .grant(.operate), .control,
        "Set the mode of a subsystem. `fifo` is refused while a worker, a schedule or a weight needs `fair`.",
        members: ["mode": .choice(["fair", "fifo"])], errors: [404, 409])
    let subsystem, mode: String

    package init(_ mode: SubsystemMode, of subsystem: String) {
        (self.subsystem, self.mode) = (subsystem, mode.rawValue)
    }

    package var change: Change { Change("set mode", on: subsystem) }

    package func run(in context: OperationContext) async throws -> Answer {
        guard let wanted = SubsystemMode(rawValue: mode) else {
            throw Problem(.unprocessableContent, "the mode must be fair or fifo")
        }
        let current = try await context.subsystem(subsystem)
        if wanted == .fifo, !current.isRemote { try await refuseIfFairIsNeeded(context.store) }
        guard try await context.store.setMode(wanted, of: subsystem) else {
            throw Problem(
                .conflict,
                "the workers of \(subsystem) pull its jobs over HTTP, which needs the mode fair; "
                    + "to give it to Swift workers: \(shell: "gaia subsystem set \(subsystem) --swift --mode fifo")")
        }
        return Answer(subsystem: subsystem, mode: mode, changed: current.mode != wanted)
    }

    private func refuseIfFairIsNeeded(_ store: FleetStore) async throws {
        if let schedule = try await store.scheduleThatNeedsFair(in: subsystem) {
            throw Problem(
                .conflict,
                "the schedule \(schedule) has a priority or a group, which needs the mode fair; "
                    + "change it, or remove it: \(shell: "gaia cron remove \(schedule)")")
        }
        if try await store.weights(in: subsystem, atMost: 1).isEmpty { return }
        throw Problem(
            .conflict,
            "subjects of \(subsystem) have weights, which need the mode fair; set them to 1 first. "
                + "To see them: \(shell: "gaia backlog list \(subsystem)")")
    }

    package func outcome(of answer: Answer) -> String? { answer.changed ? "Set the mode to \(mode)." : nil }
}

/// Sets the share of a subject.
package struct SetWeight: ChangingOperation {
    package struct Answer: Codable, Sendable {
        let subsystem: String
        let weight: Double
    }

    package static let endpoint = Endpoint(
        .post, "/v1/backlogs/{subsystem}/weights", needs: .grant(.operate), .control,
        "Set the weight of a subject. Every subject starts with the weight 1.",
        members: [
            "subject": .text("Empty for the jobs without a subject.", length: 0...255),
            "weight": .number(in: 0.01...1_000),
        ], errors: [404, 409])
    let subsystem, subject: String
    let weight: Double

    /// - Parameter subject: empty for the jobs without a subject.
    package init(_ weight: Double, of subject: String, in subsystem: String) {
        (self.subsystem, self.subject, self.weight) = (subsystem, subject, weight)
    }

    /// Without the subject, because viewers see Activity, also if the subjects of a type are hidden from them.
    package var change: Change {
        Change("set weight", on: subsystem) { ($0.scope, $0.subject) = ("weight \(subsystem) \(subject)", subject) }
    }

    package func check(in _: OperationContext) throws {
        try checkSubject(subject)
        if FleetStore.weights.contains(weight) { return }
        throw Problem(
            .unprocessableContent,
            "a weight must be from 0.01 to 1,000. To stop a subject for a while: gaia limit close subject.SUBSYSTEM.SUBJECT"
        )
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let record = try await context.subsystem(subsystem)
        if record.chooser != nil, weight != 1 {
            throw Problem(
                .conflict, "a weight has no effect in \(subsystem), whose subjects have no shares; use priorities")
        }
        if record.mode == .fifo, weight != 1 {
            throw Problem(
                .conflict,
                "a weight needs the mode fair; to switch: \(shell: "gaia subsystem set \(subsystem) --mode fair")")
        }
        if try await context.store.setWeight(weight, of: subject, in: subsystem) {
            return Answer(subsystem: subsystem, weight: weight)
        }
        throw Problem(
            .conflict,
            "\(Format.count(FleetStore.weightsMax)) subjects of \(subsystem) have a weight already; set some to 1 first"
        )
    }

    package func outcome(of _: Answer) -> String? { "Set the weight of a subject to \(Format.weight(weight))." }
}

/// Lets a group go on without the discarded job that blocks it. The answer is the request.
package struct SkipJob: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/skip", needs: .grant(.operate), .control,
        "Let a group go on without the discarded job that blocks it. The job stays among the discarded jobs.",
        errors: [404, 409])
    let subsystem, key: String

    package init(_ job: JobIdentity) { (subsystem, key) = (job.subsystem, job.key) }

    package var change: Change { Change("skip", on: "\(subsystem)/\(key)") }
    package var changedJob: JobIdentity? { JobIdentity(subsystem: subsystem, key: key) }

    package func run(in context: OperationContext) async throws -> SkipJob {
        let remedy = "to see the jobs that block groups: gaia backlog list"
        guard let job = try await context.job(subsystem, key).record?.identity else {
            throw Problem(.notFound, "the ledger has no job \(subsystem)/\(key); \(remedy)")
        }
        if try await context.store.skipBlocked(job) { return self }
        throw Problem.wrongState("\(job) blocks no group; \(remedy)")
    }

    package func outcome(of _: SkipJob) -> String? { "The job was skipped, and its group goes on." }
}

/// The backlogs by subject, with their blocked groups.
package struct ListBacklogs: FleetOperation {
    package struct Answer: Codable, Sendable { package let backlogs: [BacklogView] }

    package static let endpoint = Endpoint(
        .get, "/v1/backlogs", needs: .grant(.view), .control,
        "List the backlogs by subject, with their blocked groups. Counts stop at 10,000.",
        members: [
            "subsystem": .subsystem.described("Only this subsystem, with more subjects and groups, and its weights."),
            "subject": .text("Only this subject.", length: 0...255),
        ], notes: ["backlogs": .array(of: .backlog)], errors: [404, 409, 422], share: share)
    /// Each reads thousands of rows.
    private static let share = Share("requests for backlogs", total: 16, perPrincipal: 2)
    let subsystem, subject: String?

    /// - Parameter subsystem: nil for all, with fewer subjects and groups of each, and without weights.
    package init(subsystem: String?, subject: String? = nil) { (self.subsystem, self.subject) = (subsystem, subject) }

    package func check(in _: OperationContext) throws { try checkSubject(subject ?? "") }

    package func run(in context: OperationContext) async throws -> Answer {
        var records = try await context.store.backlogs()
        if let subsystem {
            let record = try await context.subsystem(subsystem)
            records = [records.first { $0.subsystem.name == subsystem } ?? BacklogRecord(record)]
        }
        var views: [BacklogView] = []
        for record in records {
            var view = try await BacklogView(record, subject: subject, rowsMax: subsystem == nil ? 5 : 50, in: context)
            if let subsystem, subject == nil, view.subjects != nil {
                view.weights = try await context.store.weights(in: subsystem)
            }
            views.append(view)
        }
        return Answer(backlogs: views)
    }
}

/// The backlog of a subsystem. See ``BacklogRecord`` for its numbers.
package struct BacklogView: Codable, Sendable {
    package let subsystem, mode: String
    package let waiting, ready, running, workers, blockedGroups: Int
    package let oldestSeconds: Double
    /// Those with the most jobs. Nil if the caller must not see subjects.
    package let subjects: [SubjectBacklog]?
    /// The oldest blocked groups.
    package let blocked: [BlockedGroup]
    package fileprivate(set) var weights: [SubjectWeight]?

    init(_ record: BacklogRecord, subject: String? = nil, rowsMax: Int, in context: OperationContext) async throws {
        let (name, store) = (record.subsystem.name, context.store)
        (subsystem, mode, oldestSeconds) = (name, record.subsystem.mode.rawValue, record.oldestSeconds)
        (waiting, ready, running) = (record.waiting, record.ready, record.running)
        (workers, blockedGroups) = (record.workers, record.blockedGroups)
        let isHidden = context.access.hides(name)
        subjects = isHidden ? nil : try await store.subjects(in: name, only: subject, atMost: rowsMax)
        blocked = try await store.blockedGroups(in: name, atMost: rowsMax).map { group in
            var group = group
            if isHidden { group.group = nil }
            return group
        }
    }

    /// A table each for the subsystems, their subjects, blocked groups and weights. Empty tables are left out.
    package static func tables(_ views: [BacklogView]) -> [PrintableText] {
        func age(_ seconds: Double, _ jobs: Int) -> String { jobs > 0 ? Format.span(seconds) : "-" }
        func name(_ subject: String) -> String { subject.isEmpty ? "(none)" : subject }
        var (totals, subjects, groups, weights): ([[String]], [[String]], [[String]], [[String]]) = ([], [], [], [])
        for view in views {
            let counts = [view.waiting, view.ready, view.running, view.blockedGroups, view.workers].map(Format.capped)
            totals.append([view.subsystem, view.mode] + counts + [age(view.oldestSeconds, view.ready)])
            for row in view.subjects ?? [] {
                subjects.append([
                    name(row.subject), view.subsystem, Format.capped(row.waiting), Format.capped(row.running),
                    Format.weight(row.weight), age(row.oldestSeconds, row.waiting),
                ])
            }
            for row in view.blocked {
                groups.append([
                    row.group ?? "(hidden)", "\(view.subsystem)/\(row.key)", row.state, row.since,
                    Format.capped(row.waiting),
                ])
            }
            weights += (view.weights ?? []).map { [name($0.subject), Format.weight($0.weight)] }
        }
        let tables: [(head: [String], rows: [[String]])] = [
            (["backlog", "mode", "waiting", "ready", "running", "blocked groups", "workers", "oldest"], totals),
            (["subject", "subsystem", "waiting", "running", "weight", "oldest"], subjects),
            (["blocked group", "by the job", "state", "since", "waiting"], groups), (["subject", "weight"], weights),
        ]
        return tables.filter { !$0.rows.isEmpty }.map { Terminal.table($0.head, $0.rows) }
    }
}

extension OperationContext {
    /// A built-in subsystem has no row until its first worker starts.
    fileprivate func subsystem(_ name: String) async throws -> SubsystemRecord {
        try settings.features.require(subsystems: [name])
        if let record = try await store.subsystemRecords().first(where: { $0.name == name }) { return record }
        if settings.features.subsystems.contains(name) { return SubsystemRecord(name: name, mode: .fifo) }
        throw Problem(.notFound, "there is no subsystem '\(name.prefix(100))'; to add it: gaia subsystem add")
    }
}

private func checkSubject(_ subject: String) throws {
    if subject.utf8.count <= 255, !subject.utf8.contains(0) { return }
    throw Problem(.unprocessableContent, "a subject can have at most 255 bytes, and no NUL")
}

extension JSONSchema {
    static let backlog = JSONSchema.of(BacklogView.self).named("Backlog")
}
