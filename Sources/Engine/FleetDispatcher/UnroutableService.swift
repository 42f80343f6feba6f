import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Handles jobs that were published to `gaia.jobs` and matched no queue. The broker routes them to `gaia.unroutable`, so their
/// producers get no error, not even for mandatory messages.
///
/// ```
///  gaia.unroutable ──▶ the subsystem exists, but its queue was missing ──▶ declare the queue, publish the job again
///                 └──▶ no such subsystem ──▶ gaia.dead with the reason; a notice to reply_to and gaia.events
/// ```
///
/// If the queue cannot be declared, the job comes back here, and so waits until somebody else has declared it.
/// If the ledger has a job without a subsystem, for example because it was delayed, it is discarded there. Otherwise it would stay
/// queued forever.
struct UnroutableService: Sendable {
    let store: FleetStore
    let publisher: AMQPPublisher
    let configuration: DispatcherConfiguration
    let logger: Logger

    /// The most messages at once.
    private static let prefetch: UInt16 = 100
    /// After a job has come back this often, each further try follows a pause.
    private static let quickTries: Int64 = 5
    private static let tryPause: Duration = .milliseconds(200)
    /// How often a job is published again if its queue exists but is not bound: for about a minute. Its dead letter then says so.
    private static let triesMax: Int64 = 300
    /// After this many refusals by the broker, about half a minute, a job's queue counts as full.
    private static let refusalsMax = 8
    /// How long to wait before a missing queue is declared, so that its workers notice the loss. RabbitMQ 3.10 tells the
    /// consumers of a deleted queue only while no new queue has its name. Otherwise they wait forever without getting messages.
    private static let absence: Duration = .seconds(1)

    /// Runs until the task is cancelled.
    func run() async {
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.connectionName = "\(configuration.name) unroutable"
        let consumer = AMQPConsumer(
            configuration: amqp,
            subscriptions: [AMQPSubscription(queue: FleetBroker.unroutableQueue, prefetch: Self.prefetch)],
            topology: FleetBroker.topology(subsystems: []),
            logger: logger, onEvent: { [store, logger] in store.noteVanishedParts(in: $0, logger: logger) })
        await withDiscardingTaskGroup { group in
            group.addTask {
                do { try await consumer.run() } catch {
                    // The dispatcher works without this. An operator can handle the queue.
                    logger.warning(
                        "jobs that match no queue stay in \(FleetBroker.unroutableQueue), without a notice to producers: \(error)"
                    )
                }
            }
            for await batch in consumer.deliveries {
                var open = batch
                var refusals = 0
                do {
                    try await RetryLoop(initial: .milliseconds(200), cap: .seconds(10))(
                        onFailure: { error, count, _ in
                            if let error = error as? NotPublished, error.isRefusal { refusals += 1 }
                            if count % 10 == 1 {
                                logger.warning("\(open.count) jobs that match no queue could not be moved: \(error)")
                            }
                        }, { try await serve(&open, consumer, canReturn: refusals < Self.refusalsMax) })
                } catch {
                    return  // Cancelled: these messages return to their queue.
                }
            }
        }
    }

