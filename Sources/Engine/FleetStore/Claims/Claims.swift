import FleetModel
import PostgresClient

/// A worker and one of its epochs: the owner of the jobs that it claims in that epoch.
package struct WorkerEpoch: Sendable, Hashable, CustomStringConvertible {
    package let worker: Int64
    package let epoch: Int

    package init(worker: Int64, epoch: Int) {
        self.worker = worker
        self.epoch = epoch
    }

    package var description: String { "worker \(worker) epoch \(epoch)" }
}

/// A delivered job to claim.
package struct ClaimRequest: Sendable {
    package let job: Job
    /// The payload as the text of `RawJSON`.
    package internal(set) var payload: String
    /// Stored with the job on its first claim.
    package let attemptsMax: Int
    /// Whether the job can run again if its worker is lost while it runs.
    package let isRepeatable: Bool
    /// The time in its message, in milliseconds since 1970.
    package let publishedAt: Int64?
    /// The delay in its message. Only the backlog applies it, and the job's expiry.
    package let delay: Duration?
    /// Whether the job has come from the ledger. It only saves a statement: the answer is the same if it is wrong.
    var isStored: Bool

    /// Whether `SQL.claimNew` can store all its options, and is likely to claim it.
    fileprivate var takesShortWay: Bool {
        if isStored { return false }
        var others = job.options
        (others.replyTo, others.correlationID, others.subject, others.headers) = (nil, nil, nil, [:])
        (others.attemptsMax, others.backoff, others.run) = (nil, nil, nil)
        if others.priority == 0 { others.priority = nil }
        return others == JobOptions()
    }

    /// The job's options for the ledger, which gets ``attemptsMax`` separately.
    package var storedOptions: String? {
        var job = job
        job.attemptsMax = nil
        return job.storedOptions
    }

    package init(
        job: Job, payload: String, attemptsMax: Int, isRepeatable: Bool = true, publishedAt: Int64? = nil,
        delay: Duration? = nil, isStored: Bool = false
    ) {
        (self.publishedAt, self.delay, self.isStored) = (publishedAt, delay, isStored)
        self.job = job
        self.payload = payload
        self.attemptsMax = attemptsMax
        self.isRepeatable = isRepeatable
    }
}

/// The result of a claim.
package enum ClaimAnswer: Sendable {
    /// This attempt owns the job.
    case claimed(Ownership)
    /// The job has ended. This is its stored result.
    case finished(JobResult)
    /// The job ended with this claim and does not run: it was cancelled, or it lost its worker and must not be repeated, or too
    /// many workers died while they ran it.
    case ended(JobResult)
    /// Another attempt owns the job, or it waits for its next attempt. The reply queue was added to the job's waiters, and the
    /// job is scheduled, so this delivery can be acknowledged.
    case parked
    /// The key belongs to another job.
    case conflict(type: String, difference: String? = nil)
    /// The job is new and has an option that its subsystem's mode cannot give. It was not stored.
    case needsFairMode
    /// The job is new and would expire during its delay. It was not stored.
    case expiresInDelay
    /// The job is new, and the remote workers of its subsystem have registered only other types. It was not stored.
    case unknownType
    /// The job became free between two statements. Claim it again.
    case again
    /// The claiming epoch has ended.
    case fenced
    /// The job's row cannot be read, for this reason. Other jobs are not affected.
    case unreadable(String)
}

/// The proof that an attempt owns a job.
package struct Ownership: Sendable, Equatable {
    package let token: Int64
    package let attempt: Int
    package let attemptsMax: Int
    /// The time until the job's deadline, if it has one. Can be negative.
    package let remaining: Duration?
    /// The time since the job's first claim, or since a delayed job was due.
    package let age: Duration
    /// How many workers died while they ran the job.
    package let crashes: Int
    /// Whether earlier attempts have written steps.
    package let hasSteps: Bool
    /// The run of the stored job. The message may be a repeat that names another.
    package let run: String?
    /// How long the job has waited for this attempt, if it is the first and that is known.
    package let wait: Duration?
    /// `gaia.job_revision.revisions`: what changes the idempotency keys of the job and its steps.
    package let revisions: RawJSON?
    /// Those of the stored job. A repeat's message can have another request id, for example.
    package let headers: [String: String]
    /// Why the job was cancelled, if it runs only to undo its steps.
    package let undoReason: String?
    /// Where the job's row is, if the job is plain. With it, a success takes the short way.
    package var place: PostgresRowAddress?

    /// A job that has lost this many workers runs alone.
    package static let crashesBeforeAlone = 2

    /// Whether the job must run alone, so that another loss is certainly its own fault.
    package var isSuspect: Bool { crashes >= Self.crashesBeforeAlone }

    package init(
        token: Int64, attempt: Int, attemptsMax: Int, remaining: Duration?, age: Duration = .zero, crashes: Int = 0,
        hasSteps: Bool = false, run: String? = nil, wait: Duration? = nil, revisions: RawJSON? = nil,
        undoReason: String? = nil, headers: [String: String] = [:], place: PostgresRowAddress? = nil
    ) {
        self.token = token
        self.attempt = attempt
        self.attemptsMax = attemptsMax
        self.remaining = remaining
        self.age = age
        self.crashes = crashes
        self.hasSteps = hasSteps
        self.run = run
        self.wait = wait
        self.revisions = revisions
        self.undoReason = undoReason
        self.headers = headers
        self.place = place
    }
}

