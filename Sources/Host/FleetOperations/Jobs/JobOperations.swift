import FleetHost
import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import PostgresClient

extension OperationContext {
    /// Finds the job that the caller means. A user's key names that user's own job first, and else a job with the user as its subject.
    ///
    /// - Returns: no record if there is none, or if the caller cannot reach it. The caller cannot tell which.
    package func job(_ subsystem: String, _ key: String) async throws -> (
        identity: JobIdentity, record: JobRecord?
    ) {
        try Self.check(subsystem: subsystem)
        if let flaw = Job.flaw(inKey: key) { throw Problem.badRequest(flaw) }
        let record = try await jobs(key, in: subsystem).first
        let absent = JobIdentity(subsystem: subsystem, key: ownKey(key) ?? key)
        return (record?.identity ?? absent, record)
    }

    static func check(subsystem: String) throws {
        if JobType.isSubsystem(subsystem) { return }
        throw Problem.badRequest("'\(subsystem.prefix(100))' is not a subsystem; use the first part of the job's type")
    }

    private func ownKey(_ key: String) -> String? { caller.flatMap { $0.user == nil ? nil : $0.ownKey(key) } }

    private func jobs(_ key: String, in subsystem: String?) async throws -> [JobRecord] {
        for key in [ownKey(key), key].compactMap(\.self) where !key.utf8.contains(0) {
            let found = try await store.job(key, subsystem: subsystem, for: access)
            if !found.isEmpty { return found }
        }
        return []
    }

    /// The jobs with a key that the caller can see. `SUBSYSTEM/KEY` works too, as status and logs print it.
    func jobs(named key: String, in subsystem: String?) async throws -> [JobRecord] {
        if let subsystem { try Self.check(subsystem: subsystem) }
        var (key, subsystem) = (key, subsystem)
        // This reading comes first. Otherwise a job with the key `shop/order-7` would get the commands that are meant for that job.
        if subsystem == nil, let job = JobIdentity(key), JobType.isSubsystem(job.subsystem) {
            let known = try await store.knownTypes().subsystems
            if try await known.contains(job.subsystem) ? true : jobs(key, in: nil).isEmpty {
                (key, subsystem) = (job.key, job.subsystem)
            }
        }
        return try await jobs(key, in: subsystem).filter { $0.level > .nothing }
    }

    /// The filter with these ``JobFilter/fields``. It matches only jobs that the caller can read one by one.
    package func filter(_ fields: [String: String]) throws -> JobFilter {
        var filter: JobFilter
        do { filter = try JobFilter(fields: fields) } catch { throw Problem.badRequest(error.description) }
        if !filter.payload.isEmpty, access.readable.isEmpty {
            try require(Grant("read", filter.type.isEmpty ? "*" : filter.type))
        }
        filter.access = access
        return filter
    }

    /// Requires a grant of this kind for the subsystem or for one of its types, before the type of a job is known.
    package func require(_ kind: String, within subsystem: String) throws {
        if caller?.scopes(of: kind).contains(where: { $0.hasPrefix("\(subsystem).") }) == true { return }
        try require(Grant(kind, JobType.isSubsystem(subsystem) ? subsystem : "*"))
    }

    /// Requires the grant `read` for a job, unless the caller sees this much of it anyway.
    package func require(_ level: JobAccess.Level, of record: JobRecord) throws {
        if record.level < level, let caller { throw caller.missing([Grant("read", record.type).description]) }
    }
}

/// The state of a job after a change.
package struct ChangedJob: Codable, Sendable {
    package let subsystem, key, state: String
    /// Its first step that is `started`, and so must be resolved next.
    package let step: String?
    /// Its final state, if it winds down.
    package let endsAs: String?

    /// - Parameter record: the job before the change.
    init(_ record: JobRecord, in context: OperationContext) async throws {
        let job = try await context.job(record.identity.subsystem, record.identity.key).record ?? record
        (subsystem, key, state) = (job.identity.subsystem, job.identity.key, job.state)
        step = job.summary.steps.first(where: \.isStarted)?.name
        endsAs = job.endsAs
    }
}

extension JSONSchema {
    static let changedJob = JSONSchema.of(
        ChangedJob.self,
        [
            "state": .jobState, "step": "The first step that is `started`, and so must be resolved next.",
            "ends_as": "Its final state, if it winds down.",
        ]
    ).named("ChangedJob")
}

extension JobRecord {
    fileprivate var json: RawJSON { RawJSON(unchecked: String(decoding: document, as: UTF8.self)) }

    /// An empty list would say that the job had no steps, or has logged nothing.
    func requireDetails() throws {
        guard areDetailsRemoved else { return }
        throw Problem(
            .gone, code: "details_removed",
            "retention has removed the steps and the log of \(identity); for its outcome: \(shell: "gaia job show \(identity)")"
        )
    }
}

