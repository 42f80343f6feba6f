import FleetModel
import FleetStore
import PostgresClient

/// A pull worker's request for jobs.
package struct PullRequest: Sendable {
    package let caller: PullCaller
    /// The client's id of the request. A repeat with the same id gets the same jobs.
    package let id: String
    package let jobsMax: Int
    /// Nil for the first try. While the request waits, further tries pass ``PullAnswer/poll``.
    package var poll: Int64?

    package init(_ caller: PullCaller, id: String, jobsMax: Int) {
        (self.caller, self.id, self.jobsMax) = (caller, id, jobsMax)
    }
}

/// The result of one try of a ``PullRequest``.
package struct PullAnswer: Sendable {
    /// The number of the request among those of its worker. Only the last one can get jobs.
    package let poll: Int64
    /// The worker's status: `ready`, `busy` or `draining`.
    package let status: String
    package var jobs: [ClaimedJob]
    /// For ``FleetStore/match(_:atMost:)``, if the request then waits.
    package let worker: WaitingWorker
    /// A job that was left out, because the database refuses its claim.
    let refused: (job: JobIdentity, error: String)?

    package var claims: [ClaimID] { jobs.map(\.claim) }
}

/// What `gaia.claim_pulled` returns for a request that it has not refused.
struct ClaimRow: Sendable {
    let worker, poll: Int64
    let status: String
    let kind: Int64
    let refusedSubsystem, refusedKey, refusal: String?

    /// See ``PullAnswer/refused``.
    var refused: (job: JobIdentity, error: String)? {
        guard let refusedSubsystem, let refusedKey, let refusal else { return nil }
        return (JobIdentity(subsystem: refusedSubsystem, key: refusedKey), refusal)
    }
}

/// A worker whose claim waits for a job.
package struct WaitingWorker: Sendable {
    package let id: Int64
    /// See `gaia.worker_kind`.
    let kind: Int64
}

/// A job that a pull worker has claimed.
package struct ClaimedJob: Sendable {
    package let claim: ClaimID
    /// As `ClaimedJob` in openapi.json. PostgreSQL needs twice as long for a job if it builds this text itself.
    package let document: String
    let type, payload: String
    /// A hash of the types that the job's worker has registered. ``ClaimScreen`` caches their schemas under it. Nil if there are none.
    let typesHash: String?

    /// - Parameter blankMembers: an object with what the job gets in place of the members of a plugin.
    init(_ row: SQL.PullJobsRow, blankMembers: String) {
        claim = ClaimID(subsystem: row.subsystem, key: row.key, token: row.token)
        (type, payload, typesHash) = (row.type, row.payload, row.typesHash)
        let id = claim.identity.description
        var text = JSONWriter.object(reserving: row.payload.utf8.count + 512) { json in
            json.member("id", id)
            json.member("token", row.token)
            json.member("type", row.type)
            json.member("key", row.key)
            json.member("payload", json: row.payload)
            json.member("idempotency_key", id + (row.keySuffix ?? ""))
            json.member("step_keys", json: row.stepKeys ?? "{}")
            json.member("step_key_suffix", row.stepKeySuffix ?? "")
            json.member("attempt", row.attempt)
            json.member("max_attempts", row.attemptsMax)
            json.member("claim_limit_ms", row.claimLimit.milliseconds)
            json.member("deadline_ms", json: row.deadline.map { "\($0.milliseconds)" } ?? "null")
            json.member("subject", orNull: row.subject)
            json.member("group", orNull: row.groupName)
            json.member("traceparent", orNull: row.traceparent)
            json.member("progress", json: row.progress ?? "null")
            json.member("run", orNull: row.run)
            json.member("headers", json: row.headers ?? "{}")
            json.member("created_at", row.createdAt.iso8601)
            json.member("steps", json: row.steps ?? "{}")
            if let reason = row.undoReason { json.member("undo_reason", reason) }
        }.bytes
        let members = (row.members ?? blankMembers).utf8
        if !members.elementsEqual("{}".utf8) {
            text[text.count - 1] = UInt8(ascii: ",")
            text += members.dropFirst()
        }
        document = String(decoding: text, as: UTF8.self)
    }
}

extension JSONWriter {
    fileprivate mutating func member(_ name: StaticString, orNull value: String?) {
        if let value { member(name, value) } else { member(name, json: "null") }
    }
}

/// The claims of pull workers. They can be made again if their answer was lost.
extension FleetStore {
    /// Claims jobs for one request, without waiting.
    ///
    /// - Parameter plugins: a built-in subsystem hands out no jobs unless they have its chooser.
    /// - Throws: ``PullRefusal`` or `PostgresError`.
    package func claim(_ request: PullRequest, plugins: PullPlugins = PullPlugins()) async throws -> PullAnswer {
        do {
            if let answer = try await claim([request], plugins, .alone)[0] { return answer }
        } catch  where DatabaseFault.refusal(error) != nil {
            if let answer = try await claim([request], plugins, .singly)[0] { return answer }
        }
        // The claim was refused. Find out why.
        let slots = try await refusable(request.caller.check()).slots
        guard request.jobsMax <= slots else {
            throw PullRefusal(
                .invalid,
                "'max' is \(request.jobsMax), but the worker has \(slots) slots; claim fewer jobs, or register with more 'slots'"
            )
        }
        throw PullRefusal(.superseded, "this worker has claimed or registered again since; send one claim at a time")
    }

