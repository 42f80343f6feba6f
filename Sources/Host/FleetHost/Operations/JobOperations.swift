import FleetModel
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
    /// - Parameter toChange: the grant `view` shows a user the jobs of others, as the pages do, but not for a change.
    /// - Returns: no record if there is none, or if the caller cannot reach it. The caller cannot tell which.
    package func job(_ subsystem: String, _ key: String, toChange: Bool = false) async throws -> (
        identity: JobIdentity, record: JobRecord?
    ) {
        try Self.check(subsystem: subsystem)
        if let flaw = Job.flaw(inKey: key) { throw Problem.badRequest(flaw) }
        let record = try await jobs(key, in: subsystem).first { !toChange || owns($0) }
        let absent = JobIdentity(subsystem: subsystem, key: confinedUser == nil ? key : ownKey(key) ?? key)
        return (record?.identity ?? absent, record)
    }

    private static func check(subsystem: String) throws {
        if JobType.isSubsystem(subsystem) { return }
        throw Problem.badRequest("'\(subsystem.prefix(100))' is not a subsystem; use the first part of the job's type")
    }

    private func ownKey(_ key: String) -> String? { caller.flatMap { $0.user == nil ? nil : $0.ownKey(key) } }

    private func jobs(_ key: String, in subsystem: String?) async throws -> [JobRecord] {
        for key in [ownKey(key), key].compactMap(\.self) where !key.utf8.contains(0) {
            let found = try await store.job(key, subsystem: subsystem).filter { has(.view) || owns($0) }
            if !found.isEmpty { return found.map(shown) }
        }
        return []
    }

    /// Whether the caller's grants `read:`, `cancel:` and `signal:` hold for this job.
    private func owns(_ job: JobRecord) -> Bool {
        guard let user = confinedUser else { return true }
        return job.subject.map { ExactText($0) } == ExactText(user) && !settings.features.isInternal(job.type)
    }

    /// The jobs with a key that the caller can see. `SUBSYSTEM/KEY` works too, as status and logs print it.
    func jobs(named key: String, in subsystem: String?) async throws -> [JobRecord] {
        if let subsystem { try Self.check(subsystem: subsystem) }
        func visible(_ records: [JobRecord]) -> [JobRecord] {
            records.filter { has(.view) || has(Grant("read", $0.type)) }
        }
        let found = visible(try await jobs(key, in: subsystem))
        guard found.isEmpty, subsystem == nil, let job = JobIdentity(key) else { return found }
        return visible(try await jobs(job.key, in: job.subsystem))
    }

    /// The filter with these ``JobFilter/fields``. It matches only jobs that the caller can read one by one.
    package func filter(_ fields: [String: String]) throws -> JobFilter {
        var filter: JobFilter
        do { filter = try JobFilter(fields: fields) } catch { throw Problem.badRequest(error.description) }
        guard let caller else { return filter }
        let hidden =
            try pages?.hiddenTypes
            ?? settings.settings(PageSettings.self).hiddenTypes + settings.features.all.flatMap(\.privateTypes)
        filter.access.readable = pages == nil ? caller.scopes(of: "read") : []
        filter.access.user = confinedUser
        filter.access.keyPrefix = confinedUser == nil ? nil : ownKey("")
        filter.access.internalTypes = settings.features.all.flatMap(\.internalTypes)
        filter.access.seesAll = has(.view)
        filter.access.hidden = hidden.map { $0 == "all" ? "*" : $0 }
        return filter
    }

    /// Requires a grant of this kind for the subsystem or for one of its types, before the type of a job is known.
    package func require(_ kind: String, within subsystem: String) throws {
        if caller?.scopes(of: kind).contains(where: { $0.hasPrefix("\(subsystem).") }) == true { return }
        try require(Grant(kind, JobType.isSubsystem(subsystem) ? subsystem : "*"))
    }

    /// Whether the caller has the grant `read` for this job. Others are viewers, who do not see its credential headers.
    private func reads(_ record: JobRecord) -> Bool { owns(record) && has(Grant("read", record.type)) }

    /// The record as the caller sees it. Only callers with `read` can change a payload, so a mask is never stored.
    package func shown(_ record: JobRecord) -> JobRecord { reads(record) ? record : record.masked }

    /// One page of a job's steps, without credential headers for viewers.
    package func steps(of record: JobRecord, named name: String? = nil, after: Int = 0, atMost count: Int = 500)
        async throws
        -> (steps: [StepRecord], next: Int?)
    {
        let page = try await store.steps(of: record.identity, named: name, after: after, atMost: count)
        return reads(record) ? page : (page.steps.map { $0.changingOutput(\.masked) }, page.next)
    }

    /// Whether the caller can see the job's payload, its results and its error messages.
    func showsContent(of record: JobRecord) -> Bool { reads(record) || !hides(record.type) }

    /// ``JobRecord/document``, without what the caller must not see.
    func document(of record: JobRecord) -> RawJSON {
        var record = record
        let isShown = showsContent(of: record)
        if !isShown { record.summary.changeValues { _ in nil } }
        let whole = RawJSON(unchecked: String(decoding: record.document, as: UTF8.self))
        if isShown { return whole }
        let hidden = [
            "payload", "output", "errors", "progress", "subject", "group", "producer", "reply_to", "correlation_id",
        ]
        let json = JSONWriter.object { json in
            for (name, value) in whole.members ?? [] where !hidden.contains(name) {
                json.member(named: name, json: value.text)
            }
        }
        return RawJSON(unchecked: json.text)
    }
}

