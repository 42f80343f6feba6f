/// A job type and its handler. A worker runs the definitions that you pass to it.
///
/// ```swift
/// let greet = JobDefinition(Greet.self, retry: .never) { parameters, context in
///     Greet.Output(text: "Hello, \(parameters.name)!")
/// }
/// ```
///
/// **Repeats.** A job runs at least once. After a crash its handler may run again, so make its effects idempotent: pass
/// ``JobContext/idempotencyKey`` to the services that you call. If that is impossible, set `isRepeatable` to false. Then an
/// interrupted job is not repeated. It becomes `indeterminate`, and an operator decides with `gaia job resolve`. The same happens
/// if the handler throws any error other than a ``JobFailure`` or ``JobSnooze``.
///
/// **Cancellation.** Timeouts, deadlines, `gaia job cancel` and shutdown cancel the handler's task. Handlers must react to it, as
/// `Task.sleep` and most async functions do.
///
/// **Computing and blocking.** A handler can do both without `await`: the worker gives other handlers further threads. In a long loop,
/// call `Task.checkCancellation()`. Do not block in `Task { … }`, which runs on Swift's shared threads.
///
/// **Outputs.** A handler that returns has succeeded. If its value cannot be stored, such as `Double.nan` or one that exceeds
/// `limits.output_bytes`, the job has no output. It does not run again, and whoever reads the output gets an error with the reason.
///
/// **Errors.** Throw a ``JobFailure`` to choose between a retry and a permanent failure, or a ``JobSnooze`` to run later without
/// using an attempt. After any other error, a repeatable job is retried.
public struct JobDefinition: Sendable {
    /// A job whose payload has been decoded and checked. Call it to run the handler.
    package struct Prepared: Sendable {
        /// Whether the job may run again after it was interrupted.
        package let isRepeatable: Bool
        /// The parameters, if they are of this kind.
        package let rootParameters: (any RootParameters)?
        /// Whether it fails if its output cannot be stored: see ``ReadingParameters``.
        package let needsOutput: Bool
        /// How the undos of its steps are recorded.
        fileprivate let undo: StepUndo
        fileprivate let run: @Sendable (JobContext) async throws -> String

        package func callAsFunction(_ context: JobContext) async throws -> String {
            guard let steps = context.steps else { return try await runWithLimitWait(context) }
            return try await steps.runAttempt(undo: isRepeatable ? undo : nil) { try await runWithLimitWait(context) }
        }

        private func runWithLimitWait(_ context: JobContext) async throws -> String {
            if isRepeatable { return try await run(context) }
            // A `LimitError` would make this job indeterminate.
            return try await LimitBound.$waitDefault.withValue(LimitBound.waitLong) { try await run(context) }
        }

        /// Turns an error that the handler threw into a failure. A `JobFailure` or a `StepError` is used as it is. If the job is not
        /// repeatable, any other error means that nobody knows whether the job took effect.
        package func failure(of error: any Error) -> JobFailure {
            let failure = JobFailure(error)
            var isCertain = error is JobFailure || error is StepError
            // The body of that step has had its effect. A discarded job would look as if it had been refused.
            if case StepError.unstorable = error { isCertain = false }
            if isRepeatable || isCertain { return failure }
            if error.hasCause(where: { $0 is JobSuspension }) { return failure }
            return JobFailure(
                .unsafe, code: failure.code,
                message: "the job may have taken effect, and it is not safe to repeat: \(failure.message)")
        }
    }

    /// The type of the jobs that the handler runs.
    public private(set) var type: JobType
    /// Describes the payload.
    public internal(set) var schema: JSONSchema
    /// Describes the output.
    public internal(set) var outputSchema: JSONSchema
    /// When and how often failed attempts are retried.
    public let retry: RetryPolicy
    /// How long one attempt may take. Then its task is cancelled.
    public let timeout: Duration
    /// Whether jobs may run again after they were interrupted. ``JobParameters/isRepeatable`` can forbid it for single jobs.
    public let isRepeatable: Bool
    /// Whether a job that fails for good undoes its steps at once. Otherwise it keeps them for a retry, until somebody gives it up.
    public let undoesOnFailure: Bool
    /// One sentence that `gaia types` shows.
    public let summary: String
    /// Whether its parameters are ``RootParameters``.
    package let hasRootParameters: Bool
    /// The schedules that its workers store.
    private(set) var schedules: [ScheduleDraft]
    /// Finds the members of a payload that ``schema`` does not name.
    package let members: MemberCheck
    private var decode: @Sendable ([UInt8], _ ignoresStrays: Bool) throws(InvalidParameters) -> Prepared

