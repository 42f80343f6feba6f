import AMQPClient
import FleetModel
import FleetStore
import FleetWeb
import FleetWorker
import Logging
import Synchronization

/// Ends the attempts of pull workers in the steps of a Swift worker: write the outcome, publish the result, settle the delivery.
/// If this process dies in between, the leader's sweep does the rest.
final class PullOutcomes: Sendable {
    private let store: FleetStore
    private let publisher: AMQPPublisher
    private let intake: PullIntake
    private let logger: Logger
    private let slow: Duration
    private let completions: RequestMerger<PullReport, [PullReceipt]>
    private let settlements: RequestMerger<[PulledDelivery], Void>
    /// Until then the leader publishes the results, because the broker was slow.
    private let bypassedUntil = Mutex(ContinuousClock.now)
    /// The types that have their own metrics, by subsystem.
    private let counted = Mutex<[String: Set<JobType>]>([:])

    /// How long a request waits for the broker's confirms, and for how long later ones then do not try.
    private static let confirmWait: Duration = .seconds(1)
    private static let bypassTime: Duration = .seconds(5)
    /// Producers can use any number of types. Further types of a subsystem are counted as `SUBSYSTEM.any.v1`.
    private static let countedTypesMax = 100

    init(_ context: WebContext, _ worker: WorkerSettings, intake: PullIntake) {
        let (store, ageMax) = (context.store, worker.retryAgeMax)
        (self.store, publisher, logger, slow) = (store, context.publisher, context.logger, worker.slow)
        self.intake = intake
        completions = RequestMerger(
            together: { try await store.complete(together: $0, retryAgeMax: ageMax) },
            alone: { try await store.complete($0, retryAgeMax: ageMax) })
        settlements = RequestMerger(
            together: { batch in
                try await store.settle(pulled: Array(batch.joined()), isShared: true)
                return batch.map { _ in () }
            }, alone: { try await store.settle(pulled: $0) })
    }

    /// - Returns: a receipt for each outcome, in the same order.
    func end(_ report: PullReport) async throws -> [PullReceipt] {
        let receipts = try await completions.send(report)
        let publications = receipts.map(publication)
        let published = await publish(publications.map { $0.map { $0.required + $0.bestEffort } ?? [] })
        do {
            try await store.answered(zip(publications, published).flatMap { $1 ? $0?.waiters ?? [] : [] })
            let deliveries = zip(receipts, published).compactMap { $0.delivery(isPublished: $1, verb: report.verb) }
            if !deliveries.isEmpty { try await settlements.send(deliveries) }
        } catch {
            logger.warning(
                "the outcomes of \(receipts.count) jobs are stored, but the leader must settle them: \(error)")
        }
        return receipts
    }

    private func publication(_ receipt: PullReceipt) -> Publication? {
        guard case .written(let attempt, let settlement, let finishedAt, let waiters) = receipt else {
            return nil
        }
        intake.worker?.count(
            settlement, of: attempt.job, as: countedType(attempt.job.type), attempt: attempt.ownership.attempt,
            took: attempt.duration)
        return Publication(
            remote: settlement, of: attempt.job, attempt.ownership, finishedAt: finishedAt?.iso8601, waiters,
            worker: attempt.worker, slow: slow)
    }

    private func countedType(_ type: JobType) -> JobType? {
        counted.withLock { counted in
            if counted[type.subsystem]?.contains(type) == true { return type }
            guard counted[type.subsystem]?.count ?? 0 < Self.countedTypesMax else { return nil }
            return counted[type.subsystem, default: []].insert(type).memberAfterInsert
        }
    }

    /// - Returns: for each job, whether the broker has confirmed all its messages.
    private func publish(_ messages: [[AMQPMessage]]) async -> [Bool] {
        let all = Array(messages.joined())
        guard !all.isEmpty, publisher.isOpen, bypassedUntil.withLock({ $0 <= .now }) else {
            return messages.map(\.isEmpty)
        }
        var outcomes = await withTaskGroup(of: [AMQPPublishOutcome]?.self) { group in
            group.addTask { await self.publisher.publish(all) }
            group.addTask {
                // `try?`: the sleep is cancelled when the broker has answered.
                if (try? await Task.sleep(for: Self.confirmWait)) != nil {
                    self.bypassedUntil.withLock { $0 = .now + Self.bypassTime }
                }
                return nil
            }
            var outcomes: [AMQPPublishOutcome] = []
            for await answer in group {
                group.cancelAll()
                outcomes += answer ?? []
            }
            return outcomes[...]
        }
        return messages.map { own in
            defer { outcomes.removeFirst(own.count) }
            return outcomes.prefix(own.count).allSatisfy { $0 == .confirmed }
        }
    }
}
