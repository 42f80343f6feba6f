import AMQPClient
import FleetModel

/// The content type of results and events.
let cloudEvent = "application/cloudevents+json"

extension JobResult {
    /// The result for all subscribers: exchange `gaia.results`, routing key `<type>.<state>`.
    package func message(correlationID: String?) -> AMQPMessage {
        AMQPMessage(
            exchange: FleetBroker.resultsExchange, routingKey: "\(type).\(state.rawValue)",
            properties: properties(correlationID), body: document)
    }

    /// A copy of the result for the queue in the job's `reply_to`.
    package func reply(to queue: String, correlationID: String?) -> AMQPMessage {
        AMQPMessage(exchange: "", routingKey: queue, properties: properties(correlationID), body: document)
    }

    /// The events of a job that ended without an attempt that could report it. Their ids and their time come from the result, so
    /// they are the same if they are published again.
    package func events(of job: Job) -> [AMQPMessage] {
        guard let kind = JobEvent.Kind(ending: state) else { return [] }
        let event = JobEvent(kind, job: job, attempt: attempt, content: error.map { ("error", $0) }).message(of: self)
        guard job.subject != nil, state != .cancelled else { return [event] }
        return [event, SubjectEvent(kind: .failed, job: job, attempt: attempt).message(of: self)]
    }

    private func properties(_ correlationID: String?) -> AMQPProperties {
        AMQPProperties(
            contentType: cloudEvent, correlationID: correlationID ?? identity.key, messageID: id,
            type: "gaia.job.\(state.rawValue)", appID: "gaia")
    }
}

extension Rejection {
    /// The rejected message for `gaia.dead`, with the reason in its headers. Its expiration is removed, or the broker would drop
    /// it. If it does not fit into a frame, properties are cut and headers removed, and ``JobHeader/shortened`` says which.
    ///
    /// - Parameter frameMax: the largest frame that can be sent, in bytes.
    package func deadLetter(_ delivery: AMQPDelivery, worker: String, frameMax: Int) -> AMQPMessage {
        var properties = delivery.properties
        properties.expiration = nil
        // The broker checks that user_id is the publishing user, which is now our own.
        properties.userID = nil
        let ours: [String: AMQPValue] = [
            JobHeader.reason: .string(reason.rawValue),
            JobHeader.error: .string(String(String.UnicodeScalarView(description.unicodeScalars.prefix(1_000)))),
            JobHeader.queue: .string(delivery.queue),
            JobHeader.worker: .string(worker),
        ]
        properties.headers.merge(ours) { $1 }
        properties.shorten(toFit: frameMax, keeping: Set(ours.keys))
        return AMQPMessage(
            exchange: FleetBroker.deadExchange,
            routingKey: String(delivery.routingKey.prefix(utf8Count: AMQPProperties.textBytesMax)), mandatory: true,
            properties: properties, body: delivery.body)
    }

    /// An event that reports the rejection, and a copy for the message's `reply_to`, if it has one.
    package func notices(_ delivery: AMQPDelivery, worker: String) -> [AMQPMessage] {
        let key = delivery.properties.messageID ?? ""
        // The description can quote the payload, so only the sender gets it.
        func body(message: String?) -> [UInt8] {
            CloudEvent.document(source: worker, type: "job.rejected", subject: key) { json in
                json.member("type", delivery.properties.type ?? delivery.routedType)
                json.member("key", key)
                json.member("state", "rejected")
                json.beginObject("error")
                json.member("code", reason.rawValue)
                if let message { json.member("message", message) }
                json.endObject()
            }
        }
        var event = AMQPMessage.event(
            "job.rejected", body(message: nil),
            correlationID: delivery.properties.correlationID ?? delivery.properties.messageID)
        event.properties.shortenTexts()
        var notices = [event]
        if let queue = delivery.properties.replyTo, !queue.isEmpty, !delivery.flaws.contains(.invalidUTF8) {
            notices.append(
                AMQPMessage(
                    exchange: "", routingKey: queue, properties: event.properties, body: body(message: description)))
        }
        return notices
    }
}

