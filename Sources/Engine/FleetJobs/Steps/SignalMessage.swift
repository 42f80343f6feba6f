/// A message to a job, which its handler waits for by name. As a request to the dispatcher:
///
/// ```json
/// {"signal": {"job": "shop/order-17", "name": "approved", "payload": {"by": "ada"}, "key": "approval-4711"}}
/// ```
package struct SignalMessage: Sendable, Equatable {
    package let job: JobIdentity
    package let name: String
    package let payload: RawJSON
    /// Makes a repeat harmless.
    package let key: String

    /// - Parameter key: without one, the name is the key, so the job gets this signal once.
    package init(_ name: String, to job: JobIdentity, payload: RawJSON? = nil, key: String? = nil) {
        (self.job, self.name, self.payload, self.key) = (job, name, payload ?? RawJSON(unchecked: "null"), key ?? name)
    }

    /// What is wrong with it, or nil. The ledger also knows which subsystems exist.
    package var flaw: String? {
        if let flaw = StepLimit.flaw(inName: name) { return flaw }
        if !JobType.isSubsystem(job.subsystem) || Job.flaw(inKey: job.key) != nil {
            return "the signal '\(name)' needs its job as SUBSYSTEM/KEY"
        }
        if Job.flaw(inKey: key) != nil { return "the signal '\(name)' needs a key of 1 to 200 bytes of printable text" }
        let bytes = payload.text.utf8.count
        guard bytes > StepLimit.signalBytes else { return nil }
        return "the signal '\(name)' has a payload of \(bytes) bytes, and the limit is \(StepLimit.signalBytes); "
            + "send a reference instead"
    }

    /// Reads a request to the dispatcher. Nil if it has no member `signal`.
    package init?(request: RawJSON) throws(InvalidJobDocument) {
        guard let members = request.members, let signal = members.first(where: { $0.name == "signal" }) else {
            return nil
        }
        guard members.count == 1 else { throw InvalidJobDocument("a request with 'signal' can have no other member") }
        let fields = try DocumentFields(
            signal.value.text[...].utf8, of: "a signal", known: ["job", "name", "payload", "key"],
            otherwise: "'signal' must be a JSON object")
        guard let name = try fields.string("name") else { throw InvalidJobDocument("'name' is missing") }
        guard let text = try fields.string("job"), let job = JobIdentity(text) else {
            throw InvalidJobDocument("a signal needs 'job', as SUBSYSTEM/KEY")
        }
        self.init(name, to: job, payload: signal.value["payload"], key: try fields.string("key"))
    }

    /// The request to the dispatcher.
    package var request: [UInt8] {
        JSONWriter.object { json in
            json.beginObject("signal")
            json.member("job", job.description)
            json.member("name", name)
            json.member("payload", json: payload.text)
            json.member("key", key)
            json.endObject()
        }.bytes
    }
}

/// The ledger has the signal.
package enum SignalAnswer: String, Sendable, Codable, CaseIterable {
    case sent
    /// It had it before.
    case duplicate
}

/// Why a signal was not stored. The description names the signal and the remedy.
package struct SignalRefusal: Error, Sendable, Equatable, CustomStringConvertible {
    /// The raw value is the `code` over AMQP and HTTP.
    package enum Reason: String, Sendable {
        case invalid = "invalid_signal"
        /// The key belongs to a signal with another name or payload.
        case conflict = "key_conflict"
        case ended = "job_ended"
        /// The job has too many signals that it has not read.
        case full = "too_many_signals"
        /// An open transaction has sent a signal with this key.
        case busy = "key_locked"
    }

    package let reason: Reason
    package let description: String

    package init(_ reason: Reason, _ description: String) { (self.reason, self.description) = (reason, description) }
}
