import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStore
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird
import SchedulesCapability

/// A schedule, as HTTP and commands show it.
package struct ScheduleView: Codable, Sendable {
    package struct Tick: Codable, Sendable {
        package let tick, reason: String
        package let job: String?
    }

    package struct Run: Codable, Sendable {
        package let run, at, state: String
        package let job, code: String?
    }

    package let name, every, zone, catchUp, overlap, type, state, nextAt: String
    package let backoff, fault, waitsFor, lastAt: String?
    /// Nil if the caller cannot read the jobs of the type.
    package let payload, headers: RawJSON?
    package let replyTo, correlationId, subject: String?
    package let deadlineMs, expiresInMs: Int64?
    package let maxAttempts: Int?
    package let priority: Int
    package let group, groupFailure: String?
    package let debounceMs, debounceMaxMs: Int64?
    package let paused: Bool
    package let skipped, failures: Int
    /// The newest first.
    package let runs: [Run]
    /// Nil in lists.
    package fileprivate(set) var skippedTicks: [Tick]?

    package init(_ record: CronRecord, runs: [ScheduledRun], masks: [String: TypeMasks], in context: OperationContext) {
        failures = record.failures
        self.runs = runs.map {
            Run(run: $0.run, at: $0.at, state: $0.state.rawValue, job: $0.job?.description, code: $0.code)
        }
        (name, every, zone, type) = (record.name, record.expression, record.zone, record.type)
        (catchUp, overlap, state, nextAt) = (record.catchUp, record.overlap, record.state, record.nextAt)
        (fault, waitsFor, lastAt) = (record.fault, record.waitsFor, record.lastAt)
        (paused, skipped) = (record.paused, record.skipped)
        let level = context.access.level(of: record.type)
        let options = record.jobOptions
        let readable = level < .masked ? nil : options
        func shown(_ json: String, _ mask: ViewerMask?) -> RawJSON {
            RawJSON(unchecked: level == .whole ? json : (mask ?? .shapes).json(json))
        }
        payload = level < .masked ? nil : shown(record.payload, masks[record.type]?.payload)
        headers = JobHeaders.text(readable?.headers ?? [:]).map { shown($0, nil) }
        (replyTo, correlationId, subject) = (readable?.replyTo, readable?.correlationID, readable?.subject)
        (group, groupFailure) = (readable?.group?.name, options.group?.onFailure.rawValue)
        (priority, backoff, maxAttempts) = (options.priority ?? 0, options.backoff?.description, options.attemptsMax)
        (deadlineMs, expiresInMs) = (options.deadline?.milliseconds, options.expiry?.duration?.milliseconds)
        debounceMs = options.group?.debounce?.quietTime.milliseconds
        debounceMaxMs = options.group?.debounce?.delayMax.milliseconds
    }

    /// Such as `26 of 26 failed`. It counts the runs that have succeeded or failed; nil if there are none.
    package var tally: String? {
        let (failed, succeeded) = (runs.count { $0.state == "failed" }, runs.count { $0.state == "succeeded" })
        if failed > 0 { return "\(failed) of \(failed + succeeded) failed" }
        return succeeded > 0 ? "\(succeeded) succeeded" : nil
    }

    /// What it does and its state, for people. The payload and the times are left to the caller.
    package var facts: [(String, String)] {
        func time(_ milliseconds: Int64?) -> String? { milliseconds.map { Backoff.text(.milliseconds($0)) } }
        let facts: [(String, String?)] = [
            ("state", state), ("latest runs", tally), ("invalid because", fault), ("waits for", waitsFor),
            ("every", every), ("zone", zone),
            ("catch up", catchUp), ("overlap", overlap), ("skipped ticks", String(skipped)), ("type", type),
            ("expires in", time(expiresInMs)), ("deadline", time(deadlineMs)),
            ("attempts", maxAttempts.map { String($0) }), ("backoff", backoff),
            ("reply to", replyTo), ("correlation id", correlationId), ("subject", subject), ("headers", headers?.text),
            ("priority", priority == 0 ? nil : String(priority)), ("group", group), ("group failure", groupFailure),
            ("debounce", time(debounceMs)), ("debounce max", time(debounceMaxMs)),
        ]
        return facts.compactMap { name, value in value.map { (name, $0) } }
    }
}