extension JobRecord {
    /// An empty list would say that the job had no steps, or has logged nothing.
    func requireDetails() throws {
        guard areDetailsRemoved else { return }
        throw Problem(
            .gone, code: "details_removed",
            "retention has removed the steps and the log of \(identity); for its outcome: gaia job show \(identity)")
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
        if !context.has(.view) { try context.require(Grant("read", record.type)) }
        return context.document(of: record)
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
        Answer(jobs: try await context.jobs(named: key, in: subsystem).map(context.document))
    }
}

package struct CancelJob: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let subsystem, key: String
        /// A ``CancelAnswer``, but never `finished`.
        package let outcome: String
    }

    package static let endpoint = Endpoint(
        .delete, "/v1/jobs/{subsystem}/{key}", needs: .scoped("cancel"), .jobs,
        "Cancel a job. A waiting job will not run. The handler of a running job is cancelled. A job that is not known yet is cancelled when it arrives. The record stays, with the state `cancelled`.",
        id: "cancel", members: ["reason": .text("The reason. It is part of the job's result.", length: 0...500)],
        returns: .of(Answer.self, ["outcome": .choice(["cancelled", "noted", "requested"])]).named("Cancellation"),
        statuses: [
            200: "`cancelled`: the job will not run. `noted`: the job is not known yet.",
            202: "`requested`: the job runs, and its handler is being cancelled.",
        ], errors: [404, 409])
    /// The ledger stores at most this many characters.
    private static let reasonMax = 500
    let subsystem, key: String
    let reason: String?

    package init(_ job: JobIdentity, reason: String) {
        (subsystem, key, self.reason) = (job.subsystem, job.key, reason)
    }

    package var change: Change? { Change("cancel", on: "\(subsystem)/\(key)") }

    package func check(in context: OperationContext) async throws {
        try context.require("cancel", within: subsystem)
        if let reason, reason.unicodeScalars.count > Self.reasonMax || reason.utf8.contains(0) {
            throw Problem.badRequest("a reason can have at most \(Self.reasonMax) characters, and no NUL")
        }
        let record = try await context.job(subsystem, key, toChange: true).record
        if let record { return try context.require(Grant("cancel", record.type)) }
        // The ledger keeps the request for a week, and applies it to a job of any type. Users are too many for that.
        guard context.confinedUser == nil else {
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
        let job = try await context.job(subsystem, key, toChange: true).identity
        let answer = try await context.store.cancel(job, reason: reason ?? "cancelled over HTTP")
        guard answer != .finished else {
            throw Problem.wrongState("\(job) has already finished; to see its result: gaia job show \(job)")
        }
        if answer == .noted, let caller = context.caller { context.unfinished?.add(job, for: caller) }
        return Answer(subsystem: job.subsystem, key: job.key, outcome: answer.rawValue)
    }

    package func outcome(of answer: Answer) -> String? {
        answer.outcome == CancelAnswer.requested.rawValue
            ? "The worker was told to cancel the job." : "The job was cancelled."
    }

    package func response(_ answer: Answer) throws -> Response {
        .json(answer.outcome == CancelAnswer.requested.rawValue ? .accepted : .ok, try Self.json(answer))
    }
}

