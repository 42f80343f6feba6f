import FleetBroker
import FleetModel
import FleetStore

/// Stores delivered jobs in the backlog, and picks jobs from it.
extension Worker {
    func storeInBacklog(_ batch: [Arrival], by owner: WorkerEpoch) async throws -> WorkerCore.Response {
        // A worker without the handler does not know how many attempts a type has. With 0, the first claim decides.
        let requests = batch.map {
            configuration.mode == .intake || $0.isForOtherWorker
                ? ClaimRequest(
                    job: $0.job, payload: $0.payload, attemptsMax: $0.job.attemptsMax ?? 0,
                    publishedAt: $0.publishedAt, delay: $0.delay) : $0.claim
        }
        let answers = try await configuration.capabilities.backlog(batchStore).store(requests, by: owner)
        for (arrival, answer) in zip(batch, answers) {
            // Here every new job counts as parked, so that answer is no repeat.
            if case .parked = answer { continue }
            note([answer], [arrival])
        }
        return .stored(batch, answers, owner)
    }

    func settleAndPick(_ request: BacklogRequest) async throws -> WorkerCore.Response {
        try await backlog.settle(request.returned, isPublished: false, pause: nil)
        guard var pick = request.pick else {
            try await backlog.settle(request.acknowledged, isPublished: true, pause: nil)
            return .picked(request, [], refused: [], wait: nil)
        }
        pick.lacks = roots?.lacking.sorted() ?? []
        let (jobs, wait) = try await backlog.pick(pick, settling: request.acknowledged, isRepeat: request.isRepeat)
        var (arrivals, refused): ([Arrival], [RejectedDelivery]) = ([], [])
        var left: [(delivery: BacklogDelivery, roots: Set<String>)] = []
        for (taken, parsed) in zip(jobs, try await parse(jobs)) {
            do throws(Rejection) {
                let arrival = try parsed.get()
                if let needed = roots?.rootsIfLacking(for: arrival) {
                    left.append((taken.delivery, needed))
                } else {
                    arrivals.append(arrival)
                }
            } catch {
                refused.append(RejectedDelivery(taken, error))
            }
        }
        // If this fails, the pick is repeated, and gets the jobs that are still taken.
        try await backlog.leave(left)
        counters.count(.parked, left.count)
        return .picked(request, arrivals, refused: refused, wait: left.isEmpty ? wait : .zero)
    }
}
