import FleetConfiguration
import FleetHost
import FleetModel
import FleetWeb
import GAIAFleetClient

/// Enqueues through `gaia web`.
struct RemoteSender: JobSender {
    let fleet: RemoteFleet
    let timeout: Duration

    /// The most jobs that the API takes at once, and half of what `http.body_bytes` allows by default.
    private static let jobsMax = 1_000
    private static let requestBytes = 2 << 20

    func send(_ documents: [JobDocument]) async throws -> [EnqueueResult] {
        try await EnqueueResult.inParts(documents, jobsMax: Self.jobsMax, bytesMax: Self.requestBytes) { part in
            if part.isEmpty { return [] }
            let answer = try await post("{\"jobs\":[" + part.map(\.line).joined(separator: ",") + "]}")
            guard let jobs = (answer["jobs"] ?? answer).elements, jobs.count == part.count else {
                throw ProcessFailure(.unavailable, "the answer does not list the jobs; check GAIA_URL")
            }
            return zip(part, jobs).map { EnqueueResult($0.job, answer: $1) }
        }
    }

    func sendAndWait(_ document: JobDocument) async throws -> (report: EnqueueResult, result: RawJSON?) {
        let end = ContinuousClock.now + timeout
        var answer = try await post(document.line, wait: RemoteFleet.wait(until: end))
        // A user's token gets a key of its own.
        let job = JobIdentity(subsystem: document.job.type.subsystem, key: answer["key"]?.string ?? document.job.key)
        if answer["state"] == nil {
            let report = EnqueueResult(document.job, answer: answer)
            guard report.isSafe else { return (report, nil) }
            guard let record = try await fleet.awaitEnd(of: job, until: end) else {
                throw FleetClientError.timedOut(job)
            }
            answer = record
        }
        let state = JobState(rawValue: answer["state"]?.string ?? "") ?? .indeterminate
        var result = JobResult(
            identity: job, type: document.job.type.name, state: state, attempt: Int(answer["attempt"]?.text ?? "") ?? 0,
            finishedAt: answer["finished_at"]?.string ?? "", output: answer["output"]?.text,
            error: state == .succeeded ? nil : answer["errors"]?.elements?.last?.text)
        // An output can also be missing because it is hidden.
        if answer["details_removed"] == nil { result.isOutputRemoved = false }
        return (EnqueueResult(document.job, .queued), try ResultMessage(result.document, of: job).data)
    }

    /// - Returns: the answer, or what a refusal says about its jobs.
    private func post(_ body: String, wait: Int? = nil) async throws -> RawJSON {
        do {
            let query = wait.map { "?wait=\($0)" } ?? ""
            return try await fleet.send("POST", "/v1/jobs" + query, body: body, within: timeout + .seconds(wait ?? 0))
        } catch let problem as Problem {
            // Only a single job can wait.
            let found = problem.documents.first { "\($0.name)" == (wait == nil ? "jobs" : "job") }
            guard let found else { throw problem }
            return RawJSON(unchecked: found.json)
        }
    }
}

extension RemoteFleet {
    /// The value of `wait` for a request that should end by this time.
    fileprivate static func wait(until end: ContinuousClock.Instant) -> Int {
        min(max(1, Int((end - .now).components.seconds)), HTTPConfiguration.waitRange.upperBound)
    }

    /// - Returns: the job's record, or nil if the job has not ended in time.
    func awaitEnd(of job: JobIdentity, until end: ContinuousClock.Instant) async throws -> RawJSON? {
        while ContinuousClock.now < end {
            let wait = Self.wait(until: end)
            do {
                let path = "/v1/jobs/\(job.subsystem)/\(job.key.percentEncoded)?wait=\(wait)"
                let record = try await send("GET", path, within: .seconds(wait) + Self.timeout)
                if JobState(rawValue: record["state"]?.string ?? "")?.isFinal == true { return record }
            } catch let problem as Problem where problem.exitStatus == .notFound {
                // The job is still only in its queue.
            }
        }
        return nil
    }
}
