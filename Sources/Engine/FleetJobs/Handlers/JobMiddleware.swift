/// Code that runs around sending and running jobs of any type, for example to log, to measure, or to classify errors.
///
/// Pass it to a `FleetClient` for sending, and to ``JobDefinition/using(_:)`` for running and for the jobs that the handler enqueues. In
/// a list, the first middleware is the outermost. All methods only call `next` by default, so implement the one that you need.
public protocol JobMiddleware: Sendable {
    /// Called once for each call of `send` or `enqueue`, with all its jobs, and for each call and schedule. You can change the jobs and
    /// their ``Job/options``, but pass all of them to `next`, in the same order. To refuse them, throw an error.
    ///
    /// - Parameters:
    ///   - jobs: the jobs to send.
    ///   - next: returns when the fleet has the jobs.
    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws

    /// Called for each attempt, in the handler's task and within its timeout. An error that you throw counts as the handler's.
    ///
    /// - Parameters:
    ///   - context: the job and its attempt, with its `payload` and `headers`.
    ///   - next: runs the handler and returns its output. It throws ``JobSuspension`` if the job continues later, also to retry a step.
    ///     If the output cannot be written as JSON, it returns `null`, and the job succeeds without an output.
    /// - Returns: the output of the job.
    func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON

    /// Called around the body of a step. A recorded step has no body to run. You cannot change the outcome, because it says whether
    /// the step may run again.
    ///
    /// - Parameters:
    ///   - name: the name of the step.
    ///   - context: the job and its attempt.
    ///   - next: you must call it. It runs the body, and returns its error, or nil.
    func step(_ name: String, of context: JobContext, next: () async -> (any Error)?) async
}

extension JobMiddleware {
    /// Only calls `next`.
    public func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws { try await next(jobs) }

    /// Only calls `next`.
    public func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
        try await next()
    }

    /// Only calls `next`.
    public func step(_ name: String, of context: JobContext, next: () async -> (any Error)?) async { _ = await next() }
}

extension ArraySlice<any JobMiddleware> {
    /// - Parameter invalid: makes the error for a middleware that has dropped a job.
    package func send(_ jobs: [Job], invalid: (String) -> any Error, last: ([Job]) async throws -> Void) async throws {
        let dropped = invalid("a middleware must pass all jobs to 'next', or throw an error")
        var isSent = false
        try await send(jobs) { changed in
            guard changed.count == jobs.count else { throw dropped }
            try await last(changed)
            isSent = true
        }
        guard isSent else { throw dropped }
    }

    private func send(_ jobs: [Job], last: ([Job]) async throws -> Void) async throws {
        guard let first else { return try await last(jobs) }
        try await first.send(jobs) { try await dropFirst().send($0, last: last) }
    }

    func run(_ context: JobContext, last: () async throws -> RawJSON) async throws -> RawJSON {
        guard let first else { return try await last() }
        return try await first.run(context) { try await dropFirst().run(context, last: last) }
    }

    func step(_ name: String, of context: JobContext, last: () async throws -> String) async throws -> String {
        guard let first else { return try await last() }
        var output: String?
        var failure: (any Error)?
        await first.step(name, of: context) { () async -> (any Error)? in
            // A second call must not repeat the body's effect.
            guard output == nil, failure == nil else { return failure }
            do { output = try await dropFirst().step(name, of: context, last: last) } catch { failure = error }
            return failure
        }
        if let output { return output }
        throw failure ?? StepError.invalid("a middleware has not run the step '\(name)'; it must call 'next'")
    }
}