    /// The default ``timeout``: five minutes.
    public static let timeoutDefault: Duration = .seconds(300)

    /// Defines a job whose handler returns the ``JobParameters/Output`` of its type. The value is encoded as JSON, stored in the
    /// ledger and published.
    ///
    /// - Parameters:
    ///   - parameters: the type of the parameters. It also names the job type.
    ///   - summary: one sentence that `gaia types` shows.
    ///   - retry: when and how often failed attempts are retried.
    ///   - timeout: how long one attempt may take.
    ///   - isRepeatable: whether a job may run again after it was interrupted.
    ///   - undoesOnFailure: whether a job that fails for good undoes its steps at once. The job must be repeatable.
    ///   - schedules: each worker stores them at its start. One that a deploy removes from this list stays until you remove it.
    ///   - run: the handler. To give it dependencies, such as a pool of connections, pass a method of a struct that has them.
    public init<Parameters: JobParameters>(
        _ parameters: Parameters.Type, summary: String = "", retry: RetryPolicy = RetryPolicy(),
        timeout: Duration = JobDefinition.timeoutDefault, isRepeatable: Bool = true, undoesOnFailure: Bool = false,
        schedules: [JobSchedule<Parameters>] = [],
        run: @escaping @Sendable (Parameters, JobContext) async throws -> Parameters.Output
    ) where Parameters.Output: Encodable {
        self.init(
            parameters, summary: summary, retry: retry, timeout: timeout, isRepeatable: isRepeatable,
            undoesOnFailure: undoesOnFailure, schedules: schedules
        ) {
            parameters, context -> String in
            try PayloadCoding.output(try await run(parameters, context))
        }
    }

    /// Defines a job whose type declares no ``JobParameters/Output``. Its handler returns nothing, and the output is `null`.
    public init<Parameters: JobParameters>(
        _ parameters: Parameters.Type, summary: String = "", retry: RetryPolicy = RetryPolicy(),
        timeout: Duration = JobDefinition.timeoutDefault, isRepeatable: Bool = true, undoesOnFailure: Bool = false,
        schedules: [JobSchedule<Parameters>] = [],
        run: @escaping @Sendable (Parameters, JobContext) async throws -> Void
    ) where Parameters.Output == Void {
        self.init(
            parameters, summary: summary, retry: retry, timeout: timeout, isRepeatable: isRepeatable,
            undoesOnFailure: undoesOnFailure, schedules: schedules
        ) {
            parameters, context -> String in
            try await run(parameters, context)
            return "null"
        }
    }

    // Without this initializer, the compiler would only say that it cannot convert the handler's result to 'Void'.
    /// Tells you to declare the ``JobParameters/Output`` of a type whose handler returns a value.
    @available(
        *, unavailable,
        message: "the handler returns a value, so its job type must declare it, such as 'typealias Output = String'"
    )
    public init<Parameters: JobParameters, Value: Encodable>(
        _ parameters: Parameters.Type, summary: String = "", retry: RetryPolicy = RetryPolicy(),
        timeout: Duration = JobDefinition.timeoutDefault, isRepeatable: Bool = true, undoesOnFailure: Bool = false,
        schedules: [JobSchedule<Parameters>] = [],
        run: @escaping @Sendable (Parameters, JobContext) async throws -> Value
    ) where Parameters.Output == Void { fatalError("the compiler refuses each call") }

    /// Defines a job for which the worker's settings decide whether it may run again after it was interrupted.
    package init<Parameters: JobParameters>(
        _ parameters: Parameters.Type, summary: String, timeout: Duration,
        repeatsIf: @escaping @Sendable (Parameters) -> Bool,
        run: @escaping @Sendable (Parameters, JobContext) async throws -> Parameters.Output
    ) where Parameters.Output: Encodable {
        self.init(
            parameters, summary: summary, retry: RetryPolicy(), timeout: timeout, isRepeatable: true,
            undoesOnFailure: false, schedules: [], repeatsIf: repeatsIf,
            rendering: { try PayloadCoding.output(try await run($0, $1)) })
    }

