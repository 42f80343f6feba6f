import FleetJobs
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// One job. Its methods throw ``FleetClientError``, or `CancellationError`.
///
/// The handle from `send` gets the job's result over the broker. It keeps that result, so you can wait late, and more than once. A
/// handle of a job that was sent in a transaction, found by its key, or retried through the handle, asks `gaia web` instead. That
/// needs `WebAccess`, like ``status()``, ``cancel(reason:)`` and ``retry(payload:patch:repeating:confirm:)``.
public final class JobHandle<Parameters>: Sendable {
    /// Subsystem and key, as `gaia job show` takes them.
    public let identity: JobIdentity
    /// Whether `send` has created the job, or has repeated an earlier one.
    public let arrival: JobArrival
    /// Nil if the result must be read from the ledger.
    private let reply: Mutex<PendingResult?>
    private let transport: any JobTransport

    init(_ identity: JobIdentity, sent: SentJob? = nil, transport: any JobTransport) {
        self.identity = identity
        arrival = sent?.arrival ?? .unknown
        reply = Mutex(sent?.result)
        self.transport = transport
    }

    /// Sends a signal to the job, and returns when the ledger has it. The job need not exist yet. It needs a running dispatcher.
    ///
    /// - Parameters:
    ///   - signal: the signal that the handler waits for.
    ///   - payload: what the handler gets, with at most 256 KiB as JSON.
    ///   - key: makes a repeat harmless. Without one, the job gets a signal of this name only once.
    /// - Throws: `rejected` if the job has ended or the key belongs to another signal. After `unavailable`, send the same signal again.
    public func signal<Payload: Encodable>(_ signal: JobSignal<Payload>, _ payload: Payload, key: String? = nil)
        async throws
    {
        let json = try RawJSON(encoding: payload, as: "the payload of the signal '\(signal.name)'")
        try await send(signal.name, json, key: key)
    }

    /// Sends a signal without a payload, in the same way as ``signal(_:_:key:)``.
    public func signal(_ signal: JobSignal<Void>, key: String? = nil) async throws {
        try await send(signal.name, nil, key: key)
    }

    private func send(_ name: String, _ json: RawJSON?, key: String?) async throws {
        let signal = SignalMessage(name, to: identity, payload: json, key: key)
        if let flaw = signal.flaw { throw FleetClientError.invalid(flaw) }
        try await transport.send(signal)
    }

    /// What the ledger knows of the job. It needs the grant `read:` or `view`.
    ///
    /// - Returns: nil if the ledger does not have the job. That includes a job that is still only in its queue.
    public func status() async throws -> JobStatus? {
        guard let record = try await transport.record(of: identity) else { return nil }
        guard let state = JobState(rawValue: record["state"]?.string ?? "") else {
            throw FleetClientError.unreadable(identity, "its record has no known state")
        }
        return JobStatus(state: state, attempt: Int(record["attempt"]?.text ?? "") ?? 0, record: record)
    }

    /// Cancels the job, also if it is still in its queue. It needs the grant `cancel:`. A handler that runs can still succeed, so wait for
    /// the job to see its outcome.
    ///
    /// - Parameter reason: is part of the job's result.
    /// - Throws: `refused` if the job has ended.
    public func cancel(reason: String? = nil) async throws {
        _ = try await transport.request("DELETE", identity.path + (reason.map { "?reason=\($0.percentEncoded)" } ?? ""))
    }

    /// Moves a delayed job to another time. A job that waits for other jobs still waits for them.
    ///
    /// It needs the grants `cancel:` and `enqueue:`. To move the next attempt of a job that has started, you need `operate` too.
    ///
    /// - Parameter time: at most ten years from now. A time in the past means now.
    /// - Throws: `refused` if the job is due, runs, waits in a step or has ended, or if it would miss its expiry or its deadline.
    public func reschedule(to time: Date) async throws {
        guard let text = RFC3339.text(time), time.timeIntervalSinceNow <= JobDocument.delayMax / Duration.seconds(1)
        else {
            throw FleetClientError.invalid("the new time of \(identity) must be at most ten years from now")
        }
        try await transport.reschedule(identity, to: text, after: nil)
    }

