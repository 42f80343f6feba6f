import FleetModel
import PostgresClient

/// A row of `gaia.backlog` that a worker has picked. It takes the place of a delivery tag.
package struct BacklogDelivery: Sendable, Hashable {
    package let identity: JobIdentity
    package let takenAt: PostgresTimestamp

    package init(_ identity: JobIdentity, takenAt: PostgresTimestamp) {
        (self.identity, self.takenAt) = (identity, takenAt)
    }
}

/// A request for the next jobs of a subsystem. If it is repeated with the same id, it gets the same jobs.
package struct Pick: Sendable, Equatable {
    package let subsystem: String
    /// Nil for all.
    package let types: [String]?
    package let owner: WorkerEpoch
    /// Not empty, and unique among the worker's requests.
    package let id: String
    package let wanted: Int
    /// The roots that the worker does not have. It gets no job that is known to need one of them.
    package var lacks: [String] = []

    package init(subsystem: String, types: [String]?, owner: WorkerEpoch, id: String, wanted: Int) {
        (self.subsystem, self.types, self.owner, self.id) = (subsystem, types, owner, id)
        self.wanted = wanted
    }
}

/// A job that a worker has picked, and not claimed yet.
package struct TakenJob: Sendable {
    package let delivery: BacklogDelivery
    /// With the stored text of its payload. The options that only the ledger applies are left out.
    package let job: Job
    /// Whether no worker has claimed it before.
    package var isNew = true
    /// The time since it entered the backlog, or since an operator retried it.
    package var age = Duration.zero
    /// Whether a worker that had picked it before was lost.
    package var wasAbandoned = false
}

/// What a worker must know about the backlog of a subsystem.
package struct BacklogState: Sendable, Equatable {
    /// Whether all jobs of the subsystem go through the backlog.
    package let isUsed: Bool
    /// How long until a pick can find something. Nil if only a notification can change that.
    package let wait: Duration?

    package init(isUsed: Bool, wait: Duration?) { (self.isUsed, self.wait) = (isUsed, wait) }
}