/// The record of one job. The API for jobs serves it, because it can also wait for the job's end.
package struct ShowJob: FleetOperation {
    package static let endpoint = Endpoint(
        .get, "/v1/jobs/{subsystem}/{key}", needs: .scoped("read", "view"), .jobs,
        "Show a job, or wait for it to end. An immediate job is known when a worker first claims it, a delayed job as soon as it is enqueued. With `wait`, the response comes when the job has ended, even if the job is not known yet. If the time runs out, the response is the current record.",
        id: "show", returns: .jobRecord, errors: [404])
    let subsystem, key: String

    package init(_ job: JobIdentity) { (subsystem, key) = (job.subsystem, job.key) }

    package func check(in context: OperationContext) throws {
        if !context.has(.view) { try context.require("read", within: subsystem) }
    }

    package func run(in context: OperationContext) async throws -> RawJSON {
        guard let record = try await context.job(subsystem, key).record else {
            throw Problem(
                .notFound,
                "no job has this key yet; a job that was just enqueued is unknown until a worker gets it: use 'wait'")
        }
        try context.require(.outline, of: record)
        return record.json
    }
}

/// The records of the jobs with a key, in any subsystem.
package struct FindJobs: FleetOperation {
    package struct Answer: Codable, Sendable { package let jobs: [RawJSON] }

    package static let endpoint = Endpoint(
        .get, "/v1/job-records", needs: .scoped("read", "view", "cancel", "signal"), .jobs,
        "Show the jobs with a key, in any subsystem. Jobs that the token cannot see are left out.",
        members: [
            "key": "The idempotency key, or SUBSYSTEM/KEY.",
            "subsystem": .subsystem.described("Only jobs of this subsystem."),
        ], notes: ["jobs": .array(of: .jobRecord)])
    let key: String
    let subsystem: String?

    package init(_ key: String, in subsystem: String?) { (self.key, self.subsystem) = (key, subsystem) }

    package func run(in context: OperationContext) async throws -> Answer {
        Answer(jobs: try await context.jobs(named: key, in: subsystem).map(\.json))
    }
}

package struct ShowJobTree: FleetOperation {
    package static let endpoint = Endpoint(
        .get, "/v1/jobs/{subsystem}/{key}/tree", needs: .grant(.view), .admin,
        "Show the jobs that a job waits for, those that wait for it, and those that it has called.", errors: [404])
    let subsystem, key: String

    package init(_ job: JobIdentity) { (subsystem, key) = (job.subsystem, job.key) }

    package func run(in context: OperationContext) async throws -> JobTree {
        let (job, record) = try await context.job(subsystem, key)
        let tree = try await JobTree(job, context.store)
        if record == nil, tree.downstream.isEmpty { throw Problem(.notFound, "no job has the key '\(job)'") }
        return tree
    }
}

package struct CancelJob: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let subsystem, key: String
        /// A ``CancelAnswer``, but never `finished`.
        package let outcome: String
    }

    package static let endpoint = Endpoint(
        .delete, "/v1/jobs/{subsystem}/{key}", needs: .scoped("cancel"), .jobs,
        "Cancel a job. A waiting job will not run. The handler of a running job is cancelled. A job with steps first waits for its called children, and undoes its steps. A discarded job that has steps to undo is given up. A job that is not known yet is cancelled when it arrives. The record stays, with the state `cancelled`.",
        id: "cancel", members: ["reason": .text("The reason. It is part of the job's result.", length: 0...500)],
        returns: .of(Answer.self, ["outcome": .choice(["cancelled", "noted", "requested"])]).named("Cancellation"),
        statuses: [
            200: "`cancelled`: the job will not run. `noted`: the job is not known yet.",
            202:
                "`requested`: its handler is being cancelled, or the job winds down: it stops its children and undoes its steps.",
        ], errors: [404, 409])
    /// The ledger stores at most this many characters.
    private static let reasonMax = 500
    let subsystem, key: String
    let reason: String?

    package init(_ job: JobIdentity, reason: String) {
        (subsystem, key, self.reason) = (job.subsystem, job.key, reason)
    }

    package var change: Change { Change("cancel", on: "\(subsystem)/\(key)") { $0.isCancellation = true } }
    package var changedJob: JobIdentity? { JobIdentity(subsystem: subsystem, key: key) }

    package func check(in context: OperationContext) async throws {
        try context.require("cancel", within: subsystem)
        if let reason, reason.unicodeScalars.count > Self.reasonMax || reason.utf8.contains(0) {
            throw Problem.badRequest("a reason can have at most \(Self.reasonMax) characters, and no NUL")
        }
        let record = try await context.job(subsystem, key).record
        if let record { return try context.require(Grant("cancel", record.type)) }
        // The ledger keeps the request for a week, and applies it to a job of any type. Users are too many for that.
        guard context.user == nil else {
            throw Problem(.notFound, "you have no job with this key yet; if you have just enqueued it, try again soon")
        }
        try context.require(Grant("cancel", subsystem))
        if let caller = context.caller { try context.unfinished?.requireRoom(for: caller, toCancel: true) }
        let known = try await context.store.knownTypes().subsystems.union(context.settings.features.subsystems)
        guard known.contains(subsystem) else {
            throw Problem(
                .notFound, "there is no subsystem '\(subsystem)'; name the job's own with --subsystem, or in the path")
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let job = try await context.job(subsystem, key).identity
        let answer = try await context.store.cancel(job, reason: reason ?? "cancelled over HTTP")
        guard answer != .finished else {
            if try await context.store.stoppedJob(job)?.isIndeterminate == true {
                throw Problem.wrongState(
                    "\(job) has already finished as indeterminate; to decide about it, see: \(shell: "gaia job explain \(job)")"
                )
            }
            throw Problem.wrongState("\(job) has already finished; to see its result: \(shell: "gaia job show \(job)")")
        }
        if answer == .noted, let caller = context.caller { context.unfinished?.add(job, for: caller) }
        return Answer(subsystem: job.subsystem, key: job.key, outcome: answer.rawValue)
    }

    package func outcome(of answer: Answer) -> String? {
        answer.outcome == CancelAnswer.requested.rawValue
            ? "The job is being cancelled. It ends when its handler and its children have stopped, and any undos have run."
            : "The job was cancelled."
    }

    package func response(_ answer: Answer) throws -> Response {
        .json(answer.outcome == CancelAnswer.requested.rawValue ? .accepted : .ok, try Self.json(answer))
    }
}

