import FleetJobs
import Synchronization

/// A job that a handler has enqueued with `context.enqueue`.
public struct EnqueuedJob: Sendable, Equatable {
    /// The type, key, payload and options.
    public let job: Job
    /// The jobs that it waits for.
    public var after: [Upstream] { job.after }
    /// The job that waits for it, as `SUBSYSTEM/KEY`.
    public let before: String?
    /// Whether any end of it is enough for the job in ``before``.
    public let always: Bool
    /// Whether the job in ``before`` runs only after a failure.
    public let onFailure: Bool

    /// Its parameters, decoded as a worker decodes them.
    public func parameters<Parameters: JobParameters>(as type: Parameters.Type) throws -> Parameters {
        try PayloadCoding.decode(type, from: job.payload)
    }
}

extension UpstreamResult {
    /// An upstream job that has succeeded with this output.
    ///
    /// - Parameters:
    ///   - job: `SUBSYSTEM/KEY`.
    ///   - output: what its handler has returned.
    public static func succeeded(_ job: String, output: some Encodable) throws -> UpstreamResult {
        try UpstreamResult(
            job: Upstream.identity(job), state: .succeeded, output: RawJSON(PayloadCoding.encode(output)))
    }

    /// An upstream job that has ended in another way. A handler sees such jobs only with `always` or `onFailure`.
    public static func failed(
        _ job: String, state: JobState = .discarded, code: String = "error", message: String = "it failed"
    ) throws -> UpstreamResult {
        UpstreamResult(job: try Upstream.identity(job), state: state, output: nil, code: code, message: message)
    }
}

/// Takes the place of the ledger for the attempts of one job.
final class RecordedWorkflows: JobWorkflows {
    let payloadBytesMax: Int?
    private let results: [UpstreamResult]
    private let failures: [UpstreamResult]
    private let recorded = Mutex<(jobs: [EnqueuedJob], documents: [JobIdentity: JobDocument])>(([], [:]))

    /// - Parameter earlier: the jobs further up.
    init(upstream: [UpstreamResult], earlier: [UpstreamResult] = [], payloadBytesMax: Int) {
        self.payloadBytesMax = payloadBytesMax
        results = upstream.sorted { $0.job < $1.job }
        let failed = (upstream + earlier).filter { $0.error != nil && $0.error?.code != "not-needed" }.sorted {
            $0.job < $1.job
        }
        failures = failed.filter { $0.state != .cancelled } + failed.filter { $0.state == .cancelled }
    }

    var enqueued: [EnqueuedJob] { recorded.withLock { $0.jobs } }

    func enqueue(
        _ jobs: [JobDocument], after: [Upstream], before next: JobIdentity?, always: Bool, onFailure: Bool,
        by context: JobContext
    ) throws {
        try recorded.withLock { recorded in
            // A copy, because the ledger takes all jobs or none.
            var changed = recorded
            for given in jobs {
                let document = given.with { $0.subject = $0.subject ?? context.subject }
                let (job, payload) = (document.job, document.payload)
                do {
                    _ = try JobDocument(
                        Array(JobDocument(job: job, payload: payload, delay: nil, after: after).line.utf8))
                } catch {
                    throw WorkflowError.invalid("\(error)")
                }
                if let first = changed.documents[job.identity] {
                    if document.repeats(first) { continue }
                    throw WorkflowError.invalid(
                        "the key '\(job.key)' belongs to another job; if this is meant to be another job, use a new key"
                    )
                }
                changed.documents[job.identity] = document
                changed.jobs.append(
                    EnqueuedJob(
                        job: document.with { $0.after = after }.job, before: next?.description, always: always,
                        onFailure: onFailure)
                )
            }
            recorded = changed
        }
    }

    func failures(before _: JobIdentity, atMost count: Int) -> [UpstreamResult] { Array(failures.prefix(count)) }

    func upstreams(of _: JobIdentity, from first: JobIdentity?, atMost count: Int) -> [UpstreamResult] {
        Array(results.drop { result in first.map { result.job < $0 } ?? false }.prefix(count))
    }
}

extension Job {
    /// Why the fleet would not start this job if its upstream jobs had these results, or nil.
    func obstacle(upstream results: [UpstreamResult]) -> String? {
        let start = WallClock.milliseconds + (delay ?? .zero).milliseconds
        if let expiry, expiry.duration.map({ $0 <= delay ?? .zero }) ?? (expiry.time <= start) {
            return delay == nil ? "it has expired; let it expire later" : JobExpiry.delayRefusal
        }
        var failures: [Bool] = []
        for link in after {
            guard let result = results.first(where: { $0.job == JobIdentity(link.job) }) else {
                return "it waits for \(link.job); give the result of that job in 'upstream'"
            }
            if link.onFailure {
                failures.append(result.state != .succeeded)
            } else if !link.always, result.state != .succeeded {
                return "\(link.job) has not succeeded; to run after a failure, name it with 'always' or 'onFailure'"
            }
        }
        return failures.isEmpty || failures.contains(true) ? nil : "none of the jobs with 'onFailure' has failed"
    }
}