    /// Moves the messages that it can, and removes them from `open`.
    ///
    /// - Parameter canReturn: whether jobs can be published to `gaia.jobs` again. After many refusals they cannot, because a full
    ///   queue must not block the others.
    /// - Throws: if messages are left.
    private func serve(
        _ open: inout [AMQPDelivery], _ consumer: AMQPConsumer, canReturn: Bool
    ) async throws {
        let types = try await store.knownTypes()
        var withQueue: Set<String> = []
        if canReturn {
            for subsystem in types.subsystems.intersection(open.map { subsystemName($0) }) {
                if try await declareQueues(of: subsystem) { withQueue.insert(subsystem) }
            }
        }
        // A marker has done its part if its queue is bound again. The leader publishes another.
        consumer.acknowledge(open.filter { QueueMarker($0) != nil }.map(\.tag))
        open.removeAll { QueueMarker($0) != nil }
        // The ledger has these jobs. The leader finds out that they have no message, and publishes them when their queue works.
        let spare = Set(
            open.filter { delivery in
                delivery.properties.headers[JobHeader.stored] != nil
                    && types.subsystems.contains(subsystemName(delivery))
                    && (!canReturn || tries(delivery) >= Self.quickTries)
            }.map(\.tag))
        // A job that has ended is not published again. Its message was to make a worker publish the result, so the leader does that.
        let spareJobs = open.filter { spare.contains($0.tag) }.compactMap { DeadLetter($0).identity }
        if !spareJobs.isEmpty { try await store.publishResults(of: spareJobs) }
        consumer.acknowledge(Array(spare))
        open.removeAll { spare.contains($0.tag) }
        let isRepeated = open.allSatisfy { tries($0) > 0 }
        if open.contains(where: { tries($0) >= Self.quickTries }) { try await Task.sleep(for: Self.tryPause) }
        var moves: [(message: AMQPMessage, notices: [AMQPMessage])] = []
        var (dead, dropped): ([DeadJob?], [JobIdentity?]) = ([], [])
        for var delivery in open {
            var rejection = delivery.formatRejection ?? Rejection(.unroutable, reason(delivery, types))
            if canReturn, types.subsystems.contains(subsystemName(delivery)), let again = again(delivery, withQueue) {
                moves.append((again, []))
            } else if let result = try await end(delivery, rejection, types) {
                let properties = delivery.properties
                let waiters = try await store.waiters(of: [result.identity]).map { ($0.replyTo, $0.correlationID) }
                let replies = ([(properties.replyTo, properties.correlationID)] + waiters).compactMap { queue, id in
                    queue.map { result.reply(to: $0, correlationID: id) }
                }
                moves.append((result.message(correlationID: properties.correlationID), replies))
            } else if try await rejection.screen(&delivery, by: store.screen) {
                let notices = rejection.notices(delivery, worker: configuration.name)
                moves.append((notices[0], Array(notices.dropFirst())))
                dropped.append(DeadLetter(delivery).identity)
            } else {
                moves.append((deadLetter(delivery, rejection), rejection.notices(delivery, worker: configuration.name)))
                dead.append(DeadLetter(delivery).deadJob(rejection))
            }
        }
        try await store.noteDeadLetters(.added, letters: dead.compactMap(\.self))
        try await store.noteDeadLetters(.dropped, of: dropped.compactMap(\.self))
        var (left, moved, notices): ([AMQPDelivery], [AMQPDeliveryTag], [AMQPMessage]) = ([], [], [])
        var refusal: AMQPPublishOutcome?
        for ((delivery, move), outcome) in zip(zip(open, moves), await publisher.publish(moves.map(\.message))) {
            switch outcome {
            case .confirmed:
                moved.append(delivery.tag)
                notices += move.notices
            // Waiting for room would hold up the other jobs. The broker moves the message when gaia.dead has room.
            case .refused where move.message.exchange == FleetBroker.deadExchange:
                consumer.reject([delivery.tag], requeue: false)
                notices += move.notices
            // It stays in its queue.
            case .unsendable(let reason): logger.error("a job that matches no queue cannot be moved: \(reason)")
            default:
                left.append(delivery)
                refusal = outcome
            }
        }
        open = left
        consumer.acknowledge(moved)
        // Notices are sent once. A producer without a reply_to, or whose reply queue is gone, does not get one.
        let outcomes = await publisher.publish(notices)
        if notices.hasUnconfirmedEvent(outcomes) { await store.noteLostEvents(logger: logger) }
        if !moved.isEmpty, !isRepeated {
            logger.notice(
                "\(moved.count) jobs matched no queue; they wait for it, and those without a subsystem are in \(FleetBroker.deadQueue)"
            )
        }
        if let refusal { throw NotPublished(outcome: refusal, isRefusal: refusal.isRefusal(isOpen: publisher.isOpen)) }
    }