/// The discarded jobs by cause, the largest first.
package struct ListFailures: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let groups: [Group]
        /// The offset of the next page, if there is one.
        package let next: Int?
    }

    package struct Group: Codable, Sendable {
        package let group, type, cause: String
        /// Nil if the caller cannot read the jobs of the type.
        package var host, message: String?
        package let count: Int
        package var first, last: String?
        /// The jobs of each of the last 24 hours.
        package var trend: [Int]?
        /// The largest.
        package var subgroups: [Group] = []

        package init(group: String, type: String, cause: String, message: String?, count: Int) {
            (self.group, self.type, self.cause, self.message, self.count) = (group, type, cause, message, count)
        }

        fileprivate init(_ jobs: DiscardedGroup, level: JobAccess.Level) {
            self.init(
                group: "d-\(jobs.name)", type: jobs.type, cause: "\(jobs.kind) \(jobs.code)",
                message: level.shown(jobs.message), count: jobs.count)
            host = level < .masked || jobs.host.isEmpty ? nil : jobs.host
            (first, last, trend) = (jobs.first, jobs.last, jobs.trend)
            subgroups = jobs.subgroups.map { Group($0, level: level) }
        }
    }

    package static let endpoint = Endpoint(
        .get, "/v1/failures", needs: .grant(.view), .jobs,
        "List the discarded jobs by cause. A cause is a type, an error code and a host. Its subgroups have similar messages. `host` and `message` are missing for private types that you cannot read.",
        members: [
            "of": .string(
                "A type, for only its causes; or a cause, for its subgroups.", length: 0...120,
                pattern: #"^(d-[0-9a-f]{12}|(?!ordered\.)[a-z][a-z0-9_-]{0,39}(\.[a-z][a-z0-9_-]*)*\.v[0-9]+)$"#),
            "offset": .integer(in: 0...25_000, default: 0), "limit": .integer(in: 1...100, default: 50),
        ],
        notes: [
            "next": "The offset of the next page, if there is one.",
            "groups.trend": "The jobs of each of the last 24 hours, the latest last.",
            "groups.subgroups": "The three largest, in the same form; up to `limit` if this is the only cause.",
        ], errors: [422])
    package static let limitMax = 100
    package static let offsetMax = 25_000
    /// A type, for only its causes; or a cause, for its subgroups.
    let of: String?
    let offset, limit: Int?

    package init(of: String? = nil, offset: Int? = nil, limit: Int? = nil) {
        (self.of, self.offset, self.limit) = (of, offset, limit)
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let (offset, limit) = (offset ?? 0, limit ?? 50)
        guard (0...Self.offsetMax).contains(offset), (1...Self.limitMax).contains(limit) else {
            throw Problem(
                .unprocessableContent,
                "'offset' must be from 0 to \(Self.offsetMax), and 'limit' from 1 to \(Self.limitMax)")
        }
        let cause = of.flatMap { DiscardedGroup.name(in: $0) }
        if let of, cause?.contains("-") ?? ((try? JobType(validating: of)) == nil) {
            throw Problem(
                .unprocessableContent,
                "'\(of.prefix(120))' is neither a whole type such as api.request.v1 nor a cause such as d-1a2b3c4d5e6f; "
                    + "leave it out to list the causes of all types")
        }
        var groups = try await context.store.discardedGroups(
            of: cause ?? of, offset: offset, atMost: limit + 1, subgroupsMax: 3)
        // A single cause leaves room for more.
        if offset == 0, groups.count == 1, groups[0].subgroups.count == 3, limit > 3 {
            groups[0].subgroups = try await context.store.discardedGroups(of: groups[0].name, atMost: limit)
        }
        return Answer(
            groups: groups.prefix(limit).map { Group($0, level: context.access.level(of: $0.type)) },
            next: groups.count > limit ? offset + limit : nil)
    }
}
