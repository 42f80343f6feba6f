import FleetModel
import PostgresClient

/// A scheduled job that is due.
package struct DueDelivery: Sendable {
    package fileprivate(set) var job: Job
    package var dueAt: PostgresTimestamp
    package let reason: String
    /// It goes straight into the backlog. Then ``job`` has its payload only if that must be normalised.
    package let isForBacklog: Bool
    /// The job came by SQL, and its payload was not checked and normalised yet.
    package fileprivate(set) var needsNormalising: Bool
    /// Why it cannot run as given, if it cannot.
    let flaw: JobFlaw?

    package var hasFlaw: Bool { flaw != nil }
}

extension [DueDelivery] {
    fileprivate var subsystems: [String] { map { $0.job.type.subsystem } }
    fileprivate var keys: [String] { map { $0.job.key } }
}

/// Why a job cannot run as given.
struct JobFlaw: Sendable {
    /// One of the codes in the documentation, such as `malformed`.
    let code: String
    let text: String
}

/// A scheduled row that cannot become a message.
package struct UnreadableDelivery: Sendable {
    package let identity: JobIdentity
    let dueAt: PostgresTimestamp
    package let reason: String
}

/// What became of a job that was to be added to the ledger.
package enum ScheduleAnswer: Sendable, Equatable {
    case scheduled
    /// The same job exists already.
    case duplicate(JobState)
    /// The key belongs to another job. The text names what differs, if the sender may know that.
    case conflict(String?)
    /// The job would wait for itself, so it was not added.
    case cycle
    /// The job has a priority or a group, but its subsystem is in the mode `fifo`. See `Job.modeRefusal`.
    case needsFairMode
    /// The job is new and would expire during its delay, so it was not added.
    case expiresInDelay
    /// It was not added, because it waits for a job of the same batch that was not added. If that one is no conflict, ask again.
    case upstreamNotAdded
}

extension FleetStore {
    /// Scheduled jobs that are due, oldest first. Rows that cannot become a message are returned separately, so that they do not
    /// hold up others.
    ///
    /// - Parameter payloadBytesMax: the largest payload of a job from SQL. A job with a larger one gets a ``JobFlaw``.
    /// - Parameter isBacklogOnly: leaves out the jobs that need the broker.
    package func readDueJobs(
        atMost limit: Int, payloadBytesMax: Int, isBacklogOnly: Bool = false
    ) async throws -> (deliveries: [DueDelivery], unreadable: [UnreadableDelivery]) {
        var deliveries: [DueDelivery] = []
        var unreadable: [UnreadableDelivery] = []
        let query = SQL.due(isBacklogOnly: isBacklogOnly, limit: limit, payloadBytesMax: Int64(payloadBytesMax))
        // The statement writes nothing but its locks, so its commit need not wait for the disk.
        for row in try await pool.execute(query.committedLazily) {
            do {
                deliveries.append(try Self.delivery(row, payloadBytesMax))
            } catch {
                unreadable.append(UnreadableDelivery(identity: row.identity, dueAt: row.dueAt, reason: "\(error)"))
            }
        }
        return (deliveries, unreadable)
    }

    private static func delivery(_ row: SQL.DueRow, _ payloadBytesMax: Int) throws -> DueDelivery {
        let identity = row.identity
        guard let name = row.type, let payload = row.payload, let needsNormalising = row.needsNormalising,
            let bytes = row.bytes
        else {
            throw InvalidRow(description: "there is no such job")
        }
        let type = try JobType(validating: name)
        guard type.subsystem == identity.subsystem else {
            throw InvalidRow(description: "its type \(type) does not belong to the subsystem \(identity.subsystem)")
        }
        if let flaw = Job.flaw(inKey: identity.key) { throw InvalidRow(description: flaw) }
        var job = Job(type: type, key: identity.key, payload: Array(payload.utf8), producer: row.producer)
        // A flaw in one job must not hold up the others: `normalise` discards that job.
        var flaw = job.setOptions(stored: row.options).map { JobFlaw(code: "malformed", text: $0.description) }
        if needsNormalising, bytes > payloadBytesMax {
            flaw = JobFlaw(
                code: "too-large",
                text:
                    "the payload has \(bytes) bytes, the limit is \(payloadBytesMax) (limits.payload_bytes); only its beginning "
                    + "was kept; store large data elsewhere and let the job fetch it")
            job.payload = JSONWriter.object { json in json.member("beginning", payload) }.bytes
            job.backoff = nil
        }
        return DueDelivery(
            job: job, dueAt: row.dueAt, reason: row.reason, isForBacklog: row.isForBacklog,
            needsNormalising: needsNormalising, flaw: flaw)
    }

