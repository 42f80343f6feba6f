// What a handler sees of durable steps. `AttemptSteps` has the rules of an attempt, and docs/how-to/steps.md is the guide.

/// The step that a body runs in.
public struct JobStep: Sendable, Equatable {
    /// The job, as `SUBSYSTEM/KEY`.
    public let job: String
    /// The fencing token of the attempt. Pass ``job``, this token and ``name`` to `gaia.record_step`.
    public let token: Int64
    /// The name of the step.
    public let name: String
    /// Pass this to services that accept such a key. It is the same in all attempts, and no other step has it. It is
    /// `SUBSYSTEM/KEY/NAME`, until an operator repeats the step or changes the job's payload.
    public let idempotencyKey: String
}

/// Ends an attempt so that the job can continue later: it waits for a sleep, a signal or a call, or its worker stops.
///
/// This is not a failure. Let it pass, and do not log it as an error. If you catch it, no further step runs, and the attempt ends in the
/// same way.
public struct JobSuspension: Error, Sendable, Equatable, CustomStringConvertible {
    /// What happens, for people.
    public var description: String { "the attempt ends here, and the job continues later" }

    package init() {}
}

/// A sleep, a signal or a call throws this if the job was cancelled while it waited.
///
/// Catch it to undo your work with further steps and calls. If you let it pass or return, the job ends as `cancelled`.
public struct JobCancellation: Error, Sendable, Equatable, CustomStringConvertible {
    /// Why the job was cancelled.
    public let reason: String

    /// What has happened, for people.
    public var description: String { "the job was cancelled: \(reason)" }

    var failure: JobFailure { JobFailure(.permanent, code: "cancelled", message: reason) }

    package init(reason: String) { self.reason = reason }
}

/// A step, a sleep, a signal or a call has no result. If the handler does not catch this error, the job fails for good.
///
/// ```swift
/// do {
///     return try await context.signal("approved", as: Approval.self, within: .days(3))
/// } catch StepError.timedOut {
///     return Approval.refused
/// }
/// ```
public enum StepError: Error, Sendable, Equatable, CustomStringConvertible {
    /// No signal came in time. Later attempts get the same error.
    case timedOut(step: String)
    /// The called job was discarded or cancelled, with this error. Later attempts get the same error.
    case callFailed(step: String, state: JobState, code: String, message: String)
    /// In an earlier attempt the body threw an error with this code and message, and the handler went on to another step.
    /// A ``JobFailure`` is thrown again as it was. This case stands for all other errors.
    case failed(step: String, code: String, message: String)
    /// The attempt has used this name already.
    case repeated(step: String)
    /// The recorded result does not fit the type that the handler asks for.
    case undecodable(step: String, reason: String)
    /// The step must not be repeated, and has begun without a result. The job becomes `indeterminate`.
    case indeterminate(step: String, reason: String)
    /// A name, a limit or another rule is broken. The text names the step and the remedy.
    case invalid(String)

    /// What went wrong and what to do, for people.
    public var description: String {
        switch self {
        case .timedOut(let step):
            "the step '\(step)' got no signal in time; a handler can catch StepError.timedOut"
        case .callFailed(let step, let state, let code, _):
            // Without the message: the type of the called job may be hidden, and the job may be erased.
            "the job that the step '\(step)' called has ended as \(state.rawValue) (\(code)); a handler can catch "
                + "StepError.callFailed"
        case .failed(let step, let code, let message):
            "the step '\(step)' failed in an earlier attempt, and the handler went on (\(code): \(message.prefix(1_000))); "
                + "catch StepError.failed too, or throw a JobFailure in the step"
        case .repeated(let step):
            "the step '\(step)' was used twice in one attempt; give each step its own name, in a loop for example with the index"
        case .undecodable(let step, let reason):
            "the recorded result of the step '\(step)' cannot be decoded: \(reason.prefix(1_000)); deploy a handler that accepts "
                + "it, resolve the step with a valid output, or repeat it if that does no harm"
        case .indeterminate(let step, let reason):
            "the step '\(step)' has begun, has no result, and must not be repeated (\(reason.prefix(1_000))); find out "
                + "whether it took effect, then resolve it or repeat it"
        case .invalid(let reason): reason
        }
    }

    /// The failure to record if a handler throws this error.
    public var failure: JobFailure {
        let (kind, code): (JobFailure.Kind, String) =
            switch self {
            case .timedOut: (.permanent, "signal.timed-out")
            case .callFailed: (.permanent, "call.failed")
            case .failed: (.permanent, "step.failed")
            case .repeated: (.permanent, "step.repeated")
            case .undecodable: (.permanent, "step.undecodable")
            case .indeterminate: (.unsafe, "step.indeterminate")
            case .invalid: (.permanent, "step.invalid")
            }
        return JobFailure(kind, code: code, message: description).from(step: step)
    }

    /// The step whose outcome this error reports. Nil if the handler has broken a rule.
    private var step: String? {
        switch self {
        case .timedOut(let step), .callFailed(let step, _, _, _), .failed(let step, _, _), .undecodable(let step, _):
            step
        case .repeated, .indeterminate, .invalid: nil
        }
    }
}