extension FleetStore {
    /// A parked job is published again after this time, in case nobody notices that its worker has died. Usually the dispatcher
    /// notices it earlier, and the job is due at once.
    package static let recheckAfter: Duration = .seconds(30)

    /// Like ``claim(_:by:)``, but compares only the text of payloads: the same content in another notation is a conflict.
    func claimByPayloadText(_ requests: [ClaimRequest], by owner: WorkerEpoch) async throws -> [ClaimAnswer] {
        if requests.isEmpty { return [] }
        var answers =
            requests.allSatisfy(\.takesShortWay) ? try await claimNew(requests, by: owner) : requests.map { _ in nil }
        func answerRest(_ ask: ([ClaimRequest]) async throws -> [ClaimAnswer?]) async throws {
            let open = answers.indices.filter { answers[$0] == nil }
            if open.isEmpty { return }
            for (position, answer) in zip(open, try await ask(open.map { requests[$0] })) { answers[position] = answer }
        }
        try await answerRest { try await claim($0, by: owner, replacing: []) }
        // An earlier claim may have succeeded without an answer.
        try await answerRest { open in
            let unanswered = try await claims(of: open.map(\.job.identity), by: owner)
            return unanswered.isEmpty ? [] : try await claim(open, by: owner, replacing: unanswered)
        }
        try await answerRest { try await classifyByPayloadText($0, by: owner) }
        return answers.map { $0 ?? .again }
    }

    /// Runs `SQL.claimNew` once. A job that was not claimed gets nil.
    private func claimNew(_ requests: [ClaimRequest], by owner: WorkerEpoch) async throws -> [ClaimAnswer?] {
        var answers = [ClaimAnswer?](repeating: nil, count: requests.count)
        let positions = Self.positions(of: requests)
        for batch in try await lockingJobs(Self.claimingNew(requests, by: owner)) {
            for (key, (place, wait)) in zip(batch.keys, zip(batch.places, batch.waitsUs)) {
                guard let position = positions[JobIdentity(subsystem: batch.subsystem, key: key)] else { continue }
                let (job, attemptsMax) = (requests[position].job, requests[position].attemptsMax)
                answers[position] = .claimed(
                    Ownership(
                        token: batch.token, attempt: 1, attemptsMax: attemptsMax, remaining: nil, run: job.run,
                        wait: wait.map { .microseconds($0) }, headers: job.headers, place: job.run == nil ? place : nil)
                )
            }
        }
        return answers
    }

    static func claimingNew(_ requests: [ClaimRequest], by owner: WorkerEpoch) -> PostgresQuery<[SQL.ClaimNewRow]> {
        // PostgreSQL fills up a short array with nulls, and need not read them.
        func column<Value>(_ value: (ClaimRequest) -> Value?) -> [Value?] {
            requests.contains { value($0) != nil } ? requests.map(value) : []
        }
        let (subsystems, types) = (requests.map { $0.job.type.subsystem }, requests.map { $0.job.type.name })
        return SQL.claimNew(
            worker: owner.worker, epoch: owner.epoch, scopes: Array(Set(types).union(subsystems)) + ["*"],
            subsystems: subsystems, keys: requests.map { $0.job.key }, subjects: column { $0.job.subject },
            options: column { $0.job.run == nil ? nil : $0.storedOptions },
            types: types, payloads: requests.map { $0.payload }, replyTos: column { $0.job.replyTo },
            correlationIDs: column { $0.job.correlationID }, traceparents: column { $0.job.traceparent },
            headers: column { JobHeaders.text($0.job.headers) }, producers: column { $0.job.producer },
            attemptsMax: requests.map { $0.attemptsMax }, repeatable: requests.map { $0.isRepeatable },
            backoffs: column { $0.job.backoff?.description },
            publishedAts: column { $0.publishedAt.map(PostgresTimestamp.init(milliseconds:)) })
    }

