import FleetModel
import FleetStore
import FleetWorker
import PostgresClient

extension SQL.StoreJobsRow: JobRow {}
extension SQL.TakenJobsRow: JobRow {}

extension FleetStore: WorkerBacklog {
    /// Stores delivered jobs in the backlog, in this order. A new job with a delay is scheduled instead.
    ///
    /// - Returns: an answer for each, as for a claim. A job that waits in the ledger now is `parked`. None is `claimed`.
    /// - Throws: `PostgresError`. After `.outcomeUnknown` make the same call again.
    package func store(_ requests: [ClaimRequest], by owner: WorkerEpoch) async throws -> [ClaimAnswer] {
        var answers = [ClaimAnswer](repeating: .again, count: requests.count)
        var open = Array(requests.indices)
        // A statement can name a row only once, so repeats within the batch follow in another transaction.
        while !open.isEmpty {
            var seen = Set<JobIdentity>(minimumCapacity: open.count)
            var (firsts, repeats): ([Int], [Int]) = ([], [])
            for index in open {
                if seen.insert(requests[index].job.identity).inserted {
                    firsts.append(index)
                } else {
                    repeats.append(index)
                }
            }
            for (index, answer) in zip(firsts, try await storeDistinct(firsts.map { requests[$0] }, by: owner)) {
                answers[index] = answer
            }
            open = repeats
        }
        return answers
    }

    private func storeDistinct(_ requests: [ClaimRequest], by owner: WorkerEpoch) async throws -> [ClaimAnswer] {
        try await ask(requests) { requests in
            let rows = try await lockingJobs(Self.storing(requests))
            var answers = [JobIdentity: ClaimAnswer](minimumCapacity: requests.count)
            for row in rows {
                answers[row.identity] =
                    switch row.refusal {
                    case nil: .parked
                    case "mode": .needsFairMode
                    case "type": .unknownType
                    default: .expiresInDelay
                    }
            }
            let others = requests.filter { answers[$0.job.identity] == nil }
            for (request, answer) in zip(others, try await classifyByPayloadText(others, by: owner)) {
                answers[request.job.identity] = answer
            }
            return requests.map { answers[$0.job.identity] ?? .again }
        }
    }

    private static func storing(_ requests: [ClaimRequest]) -> PostgresQuery<[SQL.StoreJobsRow]> {
        let (subsystems, keys) = (requests.map { $0.job.type.subsystem }, requests.map { $0.job.key })
        let (replyTos, correlationIDs) = (requests.map { $0.job.replyTo }, requests.map { $0.job.correlationID })
        let store = SQL.storeJobs(
            subsystems: subsystems, keys: keys, types: requests.map { $0.job.type.name },
            payloads: requests.map { $0.payload }, options: requests.map { $0.storedOptions },
            producers: requests.map { $0.job.producer }, attemptsMax: requests.map { $0.attemptsMax },
            publishedAts: requests.map { $0.publishedAt.map(PostgresTimestamp.init(milliseconds:)) },
            delays: requests.map { $0.delay })
        return store.before(
            SQL.admitStored(subsystems: subsystems, keys: keys, replyTos: replyTos, correlationIDs: correlationIDs))
    }

    /// Settles deliveries of the pick's subsystem, whose results are published, and picks the next jobs in the same transaction.
    ///
    /// - Parameter isRepeat: whether the request may have been made before.
    /// - Returns: the jobs, and how long until a pick can find more without a notification.
    package func pick(
        _ pick: Pick, settling deliveries: [BacklogDelivery] = [], isRepeat: Bool = true
    ) async throws -> (jobs: [TakenJob], wait: Duration?) {
        let query = Self.picking([pick]).after(Self.settling(deliveries, isPublished: true))
        let (count, wait) = try await pool.execute(query.committedLazily)
        guard isRepeat || count > 0 else { return ([], wait) }
        // In a second transaction, so that a client that stops reading a large answer does not keep the backlog locked.
        return (try await taken(by: pick.owner, request: pick.id), wait)
    }

    /// The statement for picks that differ only in their owners, ids and counts. It returns the number of jobs and the wait.
    package static func picking(_ picks: [Pick]) -> PostgresQuery<(count: Int, wait: Duration?)> {
        guard let first = picks.first else { return .skipped((0, nil)) }
        return SQL.pickJobs(
            subsystem: first.subsystem, types: first.types, workers: picks.map { $0.owner.worker },
            epochs: picks.map { $0.owner.epoch }, requests: picks.map { $0.id }, wanted: picks.map { $0.wanted },
            lacks: first.lacks
        ).map { ($0.picked, $0.wait) }
    }

    /// The jobs that a request has picked and that are not settled.
    package func taken(by owner: WorkerEpoch, request: String) async throws -> [TakenJob] {
        try await pool.execute(SQL.takenJobs(worker: owner.worker, epoch: owner.epoch, request: request)).map { row in
            var job = Job(
                type: try JobType(validating: row.type), key: row.key, payload: Array(row.payload.utf8),
                producer: row.producer)
            // Each entrance checks the backoff. If somebody has changed it by hand since, the type's own applies.
            job.setOptions(stored: row.options)
            return TakenJob(
                delivery: BacklogDelivery(row.identity, takenAt: row.takenAt), job: job, isNew: row.isNew, age: row.age,
                wasAbandoned: row.wasAbandoned)
        }
    }

    /// Ends deliveries. The state of each job decides whether its row is deleted, waits for a retry, or can be picked again.
    ///
    /// - Parameters:
    ///   - deliveries: of any subsystems.
    ///   - isPublished: false has the leader publish the results of jobs that have ended.
    ///   - pause: for how long nobody picks a job that could start.
    package func settle(_ deliveries: [BacklogDelivery], isPublished: Bool, pause: Duration? = nil) async throws {
        if deliveries.isEmpty { return }
        try await pool.execute(Self.settling(deliveries, isPublished: isPublished, pause: pause).committedLazily)
    }

    /// The statements of ``settle(_:isPublished:pause:)``, for a transaction that does more.
    package static func settling(
        _ deliveries: [BacklogDelivery], isPublished: Bool, pause: Duration? = nil
    ) -> PostgresQuery<Void> {
        let batches = Dictionary(grouping: deliveries, by: \.identity.subsystem).sorted { $0.key < $1.key }
        let queries = batches.map { subsystem, batch in
            SQL.settleJobs(
                subsystem: subsystem, keys: batch.map { $0.identity.key }, takenAts: batch.map { $0.takenAt },
                isPublished: isPublished, pause: pause)
        }
        return PostgresQuery<[Int]>.all(queries).map { _ in }
    }

    /// Puts back picked jobs of one subsystem, for the workers that have their roots.
    package func leave(_ jobs: [(delivery: BacklogDelivery, roots: Set<String>)]) async throws {
        guard let subsystem = jobs.first?.delivery.identity.subsystem else { return }
        let query = SQL.leaveJobs(
            subsystem: subsystem, keys: jobs.map { $0.delivery.identity.key },
            takenAts: jobs.map { $0.delivery.takenAt },
            roots: jobs.map { $0.roots.sorted().joined(separator: ",") })
        try await pool.execute(query.committedLazily)
    }

    package func backlogStates(of subsystems: [String]) async throws -> [String: BacklogState] {
        var states: [String: BacklogState] = [:]
        for row in try await pool.execute(SQL.backlogStates(subsystems: subsystems)) {
            states[row.name] = BacklogState(isUsed: row.isUsed, wait: row.wait)
        }
        return states
    }
}
