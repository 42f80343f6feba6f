import AMQPClient
import FleetModel

/// The headers that the fleet reads and writes.
package enum JobHeader {
    package static let deadline = "x-gaia-deadline-ms"
    package static let attemptsMax = "x-gaia-max-attempts"
    package static let backoff = "x-gaia-backoff"
    package static let subject = "x-gaia-subject"
    package static let run = "x-gaia-run"
    package static let priority = "x-gaia-priority"
    package static let group = "x-gaia-group"
    package static let groupFailure = "x-gaia-group-failure"
    package static let debounce = "x-gaia-debounce-ms"
    package static let debounceMax = "x-gaia-debounce-max-ms"
    package static let traceparent = "traceparent"
    /// The name that RabbitMQ's interceptor `message_interceptors.incoming.set_header_timestamp` uses.
    package static let publishedAt = "timestamp_in_ms"
    package static let reason = "x-gaia-reason"
    package static let error = "x-gaia-error"
    package static let queue = "x-gaia-queue"
    package static let worker = "x-gaia-worker"
    /// When a worker first parked the message, in milliseconds since 1970.
    package static let parkedAt = "x-gaia-parked-at"
    /// What was removed from a dead letter because it did not fit into a frame.
    package static let shortened = "x-gaia-shortened"
    /// Why a job from the ledger cannot be sent. The message has no payload and only reports this.
    package static let flaw = "x-gaia-flaw"
}

extension AMQPDelivery {
    /// The routing key without the prefix of an urgent job or of a job with a group.
    package var routedType: String {
        for prefix in [FleetBroker.urgentPrefix, FleetBroker.orderedPrefix] where routingKey.hasPrefix(prefix) {
            return String(routingKey.dropFirst(prefix.count))
        }
        return routingKey
    }

    /// When the message was published, in milliseconds since 1970, if it says so. Impossible times are ignored.
    package var publishedAt: Int64? {
        if case .int(let time) = properties.headers[JobHeader.publishedAt] { return 0..<1 << 50 ~= time ? time : nil }
        return properties.timestamp.flatMap { $0 < 1 << 40 ? Int64($0) * 1_000 : nil }
    }

    /// The W3C trace context of the producer. An invalid one is ignored, and is no reason to reject the message.
    package var traceparent: String? {
        guard case .string(let text) = properties.headers[JobHeader.traceparent], Job.flaw(inShortText: text) == nil
        else { return nil }
        return text
    }
}

extension AMQPMessage {
    /// Replaces a job that can never be sent. The new message names the job, and workers reject it with this reason.
    package func note(ofFlaw reason: String) -> AMQPMessage {
        var note = self
        note.body = []
        note.properties = AMQPProperties(
            messageID: properties.messageID, type: properties.type, headers: [JobHeader.flaw: .string(reason)])
        return note
    }
}

extension Job {
    /// The job as a message to `gaia.jobs`.
    ///
    /// - Parameter time: the current time in milliseconds since 1970. It is used to measure the time in the queue.
    package func message(publishedAt time: Int64? = nil) -> AMQPMessage {
        var properties = AMQPProperties()
        properties.contentType = "application/json"
        properties.messageID = key
        properties.type = type.name
        properties.correlationID = correlationID
        properties.replyTo = replyTo
        properties.appID = producer
        if let deadline { properties.headers[JobHeader.deadline] = .int(deadline.milliseconds) }
        if let attemptsMax { properties.headers[JobHeader.attemptsMax] = .int(Int64(attemptsMax)) }
        if let backoff { properties.headers[JobHeader.backoff] = .string(backoff.description) }
        if let subject { properties.headers[JobHeader.subject] = .string(subject) }
        if let run { properties.headers[JobHeader.run] = .string(run) }
        if priority != 0 { properties.headers[JobHeader.priority] = .int(Int64(priority)) }
        if let group {
            properties.headers[JobHeader.group] = .string(group.name)
            if group.onFailure != .block {
                properties.headers[JobHeader.groupFailure] = .string(group.onFailure.rawValue)
            }
            if let debounce = group.debounce {
                properties.headers[JobHeader.debounce] = .int(debounce.quietTime.milliseconds)
                properties.headers[JobHeader.debounceMax] = .int(debounce.delayMax.milliseconds)
            }
        }
        if let time { properties.headers[JobHeader.publishedAt] = .int(time) }
        if let traceparent { properties.headers[JobHeader.traceparent] = .string(traceparent) }
        return AMQPMessage(
            exchange: FleetBroker.jobsExchange, routingKey: routingKey, mandatory: true, properties: properties,
            body: payload)
    }

    package var routingKey: String {
        if group != nil { return FleetBroker.orderedPrefix + type.name }
        return isUrgent ? FleetBroker.urgentPrefix + type.name : type.name
    }