    /// Normalises payloads from SQL and stores them, and discards jobs that cannot run as given.
    ///
    /// - Returns: the jobs that can be published, with their stored payloads. The others have just ended, or another dispatcher
    ///   normalised them. They are still due and are read again in the next round.
    package func normalise(_ due: [DueDelivery], term: Int64) async throws -> [DueDelivery] {
        let open = due.filter(\.needsNormalising)
        if open.isEmpty { return due }
        let normalised = open.map { delivery -> (payload: String?, flaw: JobFlaw?) in
            do throws(InvalidJSON) {
                return (try RawJSON(delivery.job.payload).text, delivery.flaw)
            } catch {
                return (nil, JobFlaw(code: "invalid-json", text: error.description))
            }
        }
        let query = SQL.normalise(
            subsystems: open.subsystems, keys: open.keys, payloads: normalised.map(\.payload),
            codes: normalised.map(\.flaw?.code), flaws: normalised.map(\.flaw?.text), term: term)
        var payloads: [JobIdentity: String] = [:]
        for row in try await pool.execute(query) { payloads[row.identity] = row.payload }
        return due.compactMap { delivery in
            guard delivery.needsNormalising else { return delivery }
            guard let payload = payloads[delivery.job.identity] else { return nil }
            var delivery = delivery
            delivery.job.payload = Array(payload.utf8)
            delivery.needsNormalising = false
            return delivery
        }
    }

    /// Deletes scheduled rows that cannot become a message, and discards their jobs if they exist.
    package func discardUnreadable(_ deliveries: [UnreadableDelivery], term: Int64) async throws {
        if deliveries.isEmpty { return }
        let jobs = deliveries.map(\.identity)
        let discard = SQL.normalise(
            subsystems: jobs.subsystems, keys: jobs.keys, payloads: jobs.map { _ in nil },
            codes: jobs.map { _ in "malformed" }, flaws: deliveries.map(\.reason), term: term)
        let delete = SQL.staged(
            subsystems: jobs.subsystems, keys: jobs.keys, dueAts: deliveries.map(\.dueAt), term: term)
        try await pool.execute(discard.before(delete))
        try await settleEnded(jobs, term: term)
    }

    /// The time until the next scheduled job is due. Nil if there is none.
    ///
    /// - Parameter afterSkipping: the last read found no job. So those that are due are locked, and can wait a moment.
    package func nextDue(afterSkipping: Bool = false) async throws -> Duration? {
        try await pool.execute(SQL.nextDue(hasSkipped: afterSkipping)).map { max($0, .zero) }
    }

    /// Deletes the scheduled rows of messages that the broker has confirmed.
    ///
    /// - Returns: how many rows were deleted: none if the term has ended.
    @discardableResult
    package func staged(_ deliveries: [DueDelivery], term: Int64) async throws -> Int {
        if deliveries.isEmpty { return 0 }
        let query = SQL.staged(
            subsystems: deliveries.subsystems, keys: deliveries.keys, dueAts: deliveries.map(\.dueAt), term: term)
        return Int(try await pool.execute(query))
    }

    /// Puts due jobs of one subsystem into the backlog, in this order, and deletes their scheduled rows.
    ///
    /// - Returns: how many of them could start: none if the term has ended.
    @discardableResult
    package func stageInBacklog(_ deliveries: [DueDelivery], term: Int64) async throws -> Int {
        guard let subsystem = deliveries.first?.job.type.subsystem else { return 0 }
        let query = SQL.stageInBacklog(
            subsystem: subsystem, keys: deliveries.keys, dueAts: deliveries.map(\.dueAt), recheck: Self.recheckAfter,
            term: term)
        return try await pool.execute(query) ?? 0
    }

    /// Makes the due jobs of a subsystem due later, so that its full queue does not hold up other subsystems.
    ///
    /// - Parameter key: the key of one job; nil for all jobs of the subsystem.
    package func postpone(_ subsystem: String, key: String? = nil, by pause: Duration, term: Int64) async throws {
        let batch = 10_000
        let query = SQL.postpone(subsystem: subsystem, key: key, limit: batch, seconds: pause / .seconds(1), term: term)
        while try await pool.execute(query) == batch {}
    }

