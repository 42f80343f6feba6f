import AMQPClient
import FleetModel
import FleetStore
import FleetWeb
import FleetWorker
import HTTPTypes
import Logging
import PostgresClient
import Synchronization

/// Ends the attempts of pull workers in the steps of ``EndingAttempt``: write the outcome, publish the result, settle the delivery.
/// If this process dies in between, the leader's sweep does the rest.
///
/// Requests that arrive together go through these steps together, and then claim their next jobs together.
final class PullOutcomes: Sendable {
    /// A request that reports outcomes, and may claim the worker's next jobs.
    private struct Exchange {
        let report: PullReport
        let next: PullRequest?
    }

    private struct Answer {
        let receipts: [PullReceipt]
        var unsettled: [PulledDelivery]
        var next: PullAnswer?
    }

    private let store: FleetStore
    private let publisher: AMQPPublisher
    private let intake: PullIntake
    private let history: HistoryRecorder
    private let logger: Logger
    private let slow: Duration
    private let retryAgeMax: Duration
    private let plugins: PullPlugins
    private let merger = RequestMerger<Exchange, Answer>()
    /// Until then the leader publishes the results, because the broker was slow.
    private let bypassedUntil = Mutex(ContinuousClock.now)
    /// The types that have their own metrics, by subsystem.
    private let counted = Mutex<[String: Set<JobType>]>([:])

    /// How long a request waits for the broker's confirms, and for how long later ones then do not try.
    private static let confirmWait: Duration = .seconds(1)
    private static let bypassTime: Duration = .seconds(5)
    /// Producers can use any number of types. Further types of a subsystem are counted as `SUBSYSTEM.any.v1`.
    private static let countedTypesMax = 100
    /// A request with more jobs gains little from sharing, and would make others wait.
    private static let sharedJobsMax = 16

    init(_ context: WebContext, _ worker: WorkerSettings, intake: PullIntake, plugins: PullPlugins) {
        self.plugins = plugins
        (store, publisher, logger) = (context.store, context.publisher, context.logger)
        (slow, retryAgeMax, self.intake) = (worker.slow, worker.retryAgeMax, intake)
        history = HistoryRecorder(store: store, logger: logger)
    }

    /// Runs until the task is cancelled.
    func run() async { await history.run() }

    /// Call it when the last request has ended.
    func finish() async { await history.finish() }

    /// - Parameter next: a claim that can share a statement with others.
    /// - Returns: a receipt for each outcome, in the same order. And the answer to `next`; nil if the caller must still send it.
    func end(_ report: PullReport, next: PullRequest?) async throws -> (receipts: [PullReceipt], next: PullAnswer?) {
        let request = Exchange(report: report, next: next)
        let answer: Answer
        do {
            answer =
                report.outcomes.count > Self.sharedJobsMax
                ? try await retryingOnce { try await endAlone(report) }
                : try await merger.send(request, together: endTogether) { try await endAlone($0.report) }
        } catch  where DatabaseFault.isLock(error) || DatabaseFault.refusal(error) != nil {
            let cause = DatabaseFault.isLock(error) ? "another transaction has locked" : "the database refuses"
            var problem = Problem(
                .serviceUnavailable, code: "job_held_up",
                "\(cause) one of these jobs, so no job was claimed; send each outcome again by itself, and go on claiming"
            )
            problem.headers[.retryAfter] = "1"
            throw problem
        }
        do {
            if !answer.unsettled.isEmpty { try await retryingOnce { try await store.settle(pulled: answer.unsettled) } }
        } catch {
            logger.warning(
                "the outcomes of \(answer.receipts.count) jobs are stored, but the leader must settle them: \(error)")
        }
        return (answer.receipts, answer.next)
    }

    private func endAlone(_ report: PullReport) async throws -> Answer {
        do {
            let receipts = try await store.complete(report, retryAgeMax: retryAgeMax)
            return Answer(receipts: receipts, unsettled: await publish([(receipts, report)])[0])
        } catch  where DatabaseFault.isLock(error) || DatabaseFault.refusal(error) != nil {
            guard report.outcomes.count > 1 else {
                let only = report.outcomes[0]
                if case .succeeded = only.outcome, DatabaseFault.isData(error) {
                    let flaw = UnstorableOutput(refusal: DatabaseFault.refusal(error) ?? "\(error)")
                    let bare = PulledOutcome(
                        only.claim, .succeededWithoutOutput(flaw), note: only.note, enqueuedOn: only.enqueuedOn)
                    return try await endAlone(PullReport(report.verb, [bare], by: report.caller))
                }
                intake.worker?.noteHeldUp(report.outcomes[0].claim.identity, refusal: DatabaseFault.refusal(error))
                throw error
            }
            return try await endSingly(report)
        }
    }

