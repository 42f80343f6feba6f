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
    /// The claimed jobs, each as JSON.
    package var jobs: [String]
    /// A job that was left out, because the database refuses its claim.
    var refused: (job: JobIdentity, error: String)?

    package var claims: [ClaimID] {
        jobs.map(RawJSON.init(unchecked:)).compactMap { job in
            guard let id = job["id"]?.string.flatMap({ JobIdentity($0) }),
                let token = job["token"].flatMap({ Int64($0.text) })
            else { return nil }
            return ClaimID(id, token: token)
        }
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
    /// - Returns: an answer for each; nil if it must be sent alone.
    package func claim(together requests: [PullRequest], plugins: PullPlugins = PullPlugins()) async throws
        -> [PullAnswer?]
    {
        var workers: Set<Int64> = []
        let isFirst = requests.map { workers.insert($0.caller.owner.worker).inserted }
        let distinct = zip(requests, isFirst).filter(\.1).map(\.0)
        var answers = try await claim(distinct, plugins, .shared)[...]
        return isFirst.map { $0 ? answers.removeFirst() : nil }
    }

    private enum ClaimWay {
        case alone
        /// For several requests, so it waits only a moment for a lock.
        case shared
        /// See `gaia.claim_singly`.
        case singly
    }

    private func claim(_ requests: [PullRequest], _ plugins: PullPlugins, _ way: ClaimWay) async throws
        -> [PullAnswer?]
    {
        let callers = requests.map(\.caller)
        let claim = SQL.pullClaim(
            principals: callers.map(\.credential.hash), scopes: callers.map(\.credential.scopeLines),
            workers: callers.map(\.owner.worker), epochs: callers.map(\.owner.epoch), requests: requests.map(\.id),
            polls: requests.map(\.poll), jobsMax: requests.map(\.jobsMax), choosers: plugins.chooserSettings)
        let rows: [SQL.PullClaimRow]
        var refused: (job: JobIdentity, error: String)?
        switch way {
        case .alone: rows = try await refusable(claim)
        case .shared: rows = try await refusable(claim.after(SQL.pullShared()))
        case .singly:
            let (claimed, parts) = try await refusable(claim.after(SQL.pullSingly()).and(SQL.pullRefused()))
            if parts.count == 3 { refused = (JobIdentity(subsystem: parts[0], key: parts[1]), parts[2]) }
            rows = claimed
        }
        let served = Set(rows.filter(\.hasJobs).map(\.worker))
        var answers: [Int64: PullAnswer] = [:]
        for row in rows {
            answers[row.worker] = PullAnswer(poll: row.poll, status: row.status, jobs: [], refused: refused)
        }
        // In a second transaction, so that a process that stops reading a large answer does not keep the backlog locked.
        let lucky = requests.filter { served.contains($0.caller.owner.worker) }
        for (request, jobs) in zip(lucky, try await claimedJobs(lucky.map { ($0.caller, $0.id) }, plugins)) {
            answers[request.caller.owner.worker]?.jobs = jobs
        }
        return requests.map { answers[$0.caller.owner.worker] }
    }

    /// The jobs of each request as JSON. Without a request, all jobs of the worker.
    func claimedJobs(_ requests: [(caller: PullCaller, id: String?)], _ plugins: PullPlugins) async throws -> [[String]]
    {
        if requests.isEmpty { return [] }
        return try await pool.execute(
            SQL.pullJobs(
                blankMembers: plugins.blankClaim,
                workers: requests.map(\.caller.owner.worker), epochs: requests.map(\.caller.owner.epoch),
                requests: requests.map(\.id),
                readable: requests.map { $0.caller.credential.readable.joined(separator: " ") }))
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
    /// - Parameter waiting: worker ids, the one that has waited longest first.
    /// - Returns: also how long until time alone lets more jobs start.
    package func match(_ waiting: [Int64], atMost limit: Int) async throws -> (workers: [Int64], wait: Duration?) {
        let rows = try await pool.execute(SQL.pullMatch(waiting: waiting, limit: limit))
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