    /// Claims jobs for many requests in one transaction.
    ///
    /// - Parameter deliveries: they are settled first, in the same round trip.
    /// - Returns: an answer for each; nil if it must be sent alone.
    package func claim(
        together requests: [PullRequest], settling deliveries: [PulledDelivery] = [],
        plugins: PullPlugins = PullPlugins()
    ) async throws -> [PullAnswer?] {
        var workers: Set<Int64> = []
        let isFirst = requests.map { workers.insert($0.caller.owner.worker).inserted }
        let distinct = zip(requests, isFirst).filter(\.1).map(\.0)
        var answers = try await claim(distinct, plugins, .shared(settling: deliveries))[...]
        return isFirst.map { $0 ? answers.removeFirst() : nil }
    }

    private enum ClaimWay {
        case alone
        /// For several requests, so it waits only a moment for a lock.
        case shared(settling: [PulledDelivery])
        /// See `gaia.claim_singly`.
        case singly
    }

    /// - Parameter requests: of different workers.
    /// - Returns: an answer for each request that is not refused.
    private func claim(_ requests: [PullRequest], _ plugins: PullPlugins, _ way: ClaimWay) async throws
        -> [PullAnswer?]
    {
        let callers = requests.map(\.caller)
        let isSingly = if case .singly = way { true } else { false }
        var claim: PostgresQuery<[ClaimRow]> = SQL.pullClaim(
            principals: callers.map(\.credential.hash), scopes: callers.map(\.credential.scopeLines),
            workers: callers.map(\.owner.worker), epochs: callers.map(\.owner.epoch), requests: requests.map(\.id),
            polls: requests.map(\.poll), jobsMax: requests.map(\.jobsMax), choosers: plugins.chooserSettings,
            isSingly: isSingly)
        if case .shared(let deliveries) = way {
            claim = claim.after(SQL.pullShared())
            if !deliveries.isEmpty { claim = Self.settling(deliveries, isShared: true).commit(then: claim).map(\.1) }
        }
        // We read the jobs in a second transaction, so that a process that stops reading a large answer does not keep the backlog locked.
        let reading = Self.claimedJobs(requests.map { ($0.caller, $0.id) }, plugins)
        let (claimed, jobs) = try await refusable(claim.commit(then: reading))
        let rows = Dictionary(claimed.map { ($0.worker, $0) }) { first, _ in first }
        return zip(requests, jobs).map { request, own -> PullAnswer? in
            guard let row = rows[request.caller.owner.worker] else { return nil }
            return PullAnswer(
                poll: row.poll, status: row.status, jobs: own, worker: WaitingWorker(id: row.worker, kind: row.kind),
                refused: row.refused)
        }
    }

    /// The jobs of each request. Without a request, all jobs of the worker.
    static func claimedJobs(_ requests: [(caller: PullCaller, id: String?)], _ plugins: PullPlugins)
        -> PostgresQuery<[[ClaimedJob]]>
    {
        SQL.pullJobs(
            workers: requests.map(\.caller.owner.worker), epochs: requests.map(\.caller.owner.epoch),
            requests: requests.map(\.id),
            readable: requests.map { $0.caller.credential.readable.joined(separator: " ") }
        ).map { rows in
            var jobs = [[ClaimedJob]](repeating: [], count: requests.count)
            for row in rows { jobs[Int(row.number) - 1].append(ClaimedJob(row, blankMembers: plugins.blankClaim)) }
            return jobs
        }
    }

    /// For each of these jobs: its type, if the worker that runs `job` must not get its output or its error message.
    func unreadableTypes(
        of others: [JobIdentity], for job: JobIdentity, step: String? = nil, _ credential: PullCredential
    ) async throws
        -> [String?]
    {
        let query = SQL.unreadableTypes(
            readable: credential.readable + [job.subsystem], stepSubsystem: job.subsystem, stepKey: job.key, step: step,
            subsystems: others.subsystems, keys: others.keys)
        return try await retryingOnce { try await pool.execute(query) }
    }

    /// Chooses the waiting workers whose claim would probably succeed now: about one for each job.
    ///
    /// - Parameter waiting: the one that has waited longest comes first.
    /// - Returns: also how long until time alone lets more jobs start.
    package func match(_ waiting: [WaitingWorker], atMost limit: Int) async throws -> (
        workers: [Int64], wait: Duration?
    ) {
        let rows = try await pool.execute(
            SQL.pullMatch(waiting: waiting.map(\.id), kinds: waiting.map(\.kind), limit: limit))
        var chosen: [Int64] = []
        for row in rows {
            let fresh = row.workers.filter { !chosen.contains($0) }
            chosen += fresh.prefix(Int(row.jobs))
        }
        return (chosen, rows.compactMap(\.wait).min())
    }

    /// The same for a built-in subsystem.
    package func match(_ waiting: [Int64], atMost limit: Int, for chooser: PullChooser) async throws
        -> [Int64]
    {
        try await pool.execute(chooser.match(waiting, limit))
    }

    /// Frees the jobs of a request, because its response was not sent. Call it at most once for each answer.
    package func withdraw(_ claims: [ClaimID], of request: PullRequest) async throws {
        let owner = request.caller.owner
        try await pool.execute(
            SQL.pullWithdraw(
                worker: owner.worker, epoch: owner.epoch, request: request.id, subsystems: claims.subsystems,
                keys: claims.keys, tokens: claims.tokens))
    }

    /// Takes back claims that the worker has made ahead, and has not begun. Returns the jobs that wait again.
    func unclaim(_ claims: [ClaimID], by caller: PullCaller) async throws -> Set<JobIdentity> {
        if claims.isEmpty { return [] }
        let unclaiming = SQL.pullUnclaim(
            worker: caller.owner.worker, subsystems: claims.subsystems, keys: claims.keys, tokens: claims.tokens,
            epoch: caller.owner.epoch)
        return Set(try await refusable(unclaiming.after(caller.check())))
    }
}
