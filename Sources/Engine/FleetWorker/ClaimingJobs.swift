import FleetModel
import FleetStore
import Logging

/// Claims delivered jobs, and counts those that do not run.
extension Worker {
    func claim(_ batch: [Arrival], by owner: WorkerEpoch) async throws -> WorkerCore.Response {
        jobMetrics.claimed.record(batch.count)
        configuration.fault?.reach(.claiming, batch.map(\.job.key))
        let answers = try await batchStore.claim(batch.map(\.claim), by: owner)
        note(answers, batch)
        return .claims(batch, answers, owner, isRepeat: false)
    }

    func classify(_ batch: [Arrival], by owner: WorkerEpoch) async throws -> WorkerCore.Response {
        let answers = try await batchStore.classify(batch.map(\.claim), by: owner)
        note(answers, batch)
        return .claims(batch, answers, owner, isRepeat: true)
    }

    func handOver(_ batch: [Arrival], by owner: WorkerEpoch) async throws -> [ClaimAnswer] {
        do {
            return try await batchStore.classify(batch.map(\.claim), by: owner)
        } catch  where batch.count > 1 && DatabaseFault.isLock(error) {
            // An application keeps the row of one job locked. The messages of the others must not wait for it.
            databaseErrors.withLock { $0.lockedAt = .now }
            var answers: [ClaimAnswer] = []
            for arrival in batch {
                do {
                    answers += try await batchStore.classify([arrival.claim], by: owner)
                } catch  where DatabaseFault.isLock(error) { answers.append(.again) }
            }
            return answers
        }
    }

    func note(_ answers: [ClaimAnswer], _ batch: [Arrival]) {
        for (arrival, answer) in zip(batch, answers) {
            switch answer {
            case .finished:
                counters.count(.repeated)
                tracing?.notRun(arrival, "repeat")
            case .parked:
                counters.count(.parked)
                tracing?.notRun(arrival, "parked")
            case .conflict: counters.count(.conflict)
            case .ended(let result):
                counters.count(.discarded)
                tracing?.notRun(arrival, result.state.rawValue)
                arrival.metrics.ended(JobMetrics.Outcome(rawValue: result.state.rawValue) ?? .discarded)
                logger.notice(
                    "\(result.state.rawValue): \(arrival.identity), without being run; gaia job show says why",
                    metadata: .job(arrival.identity, traceparent: arrival.job.traceparent))
            case .claimed, .again, .fenced, .unreadable, .needsFairMode, .expiresInDelay, .unknownType: break
            }
        }
    }
}
