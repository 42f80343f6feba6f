import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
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
        let answer = try await post(document.line, wait: WebConnection.wait(until: end))
        // A user's token gets a key of its own.
        let job = JobIdentity(subsystem: document.job.type.subsystem, key: answer["key"]?.string ?? document.job.key)
        var result = JobResult(of: job, record: answer)
        if result == nil {
            let report = EnqueueResult(document.job, answer: answer)
            guard report.isSafe else { return (report, nil) }
            result = try await fleet.use { try await $0.result(of: job, until: end) }
        }
        guard let result else { throw FleetClientError.timedOut(job) }
        return (EnqueueResult(document.job, .queued), try ResultMessage(result.document, of: job).data)
    }

    /// - Returns: the answer, or what a refusal says about its jobs.
    private func post(_ body: String, wait: Int? = nil) async throws -> RawJSON {
        do {
            return try await fleet.use(within: timeout) {
                try await $0.send("POST", "/v1/jobs", body: Array(body.utf8), wait: wait ?? 0)
            }
        } catch let problem as Problem {
            // Only a single job can wait.
            let found = problem.documents.first { "\($0.name)" == (wait == nil ? "jobs" : "job") }
            guard let found else { throw problem }
            return RawJSON(unchecked: found.json)
        }
    }
}
