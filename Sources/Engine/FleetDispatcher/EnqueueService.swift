import AMQPClient
import CoreMetrics
import FleetBroker
import FleetDuties
import FleetModel
import FleetObservability
import FleetStore
import Logging
import PostgresClient
import Synchronization
import Tracing

/// Serves enqueue requests from the queue `gaia.enqueue`. A request can have many jobs. Immediate jobs are published to the
/// broker, delayed jobs are written to the ledger. The answer on `reply_to` has the status of each job, in the order of the
/// request:
///
/// ```json
/// {"jobs": [{"key": "a", "type": "api.request.v1", "status": "queued"},
///           {"key": "b", "type": "api.request.v1", "status": "invalid", "code": "invalid_job", "message": "…"}]}
/// ```
///
/// `status` is one of ``EnqueueResult/Status``; ``Enqueuer`` decides it. A request is acknowledged after everything in the answer
/// is stored safely. After a crash it is redelivered, and jobs that were already enqueued are recognised by their keys.
///
/// A request can also be one `SignalMessage`.
final class EnqueueService: Sendable {
    private let signals: any SignalSender
    private let enqueuer: Enqueuer
    private let deadLetters: DeadLettering
    private let publisher: AMQPPublisher
    private let consumer: AMQPConsumer
    private let counters: [EnqueueResult.Status: Counter]
    private let logger: Logger
    /// When each reply queue has first and last refused an answer.
    private let refusing = Mutex<[ExactText: (first: ContinuousClock.Instant, last: ContinuousClock.Instant)]>([:])
    private let done = AsyncStream.makeStream(of: Never.self)

    /// How long to wait for broker or database before the jobs of a request are reported as failed.
    static let patience: Duration = .seconds(30)
    /// How long an answer waits for its queue. RabbitMQ 3.10 was seen to refuse messages for five seconds after it had lost a node.
    private static let answerWait: Duration = .seconds(10)
    private static let refusingMax = 100
    /// How long immediate jobs wait for the ledger. They must reach their queues also while the database is unreachable.
    private static let ledgerWait: Duration = .seconds(5)

    init(
        store: FleetStore, publisher: AMQPPublisher, consumer: AMQPConsumer, configuration: DispatcherConfiguration,
        counters: [EnqueueResult.Status: Counter], logger: Logger
    ) {
        (signals, self.counters) = (configuration.capabilities.signals(store), counters)
        deadLetters = DeadLettering(store: store, publisher: publisher, name: configuration.name, logger: logger)
        enqueuer = Enqueuer(
            ledger: store, schedules: configuration.capabilities.schedules(store), publisher: publisher,
            payloadBytesMax: configuration.payloadBytesMax,
            check: configuration.jobCheck, patience: Self.patience, uncheckedAfter: Self.ledgerWait)
        self.publisher = publisher
        self.consumer = consumer
        self.logger = logger
    }

    /// Keeps the known job types up to date, until the task is cancelled.
    func followTypes() async {
        while !Task.isCancelled {
            do { try await enqueuer.readTypes() } catch {
                // Continue with the types that were last read. The pool logs outages.
                logger.debug("the job types could not be read: \(error)")
            }
            // Cancellation ends the sleep and then the loop.
            try? await Task.sleep(for: KnownTypesCache.lifetime)
        }
    }

    /// Runs until the consumer has stopped and the last request is served.
    func run() async {
        // Serve all prefetched requests at once: one that waits for the database must not block those that do not need it.
        await withDiscardingTaskGroup { group in
            for await batch in consumer.deliveries {
                for delivery in batch { group.addTask { await self.serve(delivery) } }
            }
        }
        done.continuation.finish()
    }

    /// Waits until `run` has returned.
    func finished() async {
        for await _ in done.stream {}
    }

    private func serve(_ delivery: AMQPDelivery) async {
        let jobs: [Result<JobDocument, InvalidJobDocument>]
        do {
            if let rejection = delivery.formatRejection { throw rejection }
            if delivery.flaws.contains(.oversize) {
                throw Rejection(.tooLarge, "the request has \(delivery.bodyBytes) bytes, which is too large; split it")
            }
            if delivery.flaws.contains(.invalidUTF8) {
                throw Rejection(.malformed, "a message property is not valid UTF-8; send properties as UTF-8")
            }
            let json = try RawJSON(jobs: delivery.body)
            let signal = try SignalMessage(request: json["jobs"] == nil ? RawJSON(delivery.body) : json)
            try delivery.checkHeaders(allowing: signal == nil ? JobHeader.times : [])
            guard delivery.properties.priority ?? 0 == 0 else {
                throw Rejection(.malformed, "a request cannot have the property priority; give its jobs the member")
            }
            if let signal { return await send(signal, delivery) }
            var expiry = try delivery.jobExpiry()
            let delay = try delivery.delay(before: &expiry)
            jobs = try EnqueueRequest(compact: json.text[...].utf8).jobs.map { job in
                Result { () throws(InvalidJobDocument) in try job.get().applying(delay: delay, expiry: expiry) }
            }
        } catch {
            return await refuse(delivery, error as? Rejection ?? Rejection(.invalidJSON, "\(error)"))
        }
        let tracer = InstrumentationSystem.tracer
        let traceparent = delivery.traceparent
        let span = tracer.startSpan(
            "process \(delivery.queue)", context: tracer.context(from: traceparent), ofKind: .consumer)
        span.setMessaging(
            "process", delivery.queue,
            [
                "messaging.message.id": delivery.properties.messageID.map { .string($0) },
                "messaging.batch.message_count": .int(Int64(jobs.count)),
            ])
        defer { span.end() }
        // Without an id, a second try after a lost commit must still find the first.
        let id = delivery.text(ofHeader: ChangeID.header.lowercased()).flatMap { ChangeID($0) } ?? ChangeID.untimed()
        let lines = await enqueuer.enqueue(
            jobs, producer: delivery.properties.appID,
            traceparent: tracer.traceparent(of: span.context) ?? traceparent,
            request: ChangeRequest(id, from: "amqp", actor: nil, content: ""))
        for line in lines { counters[line.status]?.increment() }
        let body = "{\"jobs\":[" + lines.map(\.document).joined(separator: ",") + "]}"
        let flawed = lines.filter { !$0.isSafe }
        let flaw = flawed.first.map {
            "\(flawed.count) of \(lines.count) jobs were not enqueued; the first: \($0.message ?? "")"
        }
        await answer(delivery, Array(body.utf8), flaw: flaw)
    }