/// Runs a discarded job again. The answer is its record.
package struct ReplayJob: FleetOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/replay", needs: .grant(.operate), .jobs,
        "Run a discarded job again. It keeps its key, its errors and its steps, and starts at attempt 1. With a changed payload and without `from`, all steps run again. To change the payload, you also need `enqueue:TYPE` and `read:TYPE`.",
        id: "replay",
        members: [
            "payload": .object("A new payload."),
            "patch": .object("Instead of `payload`: members that replace those of the payload."),
            "from": "This step and all later ones run again. If the job does not have it, the answer is 409.",
            "token": .integer(
                "The `token` of the record. If the job has run since, the answer is 409.", in: 0...(1 << 53) - 1),
        ], returns: .jobRecord, errors: [404, 409])
    let subsystem, key: String
    let payload, patch: RawJSON?
    let from: String?
    let token: Int64?

    /// - Parameters:
    ///   - patch: its members replace those of the payload.
    ///   - from: this step and all later ones run again.
    ///   - token: the job's fencing token. If the job has run since, nothing happens.
    package init(
        _ job: JobIdentity, payload: RawJSON? = nil, patch: RawJSON? = nil, from: String? = nil, token: Int64? = nil
    ) {
        self.from = from
        (subsystem, key, self.payload, self.patch, self.token) = (job.subsystem, job.key, payload, patch, token)
    }

    package var change: Change? { Change("replay", on: "\(subsystem)/\(key)") }

    package func run(in context: OperationContext) async throws -> RawJSON {
        guard let record = try await context.job(subsystem, key).record else {
            throw Problem(
                .notFound,
                "the ledger has no job \(subsystem)/\(key); to see the discarded jobs: gaia job list --state discarded")
        }
        try context.settings.features.require(subsystems: [subsystem])
        let changed = try await changedPayload(of: record, context)
        let answers = try await explainingRefusal(ofStep: from) {
            try await context.store.replay([(record.identity, changed)], from: from, token: token ?? record.token)
        }
        guard answers == [.replayed] else {
            let cause =
                record.state == JobState.discarded.rawValue
                ? "has run again since" : "is \(record.state), and only a discarded job can be replayed"
            throw Problem.wrongState("\(record.identity) \(cause); see: gaia job explain \(record.identity)")
        }
        return context.document(of: try await context.job(subsystem, key).record ?? record)
    }

    private func changedPayload(of record: JobRecord, _ context: OperationContext) async throws -> String? {
        guard let given = payload ?? patch else { return nil }
        guard payload == nil || patch == nil, given.members != nil else {
            throw Problem(.unprocessableContent, "give either 'payload' or 'patch', as a JSON object")
        }
        // Another payload makes it another job.
        let type = try JobType(validating: record.type)
        try context.require(Grant("enqueue", type.name))
        try context.require(Grant("read", type.name))
        try context.settings.features.refuseInternal(type)
        let json: RawJSON
        do { json = try payload.map { try RawJSON($0.text) } ?? RawJSON(record.payload).setting(given) } catch {
            throw Problem(.unprocessableContent, "the payload cannot be changed: \(error)")
        }
        let bytesMax = context.settings.shared.payloadBytesMax
        guard json.text.utf8.count <= bytesMax else {
            throw Problem(.unprocessableContent, "a payload can have at most \(bytesMax) bytes (limits.payload_bytes)")
        }
        let job = Job(type: type, key: key, payload: Array(json.text.utf8), subject: record.subject)
        if let caller = context.caller {
            for feature in context.settings.features.on { try feature.admit(job, from: caller) }
        }
        try await context.checkPayload(of: JobDocument(job: job, payload: json.text, delay: nil))
        return json.text
    }

    package func outcome(of _: RawJSON) -> String? {
        payload ?? patch == nil ? "The job was replayed." : "The job was replayed with a new payload."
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

        fileprivate init(_ jobs: DiscardedGroup, isHidden: Bool) {
            self.init(
                group: "d-\(jobs.name)", type: jobs.type, cause: "\(jobs.kind) \(jobs.code)",
                message: isHidden ? nil : jobs.message, count: jobs.count)
            host = isHidden || jobs.host.isEmpty ? nil : jobs.host
            (first, last, trend) = (jobs.first, jobs.last, jobs.trend)
            subgroups = jobs.subgroups.map { Group($0, isHidden: isHidden) }
        }
    }

    package static let endpoint = Endpoint(
        .get, "/v1/failures", needs: .grant(.view), .jobs,
        "List the discarded jobs by cause. A cause is a type, an error code and a host. Its subgroups have similar messages. `host` and `message` are missing for private types that you cannot read.",
        members: [
            "of": .string(
                "A type, for only its causes; or a cause, for its subgroups.", length: 0...120,
                pattern: #"^(d-[0-9a-f]{12}|(?!ordered\.)[a-z][a-z0-9-]{0,39}(\.[a-z][a-z0-9-]*)*\.v[0-9]+)$"#),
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
        // Messages can be about the jobs of other users.
        if context.confinedUser != nil { try context.require(.operate) }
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
            groups: groups.prefix(limit).map { Group($0, isHidden: context.hides($0.type)) },
            next: groups.count > limit ? offset + limit : nil)
    }
}