/// One page of schedules, sorted by name.
package struct ListSchedules: FleetOperation {
    package struct Answer: Codable, Sendable { package let schedules: [ScheduleView] }

    package static let endpoint = Endpoint(
        .get, "/v1/schedules", needs: .grant(.view), .schedules, "List the schedules, sorted by name.",
        members: [
            "after": .text("The last name of the previous page.", length: 0...100),
            "limit": .integer("The maximum number of schedules to return.", in: 1...100, default: 100),
        ], notes: ["schedules": .array(of: .scheduleRecord, count: 0...100)],
        statuses: [200: "One page of schedules. If it has fewer than `limit`, it is the last one."])
    package static let pageMax = 100
    let after: String?
    let limit: Int?

    package init(after: String?) { (self.after, limit) = (after, nil) }

    package func run(in context: OperationContext) async throws -> Answer {
        let (after, limit) = (after ?? "", limit ?? Self.pageMax)
        guard !after.utf8.contains(0), after.unicodeScalars.count <= CronSchedule.nameBytesMax else {
            throw Problem.badRequest(
                "'after' must be the name of a schedule, with at most \(CronSchedule.nameBytesMax) characters")
        }
        guard (1...Self.pageMax).contains(limit) else {
            throw Problem.badRequest("'limit' must be a whole number from 1 to \(Self.pageMax)")
        }
        let records = try await context.store.schedules(after: after, atMost: limit)
        let runs = try await context.store.latestRuns(ofSchedules: records.map(\.name))
        let masks = try await context.store.masks(of: records.map(\.type), for: context.access)
        return Answer(
            schedules: records.map { ScheduleView($0, runs: runs[ExactText($0.name)] ?? [], masks: masks, in: context) }
        )
    }
}

/// An operation on the schedule that its path names.
private protocol NamesSchedule { var name: String { get } }

extension NamesSchedule {
    var notFound: Problem { Problem(.notFound, "there is no schedule '\(name)'; to see all: gaia cron list") }

    func checkName() throws {
        guard (1...CronSchedule.nameBytesMax).contains(name.utf8.count), Job.flaw(inKey: name) == nil else {
            throw Problem.badRequest("the name must be 1 to \(CronSchedule.nameBytesMax) bytes of printable text")
        }
    }

    func record(in context: OperationContext) async throws -> CronRecord {
        try checkName()
        guard let record = try await context.store.schedule(named: name) else { throw notFound }
        return record
    }
}

package struct ShowSchedule: FleetOperation, NamesSchedule {
    package static let endpoint = Endpoint(
        .get, "/v1/schedules/{name}", needs: .grant(.view), .schedules,
        "Show a schedule and the ticks that it has skipped.",
        members: ["name": .scheduleName], returns: .scheduleRecord,
        statuses: [200: "The schedule, with `skipped_ticks`."], errors: [404])
    let name: String

    package init(_ name: String) { self.name = name }

    package func run(in context: OperationContext) async throws -> ScheduleView {
        let record = try await record(in: context)
        let runs = try await context.store.latestRuns(ofSchedules: [name])[ExactText(name)] ?? []
        let masks = try await context.store.masks(of: [record.type], for: context.access)
        var view = ScheduleView(record, runs: runs, masks: masks, in: context)
        view.skippedTicks = try await context.store.skippedTicks(of: name).map {
            ScheduleView.Tick(tick: $0.tick, reason: $0.reason.rawValue, job: $0.job?.description)
        }
        return view
    }
}