    /// Reads a message from any AMQP client. Checks the properties, but not the payload.
    ///
    /// - Parameter known: returns a known type by its name. Such names are not checked again, and all jobs of the type share one
    ///   string.
    /// - Throws: ``Rejection`` if the message is not a valid job.
    package init(
        _ delivery: AMQPDelivery, payloadBytesMax: Int, known: (String) -> JobType? = { _ in nil }
    ) throws(Rejection) {
        let properties = delivery.properties
        if delivery.flaws.contains(.oversize) || delivery.bodyBytes > UInt64(payloadBytesMax) {
            throw Rejection(
                .tooLarge,
                "the payload has \(delivery.bodyBytes) bytes; at most \(payloadBytesMax) are allowed "
                    + "(limits.payload_bytes). Store large data elsewhere and let the job fetch it")
        }
        if case .string(let flaw)? = properties.headers[JobHeader.flaw] {
            throw Rejection(.malformed, "this job does not fit into a message: \(flaw)")
        }
        if delivery.flaws.contains(.invalidUTF8) {
            throw Rejection(.malformed, "a property has bytes that are not UTF-8; send properties as UTF-8")
        }
        if delivery.flaws.contains(.headersTooDeep) {
            throw Rejection(.malformed, "the header table nests too deeply; remove the nested headers")
        }
        let isUrgent = delivery.routingKey.hasPrefix(FleetBroker.urgentPrefix)
        let name = properties.type ?? delivery.routedType
        let type: JobType
        do {
            type = try known(name) ?? JobType(validating: name)
        } catch {
            throw Rejection(.unknownType, "the message property 'type' must name a job type: \(error)")
        }
        guard let key = properties.messageID else {
            throw Rejection(
                .missingKey, "the message has no message_id; set it to the job's idempotency key")
        }
        if let flaw = Job.flaw(inKey: key) { throw Rejection(.missingKey, "message_id: \(flaw)") }
        for (name, value) in [
            ("reply_to", properties.replyTo), ("correlation_id", properties.correlationID),
            ("app_id", properties.appID),
        ] {
            if let value, let flaw = Job.flaw(inShortText: value) { throw Rejection(.malformed, "\(name) \(flaw)") }
        }
        self.init(
            type: type, key: key, payload: delivery.body, replyTo: properties.replyTo,
            correlationID: properties.correlationID,
            subject: try Self.text(JobHeader.subject, properties.headers),
            traceparent: delivery.traceparent,
            deadline: try Self.number(JobHeader.deadline, 1...Int64(1) << 42, properties.headers)
                .map { .milliseconds($0) },
            attemptsMax: try Self.number(
                JobHeader.attemptsMax, 1...Int64(RetryPolicy.attemptsCeiling), properties.headers
            ).map { Int($0) },
            backoff: try Self.backoff(properties.headers), isUrgent: isUrgent,
            run: try Self.text(JobHeader.run, properties.headers), producer: properties.appID)
        if let flaw = Job.flaw(inRun: run) { throw Rejection(.malformed, "the header \(JobHeader.run): \(flaw)") }
        try readOrder(of: delivery)
    }

    private mutating func readOrder(of delivery: AMQPDelivery) throws(Rejection) {
        let headers = delivery.properties.headers
        let name = try Self.text(JobHeader.group, headers)
        // The consumers of a subsystem's queue compete, so they do not know the order of arrival.
        guard delivery.routingKey.hasPrefix(FleetBroker.orderedPrefix) == (name != nil) else {
            throw Rejection(
                .malformed,
                name == nil
                    ? "the header \(JobHeader.group) is missing; set it, or use the routing key \(type)"
                    : "a job with the header \(JobHeader.group) must have the routing key \(FleetBroker.orderedPrefix)\(type)"
            )
        }
        let times = 1...JobGroup.Debounce.timeMax.milliseconds
        let priority = try Self.number(
            JobHeader.priority, Int64(Self.priorities.lowerBound)...Int64(Self.priorities.upperBound), headers)
        let onFailure = try Self.text(JobHeader.groupFailure, headers)
        let debounce = try Self.number(JobHeader.debounce, times, headers)
        let debounceMax = try Self.number(JobHeader.debounceMax, times, headers)
        do {
            try setOrder(
                priority: priority.map { Int($0) }, group: name, onFailure: onFailure,
                debounce: debounce.map { .milliseconds($0) }, debounceMax: debounceMax.map { .milliseconds($0) })
        } catch { throw Rejection(.malformed, error.description) }
    }

    private static func backoff(_ headers: [String: AMQPValue]) throws(Rejection) -> Backoff? {
        guard let value = headers[JobHeader.backoff] else { return nil }
        // No limit of 255 bytes here: a schedule with many pauses can be longer.
        guard case .string(let text) = value else {
            throw Rejection(.malformed, "the header \(JobHeader.backoff) must be a string")
        }
        do { return try Backoff(parsing: text) } catch {
            throw Rejection(.malformed, "the header \(JobHeader.backoff): \(error)")
        }
    }

    private static func number(
        _ name: String, _ range: ClosedRange<Int64>, _ headers: [String: AMQPValue]
    ) throws(Rejection) -> Int64? {
        guard let value = headers[name] else { return nil }
        guard case .int(let number) = value, range.contains(number) else {
            let advice = if case .string = value { "; send it as an integer, not as text" } else { "" }
            throw Rejection(
                .malformed,
                "the header \(name) must be a whole number from \(range.lowerBound) to \(range.upperBound)\(advice)")
        }
        return number
    }

    private static func text(_ name: String, _ headers: [String: AMQPValue]) throws(Rejection) -> String? {
        guard let value = headers[name] else { return nil }
        guard case .string(let text) = value, Job.flaw(inShortText: text) == nil else {
            throw Rejection(.malformed, "the header \(name) must be a string of at most 255 bytes")
        }
        return text
    }
}

/// Why a message cannot be run. It is dead-lettered with this reason.
package struct Rejection: Error, Sendable, Equatable, CustomStringConvertible {
    /// The reason as a stable word, which is also in the header `x-gaia-reason`.
    package enum Reason: String, Sendable, Equatable, CaseIterable {
        case tooLarge = "too-large"
        case malformed = "malformed"
        case unknownType = "unknown-type"
        case missingKey = "missing-key"
        case invalidJSON = "invalid-json"
        case invalidParameters = "invalid-parameters"
        case conflict = "conflict"
        case unroutable = "unroutable"
    }

    package let reason: Reason
    /// What is wrong and what to do about it.
    package let description: String

    package init(_ reason: Reason, _ description: String) {
        self.reason = reason
        self.description = description
    }
}
