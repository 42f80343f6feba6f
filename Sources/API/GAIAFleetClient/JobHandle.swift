import FleetModel

/// A job that was sent. The client keeps its result for as long as you keep the handle, so you can wait late, and more than once.
public struct JobHandle<Parameters: JobParameters>: Sendable {
    /// Subsystem and key, as `gaia job show` takes them.
    public let identity: JobIdentity
    let result: PendingResult
    let transport: any JobTransport

    /// Sends a signal to the job: see ``FleetClient/signal(_:to:payload:key:)``.
    public func signal(_ name: String, payload: some Encodable = Bool?.none, key: String? = nil) async throws {
        try await transport.signal(name, to: identity, payload: payload, key: key)
    }

    /// Waits until the job has ended, and returns its output as JSON. A timeout or a cancelled task ends only the wait, not the job.
    ///
    /// - Throws: ``FleetClientError`` if the job did not succeed, its output is removed, or the time is over; `CancellationError`.
    @discardableResult
    public func output(within limit: Duration) async throws -> RawJSON {
        guard let body = try await result(limit) else { throw FleetClientError.timedOut(identity) }
        return try ResultMessage(body, of: identity).output
    }
}

extension JobHandle where Parameters: JobWithOutput {
    /// The same as ``output(within:)``, but it decodes the output.
    public func value(within limit: Duration) async throws -> Parameters.Output {
        try ResultMessage.decode(try await output(within: limit), of: identity)
    }
}

extension Array {
    /// Waits for all jobs, and returns their outputs in the same order.
    ///
    /// - Parameter limit: for all jobs together.
    /// - Throws: the error of the first job in the list that has no output. You can still ask each handle.
    public func values<Parameters: JobWithOutput>(within limit: Duration) async throws -> [Parameters.Output]
    where Element == JobHandle<Parameters> {
        let began = ContinuousClock.now
        var values: [Parameters.Output] = []
        for handle in self { values.append(try await handle.value(within: limit - began.duration(to: .now))) }
        return values
    }
}

/// Why a job was not sent, or has no output. The description says what to do.
public enum FleetClientError: Error, Sendable, Equatable, CustomStringConvertible {
    /// A job's parameters, key or options are not valid. Nothing was sent.
    case invalid(String)
    /// The fleet has not confirmed these jobs, for these reasons. It has the other jobs of the call.
    case notSent([JobIdentity: String])
    /// The broker or the dispatcher did not answer, or the client has stopped.
    case unavailable(String)
    /// The fleet cannot run the job, so do not send it again unchanged. `reason` is a word such as `conflict` or `unknown-type`. If a
    /// wait throws this, the message is in `gaia.dead`. If `send` throws it, the fleet can have other jobs of the call.
    case rejected(JobIdentity, reason: String, message: String)
    /// The job has ended as `discarded`, `cancelled` or `indeterminate`. Code and message are those of its last error.
    case failed(JobIdentity, JobState, code: String, message: String)
    /// The job has succeeded earlier, and retention has removed its output. It does not run again.
    case outputRemoved(JobIdentity)
    /// The result did not arrive in time. The job continues.
    case timedOut(JobIdentity)
    /// The result arrived, but it cannot be decoded.
    case unreadable(JobIdentity, String)

    /// What went wrong, for people.
    public var description: String {
        switch self {
        case .invalid(let text), .unavailable(let text): text
        case .notSent(let reasons):
            "the fleet has not confirmed \(reasons.count) of the jobs; you can send them again with the same keys"
                + (reasons.min { $0.key < $1.key }.map { ". \($0.key): \($0.value)" } ?? "")
        case .rejected(let job, let reason, let message): "\(job) was rejected (\(reason)): \(message)"
        case .failed(let job, let state, let code, let message): "\(job) is \(state.rawValue): \(code): \(message)"
        case .outputRemoved(let job):
            "\(job) has succeeded, but retention has removed its output; to run it again, use another key"
        case .timedOut(let job):
            "no result for \(job) in time; the job continues; to see what it is waiting for: \(shell: "gaia job explain \(job)")"
        case .unreadable(let job, let reason):
            "the result of \(job) cannot be read: \(reason); look at the job: \(shell: "gaia job show \(job)")"
        }
    }
}

/// Reads the body of a result, or of a rejection.
package struct ResultMessage: Sendable {
    /// A final state, or `rejected`.
    package let outcome: String
    /// The member `data` of the CloudEvent.
    package let data: RawJSON
    private let identity: JobIdentity

    package init(_ body: [UInt8], of identity: JobIdentity) throws {
        // Not normalised, so that the output stays as the handler wrote it.
        guard let data = RawJSON(unchecked: String(decoding: body, as: UTF8.self))["data"],
            let outcome = data["state"]?.string
        else { throw FleetClientError.unreadable(identity, "the reply is not a result") }
        (self.outcome, self.data, self.identity) = (outcome, data, identity)
    }

    /// - Throws: ``FleetClientError`` unless the job has succeeded.
    package var output: RawJSON {
        get throws {
            let state = JobState(rawValue: outcome)
            if data["details_removed"] != nil { throw FleetClientError.outputRemoved(identity) }
            if state == .succeeded { return data["output"] ?? RawJSON(unchecked: "null") }
            let (code, message) = (data["error"]?["code"]?.string ?? "", data["error"]?["message"]?.string ?? "")
            guard let state else { throw FleetClientError.rejected(identity, reason: code, message: message) }
            throw FleetClientError.failed(identity, state, code: code, message: message)
        }
    }

    package static func decode<Output: Decodable>(_ output: RawJSON, of identity: JobIdentity) throws -> Output {
        do { return try PayloadCoding.decode(Output.self, from: Array(output.text.utf8)) } catch {
            throw FleetClientError.unreadable(identity, "its output is not a valid \(Output.self): \(error)")
        }
    }
}
