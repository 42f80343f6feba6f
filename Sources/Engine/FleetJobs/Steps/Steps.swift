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
    /// `SUBSYSTEM/KEY/NAME`, until an operator repeats the step, corrects the payload that it has refused, or retries the
    /// job after the step was undone. It also has a suffix if an earlier job had the same key.
    public let idempotencyKey: String
}

extension JobContext {
    /// Runs `body` and records its result. A later attempt gets that result, and does not run `body` again.
    ///
    /// ```swift
    /// let stock = try await context.step("reserve", retry: RetryPolicy(attemptsMax: 5)) { try await store.reserve(order) }
    /// ```
    ///
    /// If `body` throws and has attempts left, this attempt of the job ends, and the next one runs `body` again. The handler cannot
    /// catch that. After a permanent error or the last attempt, the step throws ``StepError/failed(step:code:message:)``, now and in
    /// each later attempt. If `body` returns a value that cannot be stored, the step is done, and throws
    /// ``StepError/unstorable(step:reason:)`` in the same way.
    ///
    /// - Parameters:
    ///   - name: identifies the step in its job: 1 to 200 bytes of printable text without a slash. It must not begin with `undo:`.
    ///   - isRepeatable: whether `body` may run again after it was interrupted. If not, the job becomes `indeterminate` then, and
    ///     an operator decides. The same happens if `body` throws, unless the error says that it had no effect: a ``JobFailure``
    ///     that is not unsafe, or a ``JobSnooze``. Once such a step has begun, cancelling its task does not cancel `body`.
    ///     Only an interruption of the whole attempt does.
    ///   - retry: the attempts and the backoff of this step. The default is the job's. It cannot have a maximum age.
    ///   - formerly: the name that the step had before a deploy. Jobs that have recorded that name go on using it.
    ///   - isInserted: says that a deploy has put this step before others. Without it, a job stops here if it has not yet reached
    ///     a recorded at-most-once step, a step with an undo, or an open wait.
    ///   - undo: takes the step back if the job winds down.
    ///   - isolation: the caller's actor, on which `body` runs. Leave it out.
    ///   - body: does the work. It cannot sleep, wait for a signal or call a job.
    /// - Returns: the result, decoded from its record. So all attempts get the same value.
    /// - Throws: ``StepError``. If the job or the attempt is being stopped, an error whose `isCancellation` is true.
    @discardableResult
    public func step<Value: Codable>(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, undo: Undo<Value>? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> Value
    ) async throws -> Value {
        try await step(
            name, isRepeatable: isRepeatable, retry: retry, formerly: formerly, isInserted: isInserted, undo: undo
        ) { (_: JobStep) -> Value in try await body() }
    }

    /// Runs a step without a result.
    public func step(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, undo: Undo<Void>? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> Void
    ) async throws {
        try await step(
            name, isRepeatable: isRepeatable, retry: retry, formerly: formerly, isInserted: isInserted, undo: undo
        ) { (_: JobStep) -> Void in try await body() }
    }

    /// Runs a step whose body needs the step's idempotency key, or calls `gaia.record_step`. In that case the result is the output that
    /// `gaia.record_step` has stored.
    @discardableResult
    public func step<Value: Codable>(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, undo: Undo<Value>? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: (JobStep) async throws -> Value
    ) async throws -> Value {
        let declaration = StepDeclaration(
            name: name, formerly: formerly, isInserted: isInserted, undo: undo?.bound(to: self))
        let (name, output) = try await run(declaration, isRepeatable: isRepeatable, retry: retry) { step in
            try PayloadCoding.output(try await body(step))
        }
        return try Self.decode(output, of: name)
    }

    /// Runs a step without a result, whose body needs the step's idempotency key or calls `gaia.record_step`.
    public func step(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, undo: Undo<Void>? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: (JobStep) async throws -> Void
    ) async throws {
        let declaration = StepDeclaration(
            name: name, formerly: formerly, isInserted: isInserted, undo: undo?.bound(to: self) { _, _ in })
        _ = try await run(declaration, isRepeatable: isRepeatable, retry: retry) { step in
            try await body(step)
            return "null"
        }
    }