extension FleetStore {
    /// Notified with the name of a subsystem when a pick can find more.
    package static let backlogChannel = "gaia_backlog"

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
            let jobs = requests.map(\.job)
            let groups = jobs.map(\.group)
            let options: [PostgresValue] = [
                .int32Array(jobs.map { Int32($0.priority) }), .textArray(groups.map { $0?.name }),
                .boolArray(groups.map { $0?.onFailure == .skip }),
                .int64Array(groups.map { $0?.debounce?.quietTime.milliseconds }),
                .int64Array(groups.map { $0?.debounce?.delayMax.milliseconds }),
                .int64Array(requests.map { $0.delay?.milliseconds }),
                .timestampArray(jobs.map { $0.expiry.map { PostgresTimestamp(milliseconds: $0.time) } }),
            ]
            let columns = Self.columns(requests)
            let rows = try await lockingJobs([
                (SQL.storeJobs, columns + options), (SQL.admitStored, Array(columns[0...1] + columns[4...5])),
            ])[0]
            var answers = [JobIdentity: ClaimAnswer](minimumCapacity: requests.count)
            for row in rows {
                let refusal: String? = try row.get(2)
                answers[try row.identity()] =
                    refusal == nil ? .parked : refusal == "mode" ? .needsFairMode : .expiresInDelay
            }
            let others = requests.filter { answers[$0.job.identity] == nil }
            for (request, answer) in zip(others, try await classifyByPayloadText(others, by: owner)) {
                answers[request.job.identity] = answer
            }
            return jobs.map { answers[$0.identity] ?? .again }
        }
    }

    /// Settles deliveries of the pick's subsystem, whose results are published, and picks the next jobs in the same transaction.
    ///
    /// - Parameter isRepeat: whether the request may have been made before.
    /// - Returns: the jobs, and how long until a pick can find more without a notification.
    package func pick(
        _ pick: Pick, settling deliveries: [BacklogDelivery] = [], isRepeat: Bool = true
    ) async throws -> (jobs: [TakenJob], wait: Duration?) {
        let statements = [(SQL.commitLazily, [])] + Self.settling(deliveries, isPublished: true) + Self.picking([pick])
        let row = try await pool.pipeline(statements)[statements.count - 1].single()
        let wait = try row.get(1, as: Int64?.self).map { Duration.milliseconds($0) }
        guard try isRepeat || row.get(0, as: Int32.self) > 0 else { return ([], wait) }
        // In a second transaction, so that a client that stops reading a large answer does not keep the backlog locked.
        return (try await taken(by: pick.owner, request: pick.id), wait)
    }

    /// The statement for picks that differ only in their owners, ids and counts. Its row has the number of jobs and the wait in ms.
    package static func picking(_ picks: [Pick]) -> [(PostgresStatement, [PostgresValue])] {
        guard let first = picks.first else { return [] }
        let values: [PostgresValue] = [
            .text(first.subsystem), first.types.map { .textArray($0) } ?? .null,
            .int64Array(picks.map { $0.owner.worker }), .int32Array(picks.map { $0.owner.epoch }),
            .textArray(picks.map { $0.id }), .int32Array(picks.map { Int32($0.wanted) }),
            .textArray(first.lacks),
        ]
        return [(SQL.pickJobs, values)]
    }

    /// The jobs that a request has picked and that are not settled.
    package func taken(by owner: WorkerEpoch, request: String) async throws -> [TakenJob] {
        try await pool.execute(SQL.takenJobs, owner.values + [.text(request)]).map { row in
            let identity = try row.identity()
            let skips: Bool = try row.get(13)
            let job = Job(
                type: try JobType(validating: row.get(3)), key: identity.key,
                payload: Array(try row.get(4, as: String.self).utf8), replyTo: try row.get(5),
                correlationID: try row.get(6), subject: try row.get(7), traceparent: try row.get(8),
                // Each entrance checks the backoff. If somebody has changed it by hand since, the type's own applies.
                backoff: try row.get(10, as: String?.self).flatMap { try? Backoff(parsing: $0) },
                priority: try row.get(11),
                group: try row.get(12, as: String?.self).map { JobGroup($0, onFailure: skips ? .skip : .block) },
                run: try row.get(16), producer: try row.get(9))
            return TakenJob(
                delivery: BacklogDelivery(identity, takenAt: try row.get(2)), job: job, isNew: try row.get(14),
                age: .milliseconds(try row.get(15, as: Int64.self)), wasAbandoned: try row.get("was_abandoned"))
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
        _ = try await pool.pipeline(
            [(SQL.commitLazily, [])] + Self.settling(deliveries, isPublished: isPublished, pause: pause))
    }

    /// The statements of ``settle(_:isPublished:pause:)``, for a transaction that does more.
    package static func settling(
        _ deliveries: [BacklogDelivery], isPublished: Bool, pause: Duration? = nil
    ) -> [(PostgresStatement, [PostgresValue])] {
        Dictionary(grouping: deliveries, by: \.identity.subsystem).sorted { $0.key < $1.key }.map { subsystem, batch in
            let values: [PostgresValue] = [
                .text(subsystem), .textArray(batch.map { $0.identity.key }), .timestampArray(batch.map { $0.takenAt }),
                .bool(isPublished), .milliseconds(pause),
            ]
            return (SQL.settleJobs, values)
        }
    }

    /// Puts back picked jobs of one subsystem, for the workers that have their roots.
    package func leave(_ jobs: [(delivery: BacklogDelivery, roots: Set<String>)]) async throws {
        guard let subsystem = jobs.first?.delivery.identity.subsystem else { return }
        let values: [PostgresValue] = [
            .text(subsystem), .textArray(jobs.map { $0.delivery.identity.key }),
            .timestampArray(jobs.map { $0.delivery.takenAt }),
            .textArray(jobs.map { $0.roots.sorted().joined(separator: ",") }),
        ]
        _ = try await pool.pipeline([(SQL.commitLazily, []), (SQL.leaveJobs, values)])
    }

    package func backlogStates(of subsystems: [String]) async throws -> [String: BacklogState] {
        var states: [String: BacklogState] = [:]
        for row in try await pool.execute(SQL.backlogStates, [.textArray(subsystems)]) {
            states[try row.get(0, as: String.self)] = BacklogState(
                isUsed: try row.get(1), wait: try row.get(2, as: Int64?.self).map { .milliseconds($0) })
        }
        return states
    }
}