/// Adds or changes a schedule. That is a job with `cron`, so the `Enqueuer` does it at every entrance, and the route for all
/// jobs serves it.
package struct SetSchedule: ChangingOperation, NamesSchedule {
    /// The members of an `EnqueueResult` that matter here.
    package struct Answer: Codable, Sendable {
        package let status: String
        package let message, nextAt: String?
    }

    package static let endpoint = Endpoint(
        .post, "/v1/jobs", needs: .grant(.operate), .schedules, "Add or change a schedule.")
    private let schedule: CronSchedule

    package init(_ schedule: CronSchedule) { self.schedule = schedule }

    package init(from decoder: any Decoder) throws {
        guard let schedule = CronSchedule(try JobDocument(Array(RawJSON(from: decoder).text.utf8))) else {
            throw InvalidJobDocument("'cron' is missing")
        }
        self.schedule = schedule
    }

    package func encode(to encoder: any Encoder) throws { try RawJSON(unchecked: document.line).encode(to: encoder) }

    private var document: JobDocument {
        JobDocument(job: schedule.job, payload: schedule.payload, delay: nil, cron: schedule.cron)
    }

    var name: String { schedule.job.key }
    package var change: Change { Change("set schedule", on: name) }

    package func check(in context: OperationContext) throws {
        try checkName()
        try context.settings.features.require(subsystems: [schedule.job.type.subsystem])
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let line = try await context.writeToLedger(context.admit(document))
        return Answer(status: line.status.rawValue, message: line.message, nextAt: line.nextAt)
    }

    package func outcome(of answer: Answer) -> String? { answer.status == "scheduled" ? "The schedule was set." : nil }
}