    /// Writes the outcomes one by one, because one of them is locked or refused. The request still fails, and its repeat changes
    /// nothing for the others.
    private func endSingly(_ report: PullReport) async throws -> Answer {
        var (receipts, refusal): ([PullReceipt], (any Error)?) = ([], nil)
        for outcome in report.outcomes {
            do {
                let answer = try await endAlone(PullReport(report.verb, [outcome], by: report.caller))
                try await store.settle(pulled: answer.unsettled)
                receipts += answer.receipts
            } catch  where DatabaseFault.refusal(error) != nil {
                // After a lock we stop, because each further one would cost another wait.
                refusal = error
            }
        }
        if let refusal { throw refusal }
        return Answer(receipts: receipts, unsettled: [])
    }

    /// - Returns: nil for a request that must be sent alone.
    private func endTogether(_ requests: [Exchange]) async throws -> [Answer?] {
        let receipts = try await store.complete(together: requests.map(\.report), retryAgeMax: retryAgeMax)
        let deliveries = await publish(zip(receipts, requests).map { ($0 ?? [], $1.report) })
        var answers = zip(receipts, deliveries).map { own, unsettled in
            own.map { Answer(receipts: $0, unsettled: unsettled) }
        }
        let claims = answers.indices.compactMap { index in
            answers[index] == nil ? nil : requests[index].next.map { (index: index, request: $0) }
        }
        do {
            let ended = Array(deliveries.joined())
            if claims.isEmpty {
                try await store.settle(pulled: ended, isShared: true)
            } else {
                let claimed = try await store.claim(together: claims.map(\.request), settling: ended, plugins: plugins)
                for (claim, answer) in zip(claims, claimed) { answers[claim.index]?.next = answer }
            }
            for index in answers.indices { answers[index]?.unsettled = [] }
        } catch {
            // Each request does the rest alone. The one that has caused the error gets it again.
            logger.debug("\(requests.count) requests could not share a statement: \(error)")
        }
        return answers
    }

    /// Publishes the results of some requests.
    ///
    /// - Returns: for each request, the deliveries to settle.
    private func publish(_ requests: [(receipts: [PullReceipt], report: PullReport)]) async -> [[PulledDelivery]] {
        var published = await publish(requests.flatMap(\.receipts))[...]
        count(requests)
        return requests.map { receipts, report in
            receipts.compactMap { $0.delivery(isPublished: published.removeFirst(), verb: report.verb) }
        }
    }

    /// - Returns: for each receipt, whether nothing is left to publish.
    private func publish(_ receipts: [PullReceipt]) async -> [Bool] {
        let publications = receipts.map(publication)
        let confirmed = await confirm(publications)
        // We do not know whether the earlier request of a repeat has published its events.
        let hasRepeat = receipts.contains { if case .repeated = $0 { true } else { false } }
        if hasRepeat || zip(publications, confirmed).contains(where: { !$1 && !$0.bestEffort.isEmpty }) {
            intake.worker?.mayHaveLostEvents()
        }
        do {
            try await store.answered(zip(publications, confirmed).flatMap { $1 ? $0.waiters : [] })
            return confirmed
        } catch {
            logger.warning("the leader must answer the repeats of \(publications.count) jobs: \(error)")
            return publications.map { _ in false }
        }
    }

    private func publication(_ receipt: PullReceipt) -> Publication {
        var publication = receipt.publication(slow: slow)
        if case .written(let attempt, _, _, _) = receipt { publication.setTraceparent(attempt.job.traceparent) }
        return publication
    }

    private func count(_ requests: [(receipts: [PullReceipt], report: PullReport)]) {
        let (worker, all) = (intake.worker, requests.flatMap(\.receipts))
        worker?.countBatch(outcomes: all.count, fenced: all.count { $0.state == nil })
        for (receipts, report) in requests {
            for case .written(let attempt, let completion, _, _) in receipts {
                history.count(completion.settlement, of: attempt.job.type, attempt.ownership, ran: attempt.duration)
                worker?.count(
                    attempt.reported(completion), of: attempt.job, as: countedType(attempt.job.type), attempt.ownership,
                    by: report.caller.owner.worker, ran: attempt.duration, settled: .now - report.receivedAt,
                    isDeferred: completion.deferred != nil)
            }
        }
    }

    private func countedType(_ type: JobType) -> JobType? {
        counted.withLock { counted in
            if counted[type.subsystem]?.contains(type) == true { return type }
            guard counted[type.subsystem]?.count ?? 0 < Self.countedTypesMax else { return nil }
            return counted[type.subsystem, default: []].insert(type).memberAfterInsert
        }
    }

    /// Publishes once. A Swift worker keeps trying, but here a request waits, so the leader publishes what is not confirmed.
    ///
    /// - Returns: for each publication, whether the broker has confirmed all its messages.
    private func confirm(_ publications: [Publication]) async -> [Bool] {
        let all = publications.messages
        guard !all.isEmpty, publisher.isOpen, bypassedUntil.withLock({ $0 <= .now }) else {
            return publications.map(\.isDone)
        }
        let answer = try? await runDespiteCancellation(within: Self.confirmWait) {
            defer { if Task.isCancelled { self.bypassedUntil.withLock { $0 = .now + Self.bypassTime } } }
            return await self.publisher.publish(all)
        }
        guard let answer else { return publications.map(\.isDone) }
        return publications.divide(answer).map { outcomes in outcomes.allSatisfy { $0 == .confirmed } }
    }
}