    private init<Parameters: JobParameters>(
        _: Parameters.Type, summary: String, retry: RetryPolicy, timeout: Duration, isRepeatable: Bool,
        undoesOnFailure: Bool, schedules: [JobSchedule<Parameters>],
        repeatsIf: @escaping @Sendable (Parameters) -> Bool = { $0.isRepeatable },
        rendering run: @escaping @Sendable (Parameters, JobContext) async throws -> String
    ) {
        precondition(
            isRepeatable || !undoesOnFailure,
            "\(Parameters.type) is not repeatable, so it has no undos; remove 'undoesOnFailure'")
        precondition(timeout > .zero, "the timeout of \(Parameters.type) must be above zero")
        precondition(!retry.backoff.hasNegativePause, "the backoff of \(Parameters.type) has a negative pause")
        self.type = Parameters.type
        self.schema = Parameters.checkedSchema
        self.outputSchema = Parameters.outputSchema
        self.retry = retry
        self.timeout = timeout
        self.isRepeatable = isRepeatable
        self.undoesOnFailure = undoesOnFailure
        self.summary = summary
        self.schedules = schedules.map(\.draft)
        let hasRootParameters = Parameters.self is any RootParameters.Type
        self.hasRootParameters = hasRootParameters
        let isReading = Parameters.self is any ReadingParameters.Type
        let members = MemberCheck(schema.json)
        self.members = members
        let hasUnseenMembers = schema.hasUnseenMembers
        self.decode = { payload, ignoresStrays throws(InvalidParameters) in
            let parameters = try members.decode(
                Parameters.self, from: payload, ignoringStrays: ignoresStrays, hasUnseenMembers: hasUnseenMembers)
            try parameters.validate()
            let roots = hasRootParameters ? parameters as? any RootParameters : nil
            let canRepeat = isRepeatable && repeatsIf(parameters)
            return Prepared(
                isRepeatable: canRepeat, rootParameters: roots, needsOutput: isReading && canRepeat,
                undo: undoesOnFailure ? .onFailure : .onCancel
            ) { context in
                guard let steps = context.steps else { return try await run(parameters, context) }
                return try await steps.runHandler(hasMiddleware: !context.middleware.isEmpty, context: context) {
                    try await run(parameters, context)
                }
            }
        }
    }

    /// The same handler for another job type, for example if version 2 has the same parameters as version 1.
    /// Its schedules get that type too.
    public func renamed(_ type: JobType) -> JobDefinition {
        var definition = self
        definition.type = type
        for index in schedules.indices { definition.schedules[index].type = type }
        return definition
    }

    /// The same job with middleware around each attempt, the jobs that its handler enqueues, and its schedules. The first middleware is
    /// the outermost.
    public func using(_ middleware: [any JobMiddleware]) -> JobDefinition {
        var definition = self
        for index in schedules.indices { definition.schedules[index].middleware.insert(contentsOf: middleware, at: 0) }
        definition.decode = { [decode] payload, ignoresStrays throws(InvalidParameters) in
            let job = try decode(payload, ignoresStrays)
            return Prepared(
                isRepeatable: job.isRepeatable, rootParameters: job.rootParameters, needsOutput: job.needsOutput,
                undo: job.undo
            ) {
                context in
                var context = context
                context.middleware += middleware
                return try await JobContext.$current.withValue(context) { [context] in
                    // The handler has succeeded, so no middleware must see this error, and turn it into a failure.
                    var unstorable: UnstorableOutput?
                    let result = try await middleware[...].run(context) {
                        // Middleware sees a suspension as such, even if the handler has caught or wrapped it.
                        let output: String
                        do {
                            output = try await job(context)
                            unstorable = nil
                        } catch let error as UnstorableOutput {
                            output = "null"
                            unstorable = error
                        } catch {
                            let isUnsafe = (error as? JobFailure)?.kind == .unsafe
                            throw context.steps?.isSuspended == true && !isUnsafe ? JobSuspension() : error
                        }
                        if context.steps?.isSuspended == true { throw JobSuspension() }
                        return RawJSON(unchecked: output)
                    }
                    if let unstorable { throw unstorable }
                    return result.text
                }
            }
        }
        return definition
    }

    /// Decodes and checks a payload.
    ///
    /// - Parameter ignoringStrays: whether members that the schema does not name are ignored, because a release has removed them.
    package func prepare(_ payload: [UInt8], ignoringStrays: Bool = false) throws(InvalidParameters) -> Prepared {
        try decode(payload, ignoringStrays)
    }
}
