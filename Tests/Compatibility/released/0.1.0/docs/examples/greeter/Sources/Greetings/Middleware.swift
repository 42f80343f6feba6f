import GAIAFleetJobs
import Metrics

public struct UnknownPerson: Error {
    public init() {}
}

public struct GreeterMiddleware: JobMiddleware {
    public init() {}

    /// Counts the jobs that were sent.
    public func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
        try await next(jobs)
        Counter(label: "greeter_jobs_sent_total").increment(by: jobs.count)
    }

    /// Does not retry an error that a retry cannot fix.
    public func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
        do {
            return try await next()
        } catch is UnknownPerson {
            throw JobFailure(.permanent, code: "person.unknown", message: "nobody has this name")
        }
    }
}