extension AMQPMessage {
    /// - Parameter type: the event's type, which is also the routing key.
    package static func event(_ type: String, _ body: [UInt8], correlationID: String?) -> AMQPMessage {
        let properties = AMQPProperties(
            contentType: cloudEvent, correlationID: correlationID, type: "gaia.\(type)", appID: "gaia")
        return AMQPMessage(exchange: FleetBroker.eventsExchange, routingKey: type, properties: properties, body: body)
    }
}

/// An event about a job, published to `gaia.events`. Nothing can be erased from a stream of events. So it has neither the job's
/// subject nor the message of an error, and a job with a subject reports its progress without the note. The ledger has them.
package struct JobEvent: Sendable {
    package enum Kind: String, Sendable {
        case retrying, snoozed, suspended, progress, discarded, cancelled, indeterminate

        /// The event for a final state. Nil for success, which only has a result.
        package init?(ending state: JobState) {
            switch state {
            case .discarded: self = .discarded
            case .cancelled: self = .cancelled
            case .indeterminate: self = .indeterminate
            default: return nil
            }
        }
    }

    let kind: Kind
    let job: Job
    let attempt: Int
    let content: (name: StaticString, json: String)?
    let delay: Duration?

    /// - Parameter content: an additional member of the event's data: its name and JSON text.
    package init(
        _ kind: Kind, job: Job, attempt: Int, content: (name: StaticString, json: String)? = nil, delay: Duration? = nil
    ) {
        self.kind = kind
        self.job = job
        self.attempt = attempt
        self.content = content
        self.delay = delay
    }

    /// - Parameter result: the stored result that the event comes from, if it does. Without one, each call makes a new event.
    package func message(of result: JobResult? = nil) -> AMQPMessage {
        let type = "job.\(kind.rawValue)"
        let body = CloudEvent.document(
            id: result.map { "\($0.id)/\(type)" }, source: job.type.subsystem, type: type, subject: job.key,
            time: result?.finishedAt
        ) { json in
            json.member("type", job.type.name)
            json.member("key", job.key)
            json.member("attempt", attempt)
            if let delay { json.member("retry_in_ms", delay.milliseconds) }
            guard let content else { return }
            let hidden = kind != .progress ? "message" : job.subject == nil ? nil : "note"
            // An error that was damaged by hand must not hold back the event.
            let members = (try? JSONValue(Array(content.json.utf8)))?.members ?? [:]
            json.member(content.name, json: JSONValue.object(members.filter { $0.key != hidden }).text())
        }
        return .event(type, body, correlationID: job.correlationID ?? job.key)
    }
}

extension Settlement {
    /// The events of an attempt that ended like this.
    ///
    /// - Parameters:
    ///   - took: the job's age at the end of the attempt.
    ///   - slow: a job with a subject that took longer causes a `SubjectEvent` of the kind `slow`.
    ///   - result: gives the events their ids, so that they match the copies that the leader can publish.
    package func events(
        _ job: Job, attempt: Int, worker: String, took: Duration, slow: Duration, result: JobResult? = nil
    ) -> [AMQPMessage] {
        let (kind, delay): (JobEvent.Kind?, Duration?) =
            switch self {
            case .retry(_, let delay, _): (.retrying, delay)
            case .snooze(let delay): (.snoozed, delay)
            case .suspend: (.suspended, nil)
            case .awaitLimit: (nil, nil)
            case .succeed, .discard, .cancel, .markIndeterminate, .handBack: (JobEvent.Kind(ending: state), nil)
            }
        var events: [AMQPMessage] = []
        if let kind {
            let error = failure?.document(attempt: attempt, worker: worker)
            let event = JobEvent(kind, job: job, attempt: attempt, content: error.map { ("error", $0) }, delay: delay)
            events.append(event.message(of: result))
        }
        guard job.subject != nil else { return events }
        return events
            + SubjectEvent.Kind.kinds(of: self, slow: took > slow).map {
                SubjectEvent(kind: $0, job: job, attempt: attempt, took: took).message(of: $0 == .failed ? result : nil)
            }
    }
}
