import AMQPClient
import CoreMetrics
import FleetBroker
import FleetModel
import FleetStore
import Logging
import Synchronization

/// During a rolling deploy, workers of two releases share a queue, and the broker gives each job to either. A worker parks the jobs
/// that only the other release can run: they wait in the backlog. It does not claim them, so they use no attempt.
///
/// ```
///  message ─▶ no release can run it ─▶ refused
///     └─▶ backlog ─▶ a new type:    only workers with its handler pick it
///             └────▶ a new payload: an old worker that picks it puts it back for 1 to 10 s, until worker.park_s is over
///             └────▶ an old payload: a new worker does the same, with an alarm, for as long as a job can be retried
/// ```
///
/// Returning the message to its queue would not do. It would come back at once, again and again.
extension Worker {
    /// A parked job does not count in the metrics of any type here.
    private static let unreported = JobMetrics(NOOPMetricsHandler.instance)

    func parkOrRefuse(_ refusal: RejectedDelivery) async throws -> WorkerCore.Response {
        if let taken = refusal.tag.backlog { return .refused(try await parkOrDiscard(refusal, taken)) }
        let (delivery, reason) = (refusal.delivery, refusal.rejection.reason)
        let subsystem = FleetBroker.subsystem(ofQueue: delivery.queue)
        guard configuration.mode == .push, configuration.park > .zero,
            reason == .unknownType || reason == .invalidParameters,
            // A message that has another flaw too, or is in the queue of another subsystem, is for no release.
            let arrival = try? Arrival(
                delivery, definitions: [subsystem: .anyPayload(of: subsystem)], metrics: Self.unreported,
                payloadBytesMax: configuration.payloadBytesMax, isForOtherWorker: true),
            try await parkingLimit(of: arrival.job.type, key: arrival.identity.key, delivery) != nil
        else { return .refused(try await refuse(refusal)) }
        counters.count(.parked)
        if let leftOut = parkingLines.withLock({ $0.take(at: .now) }) {
            if leftOut > 0 { logger.info("parked: \(leftOut) more jobs, not logged individually") }
            logger.info("parked (\(reason.rawValue)): \(arrival.identity), for a worker of another release")
        }
        return .forOtherRelease(arrival)
    }

    /// Puts a picked job back for a while, or discards it.
    private func parkOrDiscard(_ refusal: RejectedDelivery, _ taken: BacklogDelivery) async throws -> Publication {
        var (refusal, pause) = (refusal, Picking.parkingPauseMax)
        var publication = Publication()
        publication.taken = taken
        if configuration.park > .zero, refusal.rejection.reason == .invalidParameters,
            let type = definitions[refusal.delivery.routingKey]?.type,
            let (limit, isOrphaned) = try await parkingLimit(
                of: type, key: taken.identity.key, refusal.delivery)
        {
            let age = min(refusal.age, parkingTime(of: type))
            if age < limit {
                (publication.isParked, pause) = (true, min(max(age / 10, .seconds(1)), pause))
                counters.count(.parked)
                if isOrphaned { noteUndecodable(taken.identity.key, of: type) }
            } else {
                let why =
                    "no worker of another release took it within \(limit.components.seconds) s: \(refusal.rejection)"
                refusal = RejectedDelivery(refusal.delivery, Rejection(.invalidParameters, why), tag: refusal.tag)
            }
        }
        if !publication.isParked, let ended = try await end(refusal) { return ended }
        try await backlog.settle([taken], isPublished: false, pause: pause)
        if parkingLines.withLock({ $0.take(at: .now) }) != nil {
            logger.info("parked (\(refusal.rejection.reason.rawValue)): \(taken.identity) stays in the backlog")
        }
        return publication
    }

    /// For how long this worker has been parking picked jobs of a type. The time that a job has waited before does not count.
    private func parkingTime(of type: JobType) -> Duration {
        let now = ContinuousClock.now
        return parkingTimes.withLock { times in
            let first = times[type.name].flatMap { now - $0.last < Picking.parkingPauseMax * 6 ? $0.first : nil } ?? now
            times[type.name] = (first, now)
            return now - first
        }
    }

    /// Notes a parked job that no live worker can run, so that an alarm names it.
    package func noteUndecodable(_ key: String, of type: JobType) {
        undecodableJobs.withLock { $0[type.subsystem] = (.undecodableJob(of: type, key: key), .now) }
    }

    /// Nil if this worker's schema names all members of the payload.
    func verdict(onStraysIn delivery: AMQPDelivery, _ judge: inout MemberJudge) async throws -> MemberVerdict? {
        // `try?`: a message that cannot be read has no members.
        guard configuration.mode == .push,
            let job = try? Job(delivery, payloadBytesMax: .max, known: { definitions[$0]?.type }),
            let own = definitions[job.type.name], let payload = try? RawJSON(job.payload),
            own.members.refusal(of: payload) != nil
        else { return nil }
        return try await judge.verdict(
            on: payload, ofJob: job.key, of: own.type, for: JobTypeRecord(own).schema, publishedAt: delivery.publishedAt
        )
    }