    /// Adds jobs. Those that are due now join their groups in this order. A batch can contain a key twice: the second job is a
    /// duplicate or a conflict.
    ///
    /// - Parameter isPublishing: whether the caller publishes the new jobs that are `JobDocument.isForQueue`. The leader publishes all others.
    package func schedule(_ requests: [JobDocument], isPublishing: Bool = false) async throws -> [ScheduleAnswer] {
        if requests.isEmpty { return [] }
        var first: [JobIdentity: Int] = [:]
        for (index, request) in requests.enumerated() where first[request.job.identity] == nil {
            first[request.job.identity] = index
        }
        let unique = first.values.sorted().map { requests[$0] }
        var undone: [JobIdentity: ScheduleAnswer] = [:]
        // A job that is written in the second round would lose its place in its group.
        let grouped = unique.filter { $0.job.group != nil }.map(\.job.identity)
        if grouped.count > 1 { _ = try await freeKeys(of: grouped) }
        var made = try await write(unique, isPublishing, &undone)
        let known = unique.map(\.job.identity).filter { !made.contains($0) && undone[$0] == nil }
        if try await freeKeys(of: known) > 0 {
            undone = [:]
            made.formUnion(try await write(unique.filter { !made.contains($0.job.identity) }, isPublishing, &undone))
        }
        let isMade = requests.enumerated().map { index, request in
            made.contains(request.job.identity) && first[request.job.identity] == index
        }
        let taken = requests.indices.filter { !isMade[$0] && undone[requests[$0].job.identity] == nil }
        var answers = requests.map { undone[$0.job.identity] ?? .scheduled }
        for (index, answer) in zip(taken, try await compareWithLedger(taken.map { requests[$0] })) {
            let request = requests[index]
            answers[index] =
                answer
                ?? (request.expiresInDelay
                    ? .expiresInDelay : request.job.needsBacklog ? .needsFairMode : .conflict(nil))
        }
        // A job that does not wait for what the request names is another job: it could run too early.
        let repeats = taken.filter { if case .duplicate = answers[$0] { !requests[$0].after.isEmpty } else { false } }
        if !repeats.isEmpty {
            let asked = repeats.map { requests[$0] }
            let query = SQL.hasDependencies(
                subsystems: asked.map(\.job.type.subsystem), keys: asked.map(\.job.key),
                afters: asked.map(\.after.document))
            for (index, waits) in zip(repeats, try await pool.execute(query)) where !waits {
                answers[index] = .conflict("list in 'after', which does not wait for these jobs")
            }
        }
        return answers
    }

    /// - Parameter undone: gets the jobs that were deleted again in the same transaction, and why.
    /// - Returns: the jobs that were added.
    private func write(
        _ requests: [JobDocument], _ isPublishing: Bool, _ undone: inout [JobIdentity: ScheduleAnswer]
    ) async throws -> Set<JobIdentity> {
        let waiting = requests.filter { !$0.after.isEmpty }
        let named = Set(waiting.flatMap(\.after).compactMap { JobIdentity($0.job) })
        let upstream = requests.map(\.job.identity).filter(named.contains)
        let grouped = requests.filter { $0.job.group != nil }.map(\.job.identity)
        let wait: PostgresQuery<[JobIdentity]> =
            waiting.isEmpty
            ? .skipped([])
            : SQL.makeWait(
                subsystems: waiting.map(\.job.type.subsystem), keys: waiting.map(\.job.key),
                afters: waiting.map(\.after.document))
        let withdraw: PostgresQuery<[JobIdentity]> =
            upstream.isEmpty
            ? .skipped([]) : SQL.withdrawDependents(subsystems: upstream.subsystems, keys: upstream.keys)
        let reserve: PostgresQuery<Int> =
            grouped.isEmpty ? .skipped(0) : SQL.reservePlaces(subsystems: grouped.subsystems, keys: grouped.keys)
        let (added, cyclic, withdrawn) = try await lockingJobs(
            Self.scheduling(requests, isPublishing).and(wait, withdraw).before(reserve))
        for job in cyclic { undone[job] = .cycle }
        for job in withdrawn { undone[job] = .upstreamNotAdded }
        return Set(added).subtracting(undone.keys)
    }

    /// Leaves it to the leader to publish jobs that the caller of ``schedule(_:isPublishing:)`` could not publish.
    package func publishLater(_ jobs: [JobIdentity]) async throws {
        if jobs.isEmpty { return }
        try await pool.execute(SQL.publishLater(subsystems: jobs.subsystems, keys: jobs.keys))
    }

    /// Compares these jobs with the stored ones, without writing anything: duplicate, conflict, or nil if the key is free. A key
    /// is also free if its job was discarded before it ran.
    package func compareWithLedger(_ documents: [JobDocument]) async throws -> [ScheduleAnswer?] {
        try await existingJobs(documents.map { ($0.job, $0.payload, $0.job.producer) }).map {
            stored -> ScheduleAnswer? in
            guard let stored else { return nil }
            if stored.isSame { return .duplicate(stored.state) }
            return stored.isFree ? nil : ScheduleAnswer.conflict(stored.difference)
        }
    }

    private static func scheduling(_ requests: [JobDocument], _ isPublishing: Bool) -> PostgresQuery<[JobIdentity]> {
        SQL.schedule(
            subsystems: requests.map { $0.job.type.subsystem }, keys: requests.map { $0.job.key },
            types: requests.map { $0.job.type.name }, payloads: requests.map { $0.payload },
            options: requests.map { $0.job.storedOptions }, producers: requests.map { $0.job.producer },
            delays: requests.map { $0.delay ?? .zero }, expiresInDelay: requests.map(\.expiresInDelay),
            isPublished: requests.map { isPublishing && $0.isForQueue })
    }

    /// Removes these jobs from the backlog if they have ended and no worker has taken them, so that their groups go on.
    package func settleEnded(_ jobs: [JobIdentity], term: Int64) async throws {
        for (subsystem, jobs) in Dictionary(grouping: jobs, by: \.subsystem) {
            try await pool.execute(SQL.settleEnded(subsystem: subsystem, keys: jobs.keys, term: term))
        }
    }
}