    /// Discards the job of this message in the ledger.
    ///
    /// - Returns: its result; nil if the ledger does not have the job, or if the fleet knows its type and only the queue is
    ///   missing.
    private func end(_ delivery: AMQPDelivery, _ rejection: Rejection, _ types: KnownTypes) async throws -> JobResult? {
        guard let message = RejectedMessage(delivery, rejection), !types.accepts(try JobType(validating: message.type))
        else { return nil }
        return try await store.refuse(message, worker: configuration.name)?.result
    }

    /// The message for `gaia.dead`. A body that was too large to be read is left out; no worker would accept it.
    private func deadLetter(_ delivery: AMQPDelivery, _ rejection: Rejection) -> AMQPMessage {
        var message = rejection.deadLetter(delivery, worker: configuration.name, frameMax: publisher.frameMax)
        if delivery.flaws.contains(.oversize) {
            message.properties.headers[JobHeader.shortened] = .string(
                "its body of \(delivery.bodyBytes) bytes is left out")
        }
        return message
    }

    /// By the routing key. The property `type` may differ.
    private func subsystemName(_ delivery: AMQPDelivery) -> String { String(delivery.routedType.prefix { $0 != "." }) }

    private func reason(_ delivery: AMQPDelivery, _ types: KnownTypes) -> String {
        do throws(JobTypeError) {
            let type = try JobType(validating: delivery.routedType)
            if let refusal = types.refusal(of: type) { return refusal.description }
            return "the queue of \(type.subsystem) is missing or not bound to \(FleetBroker.jobsExchange); "
                + "run 'gaia topology apply', then find the message with 'gaia dead list' and retry it"
        } catch {
            return error.description
        }
    }

    /// How often the job has come back.
    private func tries(_ delivery: AMQPDelivery) -> Int64 {
        if case .int(let count)? = delivery.properties.headers[JobHeader.rerouted] { max(0, count) } else { 0 }
    }

    /// The job to publish again; nil if it has come back too often. Tries do not count while its queue is missing, which has an alarm.
    private func again(_ delivery: AMQPDelivery, _ withQueue: Set<String>) -> AMQPMessage? {
        let (tries, hasQueue) = (tries(delivery), withQueue.contains(subsystemName(delivery)))
        // Jobs that are published again and again lose their order. So a job with a group gets only a few tries, and then goes to
        // gaia.dead, which keeps the order.
        let hasGroup = delivery.routingKey.hasPrefix(FleetBroker.orderedPrefix)
        let canWait = hasGroup ? hasQueue && tries < Self.quickTries : !hasQueue || tries < Self.triesMax
        guard canWait, var again = DeadLetter(delivery).original else { return nil }
        again.properties.headers[JobHeader.rerouted] = .int(hasQueue ? tries + 1 : Self.quickTries)
        return again
    }

    /// - Returns: false if this dispatcher has no permission to declare one, or if a queue with other arguments has its name.
    private func declareQueues(of subsystem: String) async throws -> Bool {
        do {
            let topology = FleetBroker.topology(subsystems: [subsystem])
            let hasQueue = try await AMQPSession.withConnection(configuration.amqp) {
                try await $0.hasQueue(FleetBroker.jobsQueue(subsystem))
            }
            if !hasQueue { try await Task.sleep(for: Self.absence) }
            return try await FleetBroker.provide(topology, configuration.amqp, logger: logger)
        } catch let error as AMQPError {
            guard error.isLasting else { throw error }
            logger.warning("the queues of \(subsystem) cannot be declared: \(error)")
            return false
        }
    }
}

extension AMQPError {
    /// Whether declaring the queue will always fail: no permission, or a queue with other arguments has its name.
    fileprivate var isLasting: Bool {
        switch kind {
        case .accessRefused, .topologyMissing, .channelClosed: true
        default: false
        }
    }
}

/// The broker has not confirmed the messages.
private struct NotPublished: Error, CustomStringConvertible {
    let outcome: AMQPPublishOutcome
    let isRefusal: Bool
    var description: String { "the broker did not accept them: \(outcome)" }
}