    /// Runs a step, and says how to take it back. For an undo with options, or one that calls a job, pass an ``Undo`` instead.
    ///
    /// ```swift
    /// let payment = try await context.step("charge", isRepeatable: false) {
    ///     try await bank.charge(order)
    /// } undo: { payment in
    ///     try await bank.refund(payment)
    /// }
    /// ```
    @discardableResult
    public func step<Value: Codable>(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value,
        undo: @escaping @Sendable (Value) async throws -> Void
    ) async throws -> Value {
        try await step(
            name, isRepeatable: isRepeatable, retry: retry, formerly: formerly, isInserted: isInserted,
            undo: .body(undo), body)
    }

    /// Runs a step without a result, and says how to take it back.
    public func step(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Void,
        undo: @escaping @Sendable () async throws -> Void
    ) async throws {
        try await step(
            name, isRepeatable: isRepeatable, retry: retry, formerly: formerly, isInserted: isInserted,
            undo: .step { _, _ in try await undo() }, body)
    }

    /// Runs a step, and says how to take it back. The body and the undo each get their own idempotency key.
    @discardableResult
    public func step<Value: Codable>(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, isolation: isolated (any Actor)? = #isolation,
        _ body: (JobStep) async throws -> Value,
        undo: @escaping @Sendable (Value, JobStep) async throws -> Void
    ) async throws -> Value {
        try await step(
            name, isRepeatable: isRepeatable, retry: retry, formerly: formerly, isInserted: isInserted,
            undo: .step(undo), body)
    }

    /// Runs a step without a result, and says how to take it back. The body and the undo each get their own idempotency key.
    public func step(
        _ name: String, isRepeatable: Bool = true, retry: RetryPolicy? = nil, formerly: String? = nil,
        isInserted: Bool = false, isolation: isolated (any Actor)? = #isolation, _ body: (JobStep) async throws -> Void,
        undo: @escaping @Sendable (JobStep) async throws -> Void
    ) async throws {
        try await step(
            name, isRepeatable: isRepeatable, retry: retry, formerly: formerly, isInserted: isInserted,
            undo: .step { _, step in try await undo(step) }, body)
    }

    /// Says that a deploy has removed a step or a wait. Call it where the step was, until no job has that step any more.
    ///
    /// A job that waits there goes on, and a job that it has called is stopped. Without this call, a job that has recorded an
    /// at-most-once step or an open wait of that name stops before its next new step.
    ///
    /// - Throws: ``StepError/invalid(_:)`` if the step has an undo that the job may still need; ``JobSuspension``, ``ClaimLost``.
    public func removed(_ name: String) async throws {
        if let flaw = StepLimit.flaw(inName: name) { throw StepError.invalid(flaw) }
        try await steps(for: name).remove(name)
    }

    /// - Parameter body: returns JSON text.
    func run(
        _ declaration: StepDeclaration, isRepeatable: Bool, retry: RetryPolicy?,
        isolation: isolated (any Actor)? = #isolation,
        _ body: (JobStep) async throws -> String
    ) async throws -> (name: String, output: String) {
        try await steps(for: declaration.name).run(declaration, isRepeatable: isRepeatable, retry: retry) { name in
            let key = "\(identity)/\(name)\(revisionSuffix(name))"
            let step = JobStep(job: identity.description, token: token, name: name, idempotencyKey: key)
            return try await middleware[...].step(name, of: self) { try await body(step) }
        }
    }

    func steps(for name: String) throws(StepError) -> AttemptSteps {
        guard let steps else {
            throw .invalid("the step '\(name)' cannot be recorded here; run the job in a worker or a JobRunner")
        }
        return steps
    }

    static func decode<Value: Decodable>(_ output: String, of step: String) throws(StepError) -> Value {
        do { return try PayloadCoding.decode(Value.self, from: Array(output.utf8)) } catch {
            throw .undecodable(step: step, reason: "it is not a valid \(Value.self): \(error)")
        }
    }
}