/// Creates a job of a schedule now.
package struct RunSchedule: ChangingOperation, NamesSchedule {
    /// As for an enqueued job.
    package struct Answer: Codable, Sendable {
        package let type, key, status: String

        package var job: JobIdentity { JobIdentity(subsystem: String(type.prefix { $0 != "." }), key: key) }
    }

    package static let endpoint = Endpoint(
        .post, "/v1/schedules/{name}/run", needs: .grant(.operate), .schedules,
        "Create a job of a schedule now. This also works for a paused schedule, and does not move its next tick. The key of the job is `cron/NAME/run-ID`. It also needs the grant `enqueue:TYPE`, and those for the names in its job.",
        members: [
            "name": .scheduleName,
            "id": .string("Names the run. The default is random.", pattern: "^[A-Za-z0-9_.-]{1,64}$"),
            "force":
                "Whether to create the job even if the schedule allows no overlap and an earlier run has not ended.",
        ], returns: .enqueueResult, answerHeaders: ["Location": .location],
        statuses: [
            202: "The job is in the ledger.",
            409:
                "`overlap`: an earlier run has not ended, and the schedule allows no overlap. `key_conflict`: the `id` is in use.",
        ], errors: [404])
    let name: String
    let id: String?
    let force: Bool?

    package init(_ name: String, id: String? = nil, force: Bool = false) {
        (self.name, self.id, self.force) = (name, id, force)
    }

    package var change: Change { Change("run schedule", on: name) { $0.scope = nil } }

    package func check(in _: OperationContext) throws {
        try checkName()
        if let id, id.wholeMatch(of: #/[A-Za-z0-9_.-]{1,64}/#) == nil {
            throw Problem(.unprocessableContent, "the id of a run must be 1 to 64 letters, digits, '_', '.' or '-'")
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let schedule = try await record(in: context)
        let type = schedule.type
        if let caller = context.caller {
            try await admit(schedule, from: caller, context)
            try context.unfinished?.requireRoom(for: caller)
        }
        guard
            let run = try await context.store.runSchedule(
                name, id: id ?? UUID().uuidString.lowercased(), ignoresOverlap: force == true)
        else { throw notFound }
        if run.outcome == .duplicate || run.outcome == .conflict {
            throw Problem(.conflict, code: "key_conflict", "the job \(run.job) exists already; choose another id")
        }
        guard run.outcome == .scheduled else {
            throw Problem(
                .conflict, code: "overlap",
                "\(run.job) has not ended, and the schedule allows no overlap; wait for it, cancel it, or force the run"
            )
        }
        if let caller = context.caller {
            // A caller with all grants for files must not lend them to whoever has set the schedule.
            if !caller.hasAllFiles { try await context.store.setSender(of: run.job, to: caller.producer) }
            context.unfinished?.add(run.job, bytes: schedule.payload.utf8.count, for: caller)
        }
        return Answer(type: type, key: run.job.key, status: run.outcome.rawValue)
    }

    /// The caller causes a new job, so it needs the same grants as if it sent that job.
    private func admit(_ schedule: CronRecord, from caller: Caller, _ context: OperationContext) async throws {
        let (type, payload) = try (JobType(validating: schedule.type), RawJSON(schedule.payload).text)
        try caller.require(Grant("enqueue", type.name))
        try context.settings.features.refuseInternal(type)
        let options = schedule.jobOptions
        let job = Job(type: type, key: name, payload: Array(payload.utf8), subject: options.subject)
        do {
            if let group = options.group { try caller.require(group: group.name, of: type) }
            try await context.admit(payloadOf: JobDocument(job: job, payload: payload, delay: nil))
        } catch let refusal as Problem
            where refusal.code == "missing_grant" && context.access.level(of: type.name) < .masked
        {
            // The missing grant would quote a payload that the caller cannot see.
            throw Problem(
                .forbidden, code: "missing_grant",
                "this token lacks a grant for a name in the schedule; with the grant read:\(type), this error says which"
            )
        }
    }

    package func outcome(of answer: Answer) -> String? { "The job \(answer.job) was created." }

    package func response(_ answer: Answer) throws -> Response {
        .json(
            .accepted, try Self.json(answer),
            [.location: "/v1/jobs/\(answer.job.subsystem)/\(answer.key.percentEncoded)"])
    }
}

/// Pauses or resumes a schedule.
package struct PauseSchedule: ChangingOperation, NamesSchedule {
    package static let endpoint = Endpoint(
        .patch, "/v1/schedules/{name}", needs: .grant(.operate), .schedules, "Pause or resume a schedule.",
        members: ["name": .scheduleName, "paused": .boolean()], returns: .changed, errors: [404])
    let name: String
    let paused: Bool

    package init(_ name: String, _ paused: Bool) { (self.name, self.paused) = (name, paused) }

    package var change: Change { Change(paused ? "pause schedule" : "resume schedule", on: name) }
    package func check(in _: OperationContext) throws { try checkName() }

    package func run(in context: OperationContext) async throws -> Changed {
        guard try await context.store.pauseSchedule(name, paused) else { throw notFound }
        return Changed(name: name, outcome: paused ? "paused" : "resumed")
    }

    package func outcome(of answer: Changed) -> String? { "The schedule was \(answer.outcome)." }
}

package struct RemoveSchedule: ChangingOperation, NamesSchedule {
    package static let endpoint = Endpoint(
        .delete, "/v1/schedules/{name}", needs: .grant(.operate), .schedules,
        "Remove a schedule; its existing jobs stay.",
        members: ["name": .scheduleName], returns: .changed, errors: [404])
    let name: String

    package init(_ name: String) { self.name = name }

    package var change: Change { Change("remove schedule", on: name) }
    package func check(in _: OperationContext) throws { try checkName() }

    package func run(in context: OperationContext) async throws -> Changed {
        guard try await context.store.removeSchedule(name) else { throw notFound }
        return Changed(name: name, outcome: "removed")
    }

    package func outcome(of _: Changed) -> String? { "The schedule was removed." }
}

extension JSONSchema {
    static let scheduleRecord = JSONSchema.of(
        ScheduleView.self,
        [
            "catch_up": .choice(["skip", "last", "all"]), "overlap": .choice(["allow", "skip", "wait"]),
            "payload":
                "For a private type, this, `headers`, `reply_to`, `correlation_id`, `subject` and `group` need the grant `read:TYPE`.",
            "group_failure": .groupFailure,
            "state": .choice(["active", "waiting", "failing", "overdue", "paused", "invalid"]),
            "fault": "Why the schedule is invalid.",
            "waits_for": "The job that the due tick waits for, as SUBSYSTEM/KEY.",
            "next_at": "When the schedule runs next, as ISO 8601 in UTC.",
            "skipped": "How many ticks it has skipped since it was added.",
            "failures": "How many of `runs` have failed since the last one that succeeded.",
            "runs": "The latest runs, newest first. They stay after retention has deleted their jobs.",
            "runs.state": .choice(["running", "succeeded", "failed", "cancelled", "unknown"]),
            "runs.job": "The job that failed or was cancelled, as SUBSYSTEM/KEY.", "runs.code": "Its error code.",
            "skipped_ticks": "The latest skipped ticks, newest first. Not in lists.",
            "skipped_ticks.reason": .choice(["missed", "overlap", "paused", "changed", "key-taken"]),
            "skipped_ticks.job": "The job that was in the way, as SUBSYSTEM/KEY.",
        ]
    ).named("ScheduleRecord")
}