    private func send(_ signal: SignalMessage, _ delivery: AMQPDelivery) async {
        func isOutage(_ error: any Error) -> Bool { (error as? PostgresError)?.isTransient ?? false }
        var json = JSONWriter()
        json.beginObject()
        json.member("job", signal.job.description)
        json.member("name", signal.name)
        json.member("key", signal.key)
        var flaw: String?
        do {
            let status = try await RetryLoop(limit: Self.patience)(isHopeless: { !isOutage($0) }) {
                try await signals.send(signal)
            }
            json.member("status", status.rawValue)
        } catch  where isOutage(error) || error is CancellationError {
            logger.warning("a signal for \(signal.job) returns to its queue: \(error)")
            return consumer.reject([delivery.tag], requeue: true)
        } catch {
            flaw = "\(error)"
            json.member("status", "refused")
            json.member("code", (error as? SignalRefusal)?.reason.rawValue ?? "not_sent")
            json.member("message", "\(error)")
        }
        json.endObject()
        await answer(delivery, json.bytes, flaw: flaw)
    }

    /// - Parameter flaw: what the answer refuses, if anything.
    private func answer(_ delivery: AMQPDelivery, _ body: [UInt8], flaw: String?) async {
        guard let replyTo = delivery.properties.replyTo, !replyTo.isEmpty else {
            return await conclude(delivery, flaw: flaw)
        }
        let request = delivery.properties
        let properties = AMQPProperties(
            contentType: "application/json", correlationID: request.correlationID ?? request.messageID,
            messageID: request.messageID.map { "\($0.prefix(utf8Count: 240))/answer" }, type: "gaia.enqueue.answer")
        let message = AMQPMessage(exchange: "", routingKey: replyTo, properties: properties, body: body)
        var failures = 0
        // Retry only the answer. If the request were redelivered, all its jobs would be published again.
        while true {
            let outcome = await publisher.publish([message], within: Self.answerWait)[0]
            switch outcome {
            case .confirmed: return consumer.acknowledge([delivery.tag])
            case .refused where isWorthRetrying(ExactText(replyTo)):
                failures += 1
                if (try? await Task.sleep(for: RetryLoop().pause(afterFailure: failures))) != nil { continue }
            case .unsendable: break
            case _ where outcome.isRefusal(isOpen: publisher.isOpen): break
            default:
                // The request is redelivered and answered again. Its jobs are recognised by their keys.
                logger.warning(
                    "the answer to an enqueue request was not confirmed, so the request is served again: \(outcome)")
                return consumer.reject([delivery.tag], requeue: true)
            }
            logger.error(
                "an enqueue request was served, but the answer to \(replyTo) could not be delivered: \(outcome)")
            return await conclude(delivery, flaw: flaw)
        }
    }

    /// Notes that a reply queue has refused an answer. Only a few requests are served at once, so a client whose queue stays full must
    /// not make each of its requests wait.
    private func isWorthRetrying(_ queue: ExactText) -> Bool {
        let now = ContinuousClock.now
        return refusing.withLock { refusing in
            refusing = refusing.filter { now - $0.value.last < Self.patience * 2 }
            guard refusing[queue] != nil || refusing.count < Self.refusingMax else { return false }
            let first = refusing[queue]?.first ?? now
            refusing[queue] = (first, now)
            return now - first < Self.answerWait
        }
    }

    /// Ends a request whose answer cannot be delivered. If something was refused, the request goes to `gaia.dead` for an
    /// operator.
    private func conclude(_ delivery: AMQPDelivery, flaw: String?) async {
        guard let flaw else { return consumer.acknowledge([delivery.tag]) }
        await refuse(delivery, Rejection(.invalidParameters, flaw))
    }

    private func refuse(_ delivery: AMQPDelivery, _ rejection: Rejection) async {
        await deadLetters.refuse([(delivery, rejection)], of: consumer)
    }
}