    /// Runs `SQL.claim` once. A job that was not claimed gets nil.
    ///
    /// - Parameter unanswered: claims of this epoch that have started no attempt.
    package func claim(_ requests: [ClaimRequest], by owner: WorkerEpoch, replacing unanswered: [ClaimID]) async throws
        -> [ClaimAnswer?]
    {
        let lostTokens = Dictionary(unanswered.map { ($0.identity, $0.token) }, uniquingKeysWith: max)
        let query = SQL.claim(
            subsystems: requests.map { $0.job.type.subsystem }, keys: requests.map { $0.job.key },
            types: requests.map { $0.job.type.name }, payloads: requests.map { $0.payload },
            options: requests.map { $0.storedOptions }, producers: requests.map { $0.job.producer },
            attemptsMax: requests.map { $0.attemptsMax }, repeatable: requests.map { $0.isRepeatable },
            publishedAts: requests.map { $0.publishedAt.map(PostgresTimestamp.init(milliseconds:)) },
            lostTokens: requests.map { lostTokens[$0.job.identity] }, worker: owner.worker, epoch: owner.epoch)
        return Self.answers(to: requests, in: try await lockingJobs(query)) { try Self.claimed($0, $1.job) }
    }

    /// Matches rows to their requests. A row that cannot be read affects only its own job.
    ///
    /// - Returns: an answer for each request, or nil if it has no row.
    private static func answers<Row: JobRow>(
        to requests: [ClaimRequest], in rows: [Row], read: (Row, ClaimRequest) throws -> ClaimAnswer
    ) -> [ClaimAnswer?] {
        var answers = [ClaimAnswer?](repeating: nil, count: requests.count)
        let positions = positions(of: requests)
        for row in rows {
            guard let position = positions[row.identity] else { continue }
            do {
                answers[position] = try read(row, requests[position])
            } catch {
                answers[position] = .unreadable("\(error)")
            }
        }
        return answers
    }

    private static func claimed(_ row: SQL.ClaimRow, _ job: Job) throws -> ClaimAnswer {
        if row.state != JobState.running.rawValue {
            return .ended(
                try JobResult(
                    ended: job.identity, type: job.type.name, state: row.state, attempt: row.attempt,
                    finishedAt: row.finishedAt, output: nil, error: row.error))
        }
        return .claimed(
            Ownership(
                token: row.token, attempt: row.attempt, attemptsMax: row.attemptsMax, remaining: row.deadline,
                age: row.age, crashes: row.crashes, hasSteps: row.hasSteps, run: row.run,
                wait: row.waitUs.map { .microseconds($0) }, revisions: try row.revisions.map { try RawJSON($0) },
                undoReason: row.undoReason, headers: JobHeaders.stored(row.headers), place: row.place))
    }

    /// Like ``classify(_:by:)``, but compares only the text of payloads.
    package func classifyByPayloadText(_ requests: [ClaimRequest], by owner: WorkerEpoch) async throws -> [ClaimAnswer]
    {
        if requests.isEmpty { return [] }
        let query = SQL.classify(
            subsystems: requests.map { $0.job.type.subsystem }, keys: requests.map { $0.job.key },
            types: requests.map { $0.job.type.name }, payloads: requests.map { $0.payload },
            replyTos: requests.map { $0.job.replyTo }, correlationIDs: requests.map { $0.job.correlationID },
            subjects: requests.map { $0.job.subject }, headers: requests.map { JobHeaders.text($0.job.headers) },
            worker: owner.worker, epoch: owner.epoch, recheck: Self.recheckAfter)
        return Self.answers(to: requests, in: try await lockingJobs(query)) { row, _ in
            switch row.verdict {
            case "conflict": .conflict(type: row.type ?? "")
            case "finished": .finished(try row.result())
            case "running", "waiting": .parked
            case "fenced": .fenced
            default: .again
            }
        }.map { $0 ?? .again }
    }

    /// Frees the keys of jobs that were discarded before any worker claimed them, by deleting these jobs. Leaves the others.
    ///
    /// - Returns: how many were deleted.
    @discardableResult
    func freeKeys(of identities: [JobIdentity]) async throws -> Int {
        if identities.isEmpty { return 0 }
        return try await lockingJobs(SQL.freeKeys(subsystems: identities.subsystems, keys: identities.keys))
    }

    private static func positions(of requests: [ClaimRequest]) -> [JobIdentity: Int] {
        var positions: [JobIdentity: Int] = [:]
        positions.reserveCapacity(requests.count)
        for (index, request) in requests.enumerated() {
            let previous = positions.updateValue(index, forKey: request.job.identity)
            precondition(previous == nil, "the batch contains a job twice: \(request.job.identity)")
        }
        return positions
    }
}

extension PostgresTimestamp {
    /// - Parameter milliseconds: since 1970.
    package init(milliseconds: Int64) { self.init(microsecondsSinceUnixEpoch: milliseconds * 1_000) }
}