extension JobContext {
    /// Runs `body` and records its result. A later attempt gets that result, and does not run `body` again.
    ///
    /// ```swift
    /// let payment = try await context.step("charge", isRepeatable: false) { try await bank.charge(order) }
    /// ```
    ///
    /// Steps can run concurrently and in loops. If `body` throws, you can try the step again. If you go on to another step
    /// instead, the failure is recorded, and later attempts get it too: see ``StepError/failed(step:code:message:)``.
    ///
    /// - Parameters:
    ///   - name: identifies the step in its job: 1 to 200 bytes of printable text without a slash.
    ///   - isRepeatable: whether `body` may run again after it was interrupted. If not, the job becomes `indeterminate` then, and
    ///     an operator decides. The same happens if `body` throws, unless the error says that it had no effect: a ``JobFailure``
    ///     that is not unsafe, or a ``JobSnooze``. Once such a step has begun, cancelling its task does not cancel `body`.
    ///     Only an interruption of the whole attempt does.
    ///   - isolation: the caller's actor, on which `body` runs. Leave it out.
    ///   - body: does the work. It cannot sleep, wait for a signal or call a job.
    /// - Returns: the result, decoded from its record. So all attempts get the same value.
    /// - Throws: the errors of `body`, ``StepError``, ``ClaimLost``, ``JobSuspension``, `CancellationError`.
    @discardableResult
    public func step<Value: Codable>(
        _ name: String, isRepeatable: Bool = true, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> Value
    ) async throws -> Value {
        let output = try await steps(for: name).run(name, isRepeatable: isRepeatable) {
            try await middleware[...].step(name, of: self) {
                let value = try await body()
                do { return try PayloadCoding.encode(value) } catch {
                    throw StepError.invalid(
                        "the step '\(name)' has a result that cannot be written as JSON; return another value: \(error)"
                    )
                }
            }
        }
        return try Self.decode(output, of: name)
    }

    /// Runs a step without a result.
    public func step(
        _ name: String, isRepeatable: Bool = true, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> Void
    ) async throws {
        _ = try await steps(for: name).run(name, isRepeatable: isRepeatable) {
            try await middleware[...].step(name, of: self) {
                try await body()
                return "null"
            }
        }
    }

    /// Runs a step whose body needs the step's idempotency key, or calls `gaia.record_step`. In that case the result is the output that
    /// `gaia.record_step` has stored.
    @discardableResult
    public func step<Value: Codable>(
        _ name: String, isRepeatable: Bool = true, isolation: isolated (any Actor)? = #isolation,
        _ body: (JobStep) async throws -> Value
    ) async throws -> Value {
        try await step(name, isRepeatable: isRepeatable) { () -> Value in try await body(step(named: name)) }
    }

    /// Runs a step without a result, whose body needs the step's idempotency key or calls `gaia.record_step`.
    public func step(
        _ name: String, isRepeatable: Bool = true, isolation: isolated (any Actor)? = #isolation,
        _ body: (JobStep) async throws -> Void
    ) async throws {
        try await step(name, isRepeatable: isRepeatable) { () -> Void in try await body(step(named: name)) }
    }

    /// Waits without a slot and without using an attempt. The attempt ends, and the handler runs again when the time is over.
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - duration: from zero to ten years. It counts from the first attempt that gets here.
    /// - Throws: ``JobSuspension`` until the time is over; ``JobCancellation``, ``StepError``, ``ClaimLost``, `CancellationError`.
    public func sleep(_ name: String, for duration: Duration) async throws {
        _ = try await steps(for: name).wait(name, kind: .sleep) { try await $0(.sleep(duration)) }
    }

    /// Waits for a signal, as ``sleep(_:for:)`` waits for a time. A signal that was sent earlier is kept until the job reads it.
    ///
    /// - Parameters:
    ///   - name: the name of the signal.
    ///   - type: the type of its payload.
    ///   - limit: how long to wait, at most ten years. Nil waits until the job is cancelled or its deadline has passed.
    ///   - step: the name of this step, by default that of the signal. Each step reads one signal, the oldest first. So a loop needs
    ///     a name for each round.
    /// - Returns: the payload.
    /// - Throws: ``StepError/timedOut(step:)``, and the errors of ``sleep(_:for:)``.
    @discardableResult
    public func signal<Payload: Decodable>(
        _ name: String, as type: Payload.Type = RawJSON.self, within limit: Duration? = nil, step: String? = nil
    ) async throws -> Payload {
        let step = step ?? name
        if let flaw = StepLimit.flaw(inName: name) { throw StepError.invalid(flaw) }
        let payload = try await steps(for: step).wait(step, kind: .signal) {
            try await $0(.signal(name, within: limit))
        }
        return try Self.decode(payload, of: step)
    }

