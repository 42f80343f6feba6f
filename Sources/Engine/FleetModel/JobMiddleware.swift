/// Code that runs around sending and running jobs of any type, for example to log, to measure, or to classify errors.
///
/// Pass it to a `FleetClient` for sending, and to ``JobDefinition/using(_:)`` for running and for the jobs that the handler enqueues. In
/// a list, the first middleware is the outermost. Both methods only call `next` by default, so implement the one that you need.
public protocol JobMiddleware: Sendable {
    /// Called once for each call of `send` or `enqueue`, with all its jobs. You can change the jobs, but pass all of them to `next`,
    /// in the same order. To refuse them, throw an error.
    ///
    /// - Parameters:
    ///   - jobs: the jobs to send.
    ///   - next: returns when the fleet has the jobs.
    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws

    /// Called for each attempt, in the handler's task and within its timeout. An error that you throw counts as the handler's.
    ///
    /// - Parameters:
    ///   - context: the job and its attempt.
    ///   - next: runs the handler and returns its output. It throws ``JobSuspension`` if the job continues later, which is no failure.
    /// - Returns: the output of the job.
    func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON
}

extension JobMiddleware {
    /// Only calls `next`.
    public func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws { try await next(jobs) }

    /// Only calls `next`.
    public func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
        try await next()
    }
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
}
