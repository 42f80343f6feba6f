import FleetBroker
import FleetModel
import FleetWorker
import PostgresClient

@testable import FleetStore

/// What a worker does for the backlog around its core, as `Worker` does on the real ledger.
extension SimulatedWorker {
    /// No notification arrives in the simulation, so the worker asks often.
    func pollBacklog() {
        world.database.ask(self, .other) { ledger in
            BacklogState(isUsed: ledger.isFair, wait: ledger.backlogWait().map { .milliseconds($0) })
        } then: { [self] state in
            after(Timing.poll) { [self] in pollBacklog() }
            if let state { feed(.backlogs([SimulatedJob.type.subsystem: state])) }
        }
    }

    func store(_ batch: [Arrival], _ owner: WorkerEpoch, _ reply: @escaping Reply) {
        let questions = batch.map { question($0) }
        world.database.ask(self, .other) { ledger in
            questions.map { ledger.store($0, by: owner) }
        } then: { [self] answers in
            guard let answers else { return reply(nil) }
            for arrival in batch { world.note(.stored, self, arrival.identity.number) }
            reply(.stored(batch, zip(batch, answers).map { $1.claimAnswer(to: $0, world.mutants) }, owner))
        }
    }

    func settleAndPick(_ request: BacklogRequest, _ reply: @escaping Reply) {
        world.database.ask(self, .other) { ledger -> (jobs: [TakenJob], wait: Int64?) in
            ledger.settle(request.returned.map { ModelDelivery($0) }, isPublished: false)
            ledger.settle(request.acknowledged.map { ModelDelivery($0) }, isPublished: true)
            guard let pick = request.pick else { return ([], nil) }
            let isFull = ledger.pick(pick.wanted, by: pick.owner, request: pick.id) == pick.wanted
            let jobs = ledger.taken(by: pick.owner, request: pick.id).compactMap { ledger.takenJob($0) }
            return (jobs, ledger.backlogWait(countsReady: isFull))
        } then: { [self] answer in
            guard let (jobs, wait) = answer else { return reply(nil) }
            var (arrivals, refused): ([Arrival], [RejectedDelivery]) = ([], [])
            for taken in jobs {
                let key = taken.delivery.identity.number
                world.note(.picked, self, key)
                if world.plan.jobs[key].isFlawed {
                    refused.append(RejectedDelivery(taken, Rejection(.invalidParameters, "flawed")))
                } else {
                    arrivals.append(arrival(taken, world.plan.jobs[key]))
                }
            }
            reply(.picked(request, arrivals, refused: refused, wait: wait.map { .milliseconds($0) }))
        }
    }

    private func arrival(_ taken: TakenJob, _ job: JobPlan) -> Arrival {
        do {
            return try Arrival(taken, definitions: SimulatedHandler.definitions(job), metrics: SimulatedHandler.metrics)
        } catch {
            preconditionFailure("the simulation only has valid jobs: \(error)")
        }
    }

    /// Gives up claims that belong to no job here, as `Worker.compareWithLedger` does. A claim that commits late leaves those.
    func compareClaims() {
        let again = { [self] in after(Timing.orders) { [self] in compareClaims() } }
        guard let owner = core?.lease.owner else { return again() }
        world.database.ask(self, .other, { $0.doubtfulClaims(of: owner) }) { [self] claims in
            guard let claims, !claims.isEmpty else { return again() }
            let readAt = clock
            after(Timing.orders) { [self] in
                let forgotten = core?.forgotten(claims, readAt: readAt) ?? []
                if forgotten.isEmpty { return again() }
                world.database.ask(self, .other, { $0.abandon(forgotten) }) { _ in again() }
            }
        }
    }
}

extension ModelDelivery {
    init(_ delivery: BacklogDelivery) {
        self.init(key: delivery.identity.number, takenAt: delivery.takenAt.microsecondsSinceUnixEpoch / 1_000)
    }
}

extension LedgerModel {
    fileprivate func takenJob(_ delivery: ModelDelivery) -> TakenJob? {
        guard let row = jobs[delivery.key], let time = delivery.takenAt else { return nil }
        let job = Job(
            type: SimulatedJob.type, key: "\(delivery.key)", payload: Array(#"{"n":\#(row.content.payload)}"#.utf8),
            replyTo: row.replyTo.map { "\($0)" })
        let takenAt = PostgresTimestamp(microsecondsSinceUnixEpoch: time * 1_000)
        return TakenJob(delivery: BacklogDelivery(job.identity, takenAt: takenAt), job: job)
    }

    /// `SQL.rechecked`
    fileprivate func doubtfulClaims(of owner: WorkerEpoch) -> [ClaimID] {
        jobs.indices.compactMap { key in
            guard let row = jobs[key], row.state == .running, row.owner == owner else { return nil }
            let isOld = backlog[key]?.taker.map { $0.owner == owner && abs(now - $0.takenAt) > sweepPatience } ?? false
            return isOld || scheduledJobs[key]?.owner == owner
                ? ClaimID(JobIdentity(number: key), token: row.token) : nil
        }
    }

    /// `SQL.abandon`
    fileprivate mutating func abandon(_ claims: [ClaimID]) {
        for claim in claims {
            let key = claim.identity.number
            guard let row = jobs[key], row.state == .running, row.token == claim.token, let owner = row.owner else {
                continue
            }
            jobs[key]?.owner = WorkerEpoch(worker: owner.worker, epoch: 0)
            publishNow(key)
        }
    }
}