    /// Enqueues a child job and waits for it, as ``sleep(_:for:)`` waits for a time.
    ///
    /// ```swift
    /// let label = try await context.call("ship", Ship(order)) { $0.attemptsMax = 3 }
    /// ```
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - parameters: the child's input. The child passes the middleware of this job's definition.
    ///   - configure: sets the child's options. Its key is made from this job and the step. If you set the key of a job that exists
    ///     with the same payload, the call waits for that job. The child has this job's priority, unless you set one.
    /// - Returns: the child's output.
    /// - Throws: ``StepError/callFailed(step:state:code:message:)``, and the errors of ``sleep(_:for:)``.
    @discardableResult
    public func call<Parameters: JobWithOutput>(
        _ name: String, _ parameters: Parameters, configure: (inout Job) -> Void = { _ in }
    ) async throws -> Parameters.Output {
        try Self.decode(try await output(of: parameters, step: name, configure), of: name)
    }

    /// Calls a job whose parameters do not name the type of its output.
    @discardableResult @_disfavoredOverload
    public func call(
        _ name: String, _ parameters: some JobParameters, configure: (inout Job) -> Void = { _ in }
    ) async throws -> RawJSON {
        RawJSON(unchecked: try await output(of: parameters, step: name, configure))
    }

    /// Calls a job by the name of its type, such as a built-in job or one that is written in another language.
    ///
    /// ```swift
    /// struct Hash: Decodable { var digest: String }
    /// let hash = try await context.call("hash", "file.hash.v1", ["path": "data:\(name)"], as: Hash.self)
    /// ```
    ///
    /// - Parameters:
    ///   - name: the name of this step.
    ///   - type: the child's type.
    ///   - payload: the child's input. Only the worker that gets the child checks it.
    ///   - output: has the members of the child's output that you need.
    ///   - configure: sets the child's options, as in the other calls.
    @discardableResult
    public func call<Output: Decodable>(
        _ name: String, _ type: JobType, _ payload: JSONLiteral, as output: Output.Type = RawJSON.self,
        configure: (inout Job) -> Void = { _ in }
    ) async throws -> Output {
        let text = try await self.output(step: name, configure) { key in
            Job(type: type, key: key, payload: Array(try PayloadCoding.encode(payload).utf8))
        }
        return try Self.decode(text, of: name)
    }

    private func output(
        of parameters: some JobParameters, step name: String, _ configure: (inout Job) -> Void
    ) async throws -> String {
        try await output(step: name, configure) { key in
            try parameters.validate()
            return try Job(parameters, key: key)
        }
    }

    private func output(
        step name: String, _ configure: (inout Job) -> Void, makeChild: (_ key: String) throws -> Job
    ) async throws -> String {
        func invalid(_ reason: String) -> StepError { .invalid("the step '\(name)' cannot call its job: \(reason)") }
        let defaultKey = "call/\(identity)/\(name)"
        return try await steps(for: name).wait(name, kind: .call) { write in
            var child: Job
            do { child = try makeChild(defaultKey) } catch { throw invalid("the parameters are not valid: \(error)") }
            configure(&child)
            var answer = StepAnswer.waiting
            try await middleware[...].send([child], invalid: invalid) { jobs in
                let document: String
                do { document = try Self.document(of: jobs[0], defaultKey) } catch { throw invalid("\(error)") }
                answer = try await write(.call(document: document))
            }
            return answer
        }
    }

    /// Leaves the default key out. The ledger makes it, because it shortens long keys and gives a repeated call a new child.
    private static func document(of child: Job, _ defaultKey: String) throws -> String {
        if let flaw = child.flawInOrder { throw InvalidJobDocument(flaw) }
        let hasKey = ExactText(child.key) != ExactText(defaultKey)
        let document = JobDocument(job: child, payload: try RawJSON(child.payload).text, delay: nil)
        _ = try JobDocument(Array(document.with { if !hasKey { $0.key = "child" } }.line.utf8))
        return document.line(hasKey: hasKey, hasPriority: child.priorityMark.isSet)
    }

    private func step(named name: String) -> JobStep {
        JobStep(
            job: identity.description, token: token, name: name,
            idempotencyKey: "\(type.subsystem)/\(idempotencyKey)/\(name)\(revisionSuffix(name))")
    }

    private func steps(for name: String) throws(StepError) -> AttemptSteps {
        if let flaw = StepLimit.flaw(inName: name) { throw .invalid(flaw) }
        guard let steps else {
            throw .invalid("the step '\(name)' cannot be recorded here; run the job in a worker or a JobRunner")
        }
        return steps
    }

    private static func decode<Value: Decodable>(_ output: String, of step: String) throws(StepError) -> Value {
        do { return try PayloadCoding.decode(Value.self, from: Array(output.utf8)) } catch {
            throw .undecodable(step: step, reason: "it is not a valid \(Value.self): \(error)")
        }
    }
}

extension Duration {
    /// A number of minutes.
    public static func minutes(_ count: Int) -> Duration { .seconds(count) * 60 }
    /// A number of hours.
    public static func hours(_ count: Int) -> Duration { .seconds(count) * 3_600 }
    /// A number of days of 24 hours.
    public static func days(_ count: Int) -> Duration { .seconds(count) * 86_400 }
}