    /// A parked job comes back within seconds. So if none has for a while, none is left.
    func undecodableNotice(of subsystem: String) -> SubsystemNotice? {
        guard let last = undecodableJobs.withLock({ $0[subsystem] }) else { return nil }
        return ContinuousClock.now - last.at < Picking.parkingPauseMax * 6 ? last.notice : nil
    }

    /// How long a job with the payload of another release can be parked. Nil if the ledger shows that no release can run it.
    ///
    /// - Returns: also whether that release has no live worker, so that somebody must act.
    private func parkingLimit(of type: JobType, key: String, _ delivery: AMQPDelivery) async throws -> (
        limit: Duration, isOrphaned: Bool
    )? {
        let (own, payload) = (definitions[type.name], delivery.body)
        let others = try await store.otherHandlers(of: type, than: own, release: configuration.release)
        // A live worker that can run the job will get it, but it may be busy, or be one among many.
        let untilTaken = max(configuration.park, configuration.retryAgeMax)
        guard let own else { return others.isEmpty ? nil : (untilTaken, false) }
        // What cannot be read here proves nothing, so the other release decides.
        guard let value = try? RawJSON(payload) else { return others.isEmpty ? nil : (configuration.park, false) }
        var judge = MemberJudge(store)
        let verdict = try await verdict(onStraysIn: delivery, &judge)
        switch verdict {
        case .refuse: return nil
        case .wait(let isOrphaned): return (untilTaken, isOrphaned)
        // The last worker that knew the member has left since we parsed the job.
        case .run where (try? own.prepare(payload, ignoringStrays: true)) != nil: return (untilTaken, false)
        case .run, nil: break
        }
        func admits(_ schema: String) -> Bool {
            PayloadValidator(schema).flaw(in: value, ignoringStrays: verdict == .run) == nil
        }
        let fitting = others.filter { admits($0.schema) }
        let ownSchema = JobTypeRecord(own).schema
        if admits(ownSchema) {
            // A schema does not show each change, such as a new member in a case of an enum. So the job's past decides.
            if let owner = state.withLock({ $0.core?.lease.epoch }) {
                let payloads = [value.text, value.sortedText, String(decoding: payload, as: UTF8.self)]
                let origin = try await store.origin(ofJob: key, of: type, payloads: payloads, seenBy: owner)
                if origin.isEarlier {
                    // A live worker of another release gets some time to take the job, but it may be unable to decode it too.
                    let isAwaited = fitting.contains { $0.isLive } && parkingTime(of: type) < configuration.park
                    return (untilTaken, !isAwaited)
                }
                // The older worker may run other code. If it does not, it discards the job as soon as it picks it.
                if origin.hasOlderWorker { return (configuration.park, false) }
            }
            // The other release may reject the payload for the same reason.
            return fitting.isEmpty ? nil : (configuration.park, false)
        }
        if fitting.contains(where: { $0.isLive }) { return (untilTaken, false) }
        // The job was valid for a release that is gone. Only the deploy has made it invalid, so it waits for a correction.
        let history = try await store.schemaHistory(of: [type.name])[type.name] ?? []
        if history.contains(where: { admits($0) && !SchemaFit.isNewer(value, than: $0, own: ownSchema) }) {
            return (untilTaken, true)
        }
        return fitting.isEmpty ? nil : (configuration.park, false)
    }

    /// Refuses a deploy whose types cannot decode the jobs that the fleet has accepted until now.
    func checkTypes(_ definitions: [JobDefinition]) async throws {
        // An intake decodes no payloads.
        guard configuration.mode == .push else { return }
        let history = try await store.schemaHistory(of: definitions.map(\.type.name))
        for definition in definitions.sorted(by: { $0.type.name < $1.type.name }) {
            try definition.checkDefaults()
            let (own, schemas) = (JobTypeRecord(definition).schema, history[definition.type.name] ?? [])
            // A release that has run before must be able to restart during a deploy, and to come back after one. It parks the new jobs.
            guard let latest = schemas.first, !schemas.contains(own) else { continue }
            let losses = SchemaFit.losses(from: latest, to: own)
            guard let loss = losses.first else { continue }
            if try await mayHaveJobs(definition.type) { throw UnfitType(definition.type, losses: losses) }
            logger.warning(
                "\(definition.type) has changed: \(loss); no such job waits, but one with the old payload would be parked"
            )
        }
    }

    /// False if the type is idle, as on the machine of a developer. The ledger does not know the jobs that are still in the queue.
    private func mayHaveJobs(_ type: JobType) async throws -> Bool {
        if try await store.isInUse(type) { return true }
        let queue = FleetBroker.jobsQueue(type.subsystem)
        let look = try await AMQPSession.withConnection(configuration.amqp) { try await $0.look(at: queue) }
        return look == .hidden || (look.status?.messages ?? 0) > 0
    }
}
