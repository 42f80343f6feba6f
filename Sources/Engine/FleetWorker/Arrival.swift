import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// A received job: a parsed delivery for which this worker has a handler. It is a class, because it is passed around a lot, and
/// copies of its many strings and arrays would be expensive.
package final class Arrival: Sendable {
    package let job: Job
    package let identity: JobIdentity
    /// The payload as normalised JSON, as the ledger stores it.
    package let payload: String
    let definition: JobDefinition
    let run: JobDefinition.Prepared
    /// Without its body.
    let delivery: AMQPDelivery
    let delivered = ContinuousClock.now
    /// The metrics of its type.
    let metrics: JobMetrics.OfType
    /// How long it was in the broker's queue, by the clocks of two machines; nil if the message has no time.
    let queued: Duration?

    /// Parses a delivery. Nothing has been claimed yet, so an invalid message does not use up its key. You can send a corrected
    /// message with the same key.
    ///
    /// - Parameter definitions: the handlers of this worker, by type name. One under the name of a subsystem takes all its types.
    /// - Throws: why no handler can run the message.
    package init(
        _ delivery: AMQPDelivery, definitions: [String: JobDefinition], metrics: JobMetrics, payloadBytesMax: Int
    ) throws(Rejection) {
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
                    + "; correct the type, or deploy workers with this handler and replay the message")
        }
        let payload: String
        do {
            payload = try RawJSON(job.payload).text
        } catch {
            throw Rejection(.invalidJSON, error.description)
        }
        do {
            run = try definition.prepare(job.payload)
        } catch {
            throw Rejection(
                .invalidParameters,
                "the payload is not a valid \(job.type): \(error); gaia types \(job.type) prints the schema")
        }
        // Only `payload` is needed from here on. Keeping the bytes too would double the memory.
        job.payload = []
        var delivery = delivery
        delivery.body = []
        queued = delivery.publishedAt.map { max(.zero, .milliseconds(WallClock.milliseconds - $0)) }
        self.job = job
        identity = job.identity
        self.payload = payload
        self.definition = definition
        self.metrics = metrics.of(definition.type)
        self.delivery = delivery
    }

    package var tag: AMQPDeliveryTag { delivery.tag }

    /// The delivery with its body, for `gaia.dead`. The body is the normalised JSON, not the original bytes.
    var whole: AMQPDelivery {
        var delivery = delivery
        delivery.body = Array(payload.utf8)
        return delivery
    }

    var claim: ClaimRequest {
        ClaimRequest(
            job: job, payload: payload, attemptsMax: job.attemptsMax ?? definition.retry.attemptsMax,
            isRepeatable: run.isRepeatable)
    }
}