    /// Does the same as ``reschedule(to:)``.
    ///
    /// - Parameter delay: how long from now the job waits, from zero to ten years.
    public func reschedule(after delay: Duration) async throws {
        guard delay >= .zero, delay <= JobDocument.delayMax else {
            throw FleetClientError.invalid("the new delay of \(identity) must be from zero to ten years")
        }
        try await transport.reschedule(identity, to: nil, after: delay)
    }

    /// Runs a discarded, cancelled or indeterminate job again. It keeps its succeeded steps. It needs the grant `operate`.
    ///
    /// - Parameters:
    ///   - payload: new parameters. This and `patch` also need the grants `enqueue:` and `read:`.
    ///   - patch: instead of `payload`, an object whose members replace those of the parameters.
    ///   - steps: succeeded steps that run again.
    ///   - confirm: must be true if the retry repeats something that may have had its effect.
    /// - Returns: the job's `state`, and the `plan` of the retry.
    @discardableResult
    public func retry(
        payload: (any Encodable)? = nil, patch: (any Encodable)? = nil, repeating steps: [String] = [],
        confirm: Bool = false
    ) async throws -> RawJSON {
        // The reply has the result from before the retry. A request without an answer can have had its effect too.
        var isUnchanged = false
        defer { if !isUnchanged { reply.withLock { $0 = nil } } }
        do {
            return try await transport.request(
                "POST", identity.path + "/retry",
                ["payload": payload, "patch": patch, "repeat": steps, "confirm": confirm])
        } catch {
            switch error as? FleetClientError {
            case .invalid?, .refused?: isUnchanged = true
            default: break
            }
            throw error
        }
    }

    /// Waits until the job has ended, and returns its output as JSON. A timeout or a cancelled task ends only the wait, not the job.
    ///
    /// - Throws: ``FleetClientError`` if the job did not succeed, its output is removed, or the time is over; `CancellationError`.
    @discardableResult
    public func output(within limit: Duration) async throws -> RawJSON {
        let result = reply.withLock { $0 } ?? transport.result(of: identity)
        guard let body = try await result(limit) else { throw FleetClientError.timedOut(identity) }
        return try ResultMessage(body, of: identity).output
    }
}

/// Whether `send` has created a job. A repeat changes nothing, so its options have no effect. For example, the job keeps its first delay,
/// and a cancelled job stays cancelled.
///
/// ```swift
/// let job = try await client.send(Greet(name: "Ada"), key: "greet-ada", options: JobOptions(delay: .hours(2)))
/// if job.arrival == .repeated(.scheduled) { try await job.reschedule(after: .hours(2)) }
/// ```
public enum JobArrival: Sendable, Equatable {
    /// The ledger did not have the job, and has stored it with these options.
    case new
    /// The ledger had the job already, in this state. A transaction does not tell the state, so it is nil there. If a connection breaks
    /// during `send`, the job can be a repeat of that same call.
    case repeated(JobState?)
    /// This is no failure: the sender has not asked the ledger. A job without a delay, expiry, priority, group or `after` goes directly to its queue, so
    /// that it needs no database. It runs once in either case. A handle that was found by its key has this value too.
    case unknown
}

/// What the ledger knows of a job.
public struct JobStatus: Sendable {
    /// The job's state.
    public let state: JobState
    /// How many attempts it has used.
    public let attempt: Int
    /// All that `gaia job show --json` prints, such as its `progress`, `steps` and `errors`.
    public let record: RawJSON
}

extension JobHandle where Parameters: JobParameters, Parameters.Output: Decodable {
    /// The same as ``output(within:)``, but it decodes the output.
    public func value(within limit: Duration) async throws -> Parameters.Output {
        try ResultMessage.decode(try await output(within: limit), of: identity)
    }
}

