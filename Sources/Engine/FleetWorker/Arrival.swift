import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Names a delivery, to settle it.
package enum DeliveryTag: Sendable, Hashable {
    case message(AMQPDeliveryTag)
    case backlog(BacklogDelivery)

    package var message: AMQPDeliveryTag? { if case .message(let tag) = self { tag } else { nil } }
    package var backlog: BacklogDelivery? { if case .backlog(let delivery) = self { delivery } else { nil } }

    /// Whether this is a message, and the other delivery is gone: returned, or lost with an earlier connection.
    // Swift 6.3 crashes when it inlines this.
    @inline(never)
    func canReplace(_ other: DeliveryTag?) -> Bool {
        switch (self, other) {
        case (.message, nil): true
        case (.message(let new), .message(let old)?): old.channel == new.channel && old.generation < new.generation
        default: false
        }
    }
}

/// A received job: a parsed delivery for which this worker has a handler. It is a class, because it is passed around a lot, and
/// copies of its many strings and arrays would be expensive.
package final class Arrival: Sendable {
    package let job: Job
    package let identity: JobIdentity
    /// The payload as normalised JSON, as the ledger stores it.
    package let payload: String
    let definition: JobDefinition
    let run: JobDefinition.Prepared
    package let tag: DeliveryTag
    /// Without its body. Nil if the job was picked from the backlog.
    private let message: AMQPDelivery?
    let delivered = ContinuousClock.now
    /// The metrics of its type.
    let metrics: JobMetrics.OfType
    /// How long it waited in the backlog or the broker's queue; nil if unknown. Queue time compares the clocks of two machines.
    let queued: Duration?
    /// The time in its message, in milliseconds since 1970.
    let publishedAt: Int64?
    let delay: Duration?
    /// Whether this worker cannot run the job, and only stores it in the backlog.
    let isForOtherWorker: Bool

    /// Parses a delivery. Nothing has been claimed yet, so an invalid message does not use up its key. You can send a corrected
    /// message with the same key.
    ///
    /// - Parameter definitions: the handlers of this worker, by type name. One under the name of a subsystem takes all its types.
    /// - Throws: why no handler can run the message.
    package init(
        _ delivery: AMQPDelivery, definitions: [String: JobDefinition], metrics: JobMetrics, payloadBytesMax: Int,
        isForOtherWorker: Bool = false, ignoringStrays: Bool = false
    ) throws(Rejection) {
        self.isForOtherWorker = isForOtherWorker
        var handler: JobDefinition?
        var job = try Job(delivery, payloadBytesMax: payloadBytesMax) { name in
            handler = definitions[name]
            return handler?.type
        }
        guard let definition = handler ?? definitions[job.type.subsystem] else {
            let closest = KnownTypes(types: definitions.keys).closest(to: job.type.name)
            let hint = closest.map { ", did you mean \($0)?" } ?? ";"
            throw Rejection(
                .unknownType,
                "this worker has no handler for the type '\(job.type)'\(hint) it has handlers for "
                    + definitions.keys.sorted().joined(separator: ", ")
                    + "; correct the type, or deploy workers with this handler and retry the message")
        }
        let payload: String
        do {
            payload = try RawJSON(job.payload).text
        } catch {
            throw Rejection(.invalidJSON, error.description)
        }
        run = try Self.prepare(job, definition, ignoringStrays)
        delay = try delivery.delay(before: &job.expiry)
        // Only `payload` is needed from here on. Keeping the bytes too would double the memory.
        job.payload = []
        var delivery = delivery
        delivery.body = []
        publishedAt = delivery.publishedAt
        queued = publishedAt.map { max(.zero, .milliseconds(WallClock.milliseconds - $0)) }
        self.job = job
        identity = job.identity
        self.payload = payload
        self.definition = definition
        self.metrics = metrics.of(definition.type)
        (tag, message) = (.message(delivery.tag), delivery)
    }

    /// Parses a job that was picked from the backlog.
    ///
    /// - Throws: why its handler cannot run it.
    package init(
        _ taken: TakenJob, definitions: [String: JobDefinition], metrics: JobMetrics, ignoringStrays: Bool = false
    ) throws(Rejection) {
        var job = taken.job
        guard let definition = definitions[job.type.name] else {
            throw Rejection(.unknownType, "this worker has no handler for the type '\(job.type)'")
        }
        run = try Self.prepare(job, definition, ignoringStrays)
        payload = String(decoding: job.payload, as: UTF8.self)
        job.payload = []
        (publishedAt, delay, queued, isForOtherWorker) = (nil, nil, taken.isNew ? taken.age : nil, false)
        self.job = job
        identity = job.identity
        self.definition = definition
        self.metrics = metrics.of(definition.type)
        (tag, message) = (.backlog(taken.delivery), nil)
    }

    private static func prepare(_ job: Job, _ definition: JobDefinition, _ ignoringStrays: Bool) throws(Rejection)
        -> JobDefinition.Prepared
    {
        do {
            return try definition.prepare(job.payload, ignoringStrays: ignoringStrays)
        } catch {
            throw Rejection(
                .invalidParameters,
                "the payload is not a valid \(job.type): \(error); \(shell: "gaia types \(job.type)") prints the schema"
            )
        }
    }

    /// Without its body.
    var delivery: AMQPDelivery { message ?? AMQPDelivery(describing: job) }

    /// The delivery with its body, for `gaia.dead`. The body is the normalised JSON, not the original bytes.
    var whole: AMQPDelivery {
        var delivery = delivery
        delivery.body = Array(payload.utf8)
        return delivery
    }

    /// A message that repeats this job.
    var repeated: AMQPMessage? {
        guard message == nil else { return DeadLetter(whole).original }
        var job = job
        job.payload = Array(payload.utf8)
        return job.message()
    }

    var claim: ClaimRequest {
        ClaimRequest(
            job: job, payload: payload, attemptsMax: job.attemptsMax ?? definition.retry.attemptsMax,
            isRepeatable: run.isRepeatable, publishedAt: publishedAt, delay: delay,
            isStored: message.map { $0.properties.headers[JobHeader.stored] != nil } ?? true)
    }
}

extension AMQPDelivery {
    /// Describes a picked job to the code that traces and refuses messages. Its tag belongs to no connection.
    init(describing job: Job) {
        let message = job.message()
        self.init(
            tag: AMQPDeliveryTag(generation: 0, channel: 0, value: 0), queue: FleetBroker.jobsQueue(job.type.subsystem),
            exchange: message.exchange, routingKey: job.type.name, redelivered: false, properties: message.properties,
            body: message.body, bodyBytes: UInt64(message.body.count))
    }
}
