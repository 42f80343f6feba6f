import AMQPClient
import FleetModel

/// The content type of results and events.
let cloudEvent = "application/cloudevents+json"

extension AMQPMessage {
    /// For a result or a reply: its reply queue, or nil if it goes to `gaia.results`.
    package var replyQueue: String? { exchange.isEmpty ? routingKey : nil }
}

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
        // Success has no event, only a result.
        guard let kind = JobEvent(rawValue: state.rawValue) else { return [] }
        let event = job.event(kind, attempt: attempt, details: error, of: self)
        guard job.subject != nil, state != .cancelled else { return [event] }
        return [event, job.subjectEvent(.failed, attempt: attempt, took: nil, of: self)]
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

extension [AMQPMessage] {
    package mutating func setTraceparent(_ traceparent: String?) {
        guard let traceparent else { return }
        for index in indices { self[index].properties.headers[JobHeader.traceparent] = .string(traceparent) }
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
        let (kind, delay, forSubject): (JobEvent?, Duration?, SubjectEvent?) =
            switch self {
            case .succeed, .succeedWithoutOutput: (nil, nil, .done)
            case .retry(_, let delay, _): (.retrying, delay, .retried)
            case .snooze(let delay): (.snoozed, delay, nil)
            case .suspend: (.suspended, nil, nil)
            case .discard: (.discarded, nil, .failed)
            case .cancel: (.cancelled, nil, nil)
            case .markIndeterminate: (.indeterminate, nil, .failed)
            case .handBack, .awaitLimit: (nil, nil, nil)
            }
        var events: [AMQPMessage] = []
        if let kind {
            let error = failure?.with(traceback: nil).document(attempt: attempt, worker: worker)
            events.append(job.event(kind, attempt: attempt, details: error, delay: delay, of: result))
        }
        guard job.subject != nil, let forSubject else { return events }
        let source = forSubject == .failed ? result : nil
        events.append(job.subjectEvent(forSubject, attempt: attempt, took: took, of: source))
        // A slow job is reported once, when it ends.
        if state.isFinal, took > slow { events.append(job.subjectEvent(.slow, attempt: attempt, took: took, of: nil)) }
        return events
    }
}

extension FleetBroker {
    /// How long a result waits for its confirm before it counts as refused. A subscriber's queue without a majority never answers, and
    /// the results behind it wait meanwhile.
    package static let confirmWait: Duration = .seconds(10)
}