extension JobHandle where Parameters: JobParameters, Parameters.Output == Void {
    /// Waits until a job without an output has succeeded. It throws the errors of ``output(within:)``.
    public func value(within limit: Duration) async throws { try await output(within: limit) }
}

extension Array {
    /// Waits for all jobs, and returns their outputs in the same order.
    ///
    /// - Parameter limit: for all jobs together.
    /// - Throws: the error of the first job in the list that has no output. You can still ask each handle.
    public func values<Parameters: JobParameters>(within limit: Duration) async throws -> [Parameters.Output]
    where Element == JobHandle<Parameters>, Parameters.Output: Decodable {
        let began = ContinuousClock.now
        var values: [Parameters.Output] = []
        for handle in self { values.append(try await handle.value(within: limit - began.duration(to: .now))) }
        return values
    }

    /// Waits until all jobs have succeeded, if their type has no output.
    public func values<Parameters: JobParameters>(within limit: Duration) async throws
    where Element == JobHandle<Parameters>, Parameters.Output == Void {
        let began = ContinuousClock.now
        for handle in self { try await handle.output(within: limit - began.duration(to: .now)) }
    }
}

/// Why a job was not sent, or has no output. The description says what to do.
public enum FleetClientError: Error, Sendable, Equatable, CustomStringConvertible {
    /// A job's parameters, key or options are not valid, or its payload is too large. Nothing was sent.
    case invalid(String)
    /// The fleet has not confirmed these jobs, for these reasons. It has the other jobs of the call.
    case notSent([JobIdentity: String])
    /// The broker, the dispatcher or `gaia web` did not answer, or the client has stopped meanwhile.
    case unavailable(String)
    /// The fleet cannot run the job, so do not send it again unchanged. `reason` is a word such as `conflict` or `unknown-type`. If a
    /// wait throws this, the message is in `gaia.dead`. If `send` throws it, the fleet can have other jobs of the call.
    case rejected(JobIdentity, reason: String, message: String)
    /// `gaia web` has refused the request, for example because the token lacks a grant. docs/reference/errors.md lists the codes.
    case refused(code: String, message: String)
    /// The job has ended as `discarded`, `cancelled` or `indeterminate`. Code and message are those of its last error.
    case failed(JobIdentity, JobState, code: String, message: String)
    /// The job has succeeded earlier, and retention has removed its output. It does not run again.
    case outputRemoved(JobIdentity)
    /// The job has succeeded, but its output could not be stored, for example because it is too large. It does not run again.
    case outputNotStored(JobIdentity, reason: String)
    /// The result did not arrive in time. The job continues.
    case timedOut(JobIdentity)
    /// The result arrived, but it cannot be decoded.
    case unreadable(JobIdentity, String)

    /// What went wrong, for people.
    public var description: String {
        switch self {
        case .invalid(let text), .unavailable(let text), .refused(_, let text): text
        case .notSent(let reasons):
            "the fleet has not confirmed \(reasons.count) of the jobs; you can send them again with the same keys"
                + (reasons.min { $0.key < $1.key }.map { ". \($0.key): \($0.value)" } ?? "")
        case .rejected(let job, let reason, let message): "\(job) was rejected (\(reason)): \(message)"
        case .failed(let job, let state, let code, let message):
            "\(job) is \(state.rawValue): \(code == state.rawValue ? "" : "\(code): ")\(message)"
        case .outputNotStored(let job, let reason): "\(job) has succeeded, but its output was not stored: \(reason)"
        case .outputRemoved(let job):
            "\(job) has succeeded, but retention has removed its output; to run it again, use another key"
        case .timedOut(let job):
            "no result for \(job) in time, which cancels nothing; to see whether it exists and what it waits for: \(shell: "gaia job explain \(job)")"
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
            if let reason = data["output_error"]?.string {
                throw FleetClientError.outputNotStored(identity, reason: reason)
            }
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
