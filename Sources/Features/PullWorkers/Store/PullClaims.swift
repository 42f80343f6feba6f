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
    /// - Parameter affinityWait: for built-in subsystems. With nil, they hand out no jobs.
    /// - Throws: ``PullRefusal`` or `PostgresError`.
    package func claim(_ request: PullRequest, affinityWait: Duration? = nil) async throws -> PullAnswer {
        do {
            if let answer = try await claim([request], affinityWait, .alone)[0] { return answer }
        } catch  where DatabaseFault.refusal(error) != nil {
            if let answer = try await claim([request], affinityWait, .singly)[0] { return answer }
        }
        // The claim was refused. Find out why.
        let slots = try await refusable([request.caller.check()])[0].single().get(1, as: Int32.self)
        guard request.jobsMax <= Int(slots) else {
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
    package func claim(together requests: [PullRequest], affinityWait: Duration? = nil) async throws -> [PullAnswer?] {
        var workers: Set<Int64> = []
        let isFirst = requests.map { workers.insert($0.caller.owner.worker).inserted }
        let distinct = zip(requests, isFirst).filter(\.1).map(\.0)
        var answers = try await claim(distinct, affinityWait, .shared)[...]
        return isFirst.map { $0 ? answers.removeFirst() : nil }
    }

    private enum ClaimWay {
        case alone
        /// For several requests, so it waits only a moment for a lock.
        case shared
        /// See `gaia.claim_singly`.
        case singly
    }

    private func claim(_ requests: [PullRequest], _ affinityWait: Duration?, _ way: ClaimWay) async throws
        -> [PullAnswer?]
    {
        let wait: PostgresValue = affinityWait.map { .int64($0.milliseconds) } ?? .null
        let values: [PostgresValue] = [
            .textArray(requests.map(\.id)), .int64Array(requests.map(\.poll)),
            .int32Array(requests.map { Int32(clamping: $0.jobsMax) }), wait,
        ]
        let claim = (SQL.pullClaim, requests.map(\.caller).values + values)
        let rows: PostgresRows
        var refused: (job: JobIdentity, error: String)?
        switch way {
        case .alone: rows = try await refusable([claim])[0]
        case .shared: rows = try await refusable([(SQL.pullShared, []), claim])[1]
        case .singly:
            let results = try await refusable([(SQL.pullSingly, []), claim, (SQL.pullRefused, [])])
            let parts: [String] = try results[2].single().get(0)
            if parts.count == 3 { refused = (JobIdentity(subsystem: parts[0], key: parts[1]), parts[2]) }
            rows = results[1]
        }
        var served: Set<Int64> = []
        var answers: [Int64: PullAnswer] = [:]
        for row in rows {
            let worker: Int64 = try row.get(0)
            answers[worker] = try PullAnswer(poll: row.get(1), status: row.get(2), jobs: [], refused: refused)
            if try row.get(3, as: Bool.self) { served.insert(worker) }
        }
        // In a second transaction, so that a process that stops reading a large answer does not keep the backlog locked.
        let lucky = requests.filter { served.contains($0.caller.owner.worker) }
        for (request, jobs) in zip(lucky, try await claimedJobs(lucky.map { ($0.caller, $0.id) })) {
            answers[request.caller.owner.worker]?.jobs = jobs
        }
        return requests.map { answers[$0.caller.owner.worker] }
    }

    /// The jobs of each request as JSON. Without a request, all jobs of the worker.
    func claimedJobs(_ requests: [(caller: PullCaller, id: String?)]) async throws -> [[String]] {
        if requests.isEmpty { return [] }
        let values: [PostgresValue] = [
            .int64Array(requests.map(\.caller.owner.worker)), .integerArray(requests.map(\.caller.owner.epoch)),
            .textArray(requests.map(\.id)),
            .textArray(requests.map { $0.caller.credential.readable.joined(separator: " ") }),
        ]
        return try await pool.execute(SQL.pullJobs, values).map { try $0.get(0, as: [String].self) }
    }

    /// For each of these jobs: its type, if the worker that runs `job` must not get its output or its error message.
    func unreadableTypes(
        of others: [JobIdentity], for job: JobIdentity, step: String? = nil, _ credential: PullCredential
    ) async throws
        -> [String?]
    {
        let lists = [credential.readable + [job.subsystem], others.map(\.subsystem), others.map(\.key)]
        let values: [PostgresValue] =
            lists.map { .textArray($0) } + [.text(job.subsystem), .text(job.key), step.map { .text($0) } ?? .null]
        return try await retryingOnce { try await pool.execute(SQL.unreadableTypes, values).map { try $0.get(0) } }
    }

    /// Chooses the waiting workers whose claim would probably succeed now: about one for each job.
    ///
    /// - Parameter waiting: worker ids, the one that has waited longest first.
    /// - Returns: also how long until time alone lets more jobs start.
    package func match(_ waiting: [Int64], atMost limit: Int) async throws -> (workers: [Int64], wait: Duration?) {
        var (chosen, waits): ([Int64], [Int64]) = ([], [])
        for row in try await pool.execute(SQL.pullMatch, [.int64Array(waiting), .int64(Int64(limit))]) {
            let fresh = try row.get(1, as: [Int64].self).filter { !chosen.contains($0) }
            chosen += fresh.prefix(try row.get(0, as: Int.self))
            if let wait = try row.get(2, as: Int64?.self) { waits.append(wait) }
        }
        return (chosen, waits.min().map { .milliseconds($0) })
    }

    /// The same for a built-in subsystem.
    package func match(_ waiting: [Int64], atMost limit: Int, for type: PullType, affinityWait: Duration) async throws
        -> [Int64]
    {
        let values: [PostgresValue] = [
            .int64Array(waiting), .int64(affinityWait.milliseconds), .int32(Int32(clamping: limit)),
        ]
        return try await pool.execute(type.match, values).single().get(0)
    }

    /// Frees the jobs of a request, because its response was not sent. Call it at most once for each answer.
    package func withdraw(_ claims: [ClaimID], of request: PullRequest) async throws {
        try await pool.execute(SQL.pullWithdraw, request.caller.owner.values + [.text(request.id)] + claims.values)
    }
}
