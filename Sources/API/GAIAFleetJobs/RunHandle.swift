import FleetJobs

/// The jobs of one pipeline: those that were sent with the same ``JobOptions/run``. Its methods need `WebAccess`, and throw
/// ``FleetClientError``.
public struct RunHandle: Sendable {
    /// The name of the run.
    public let name: String
    let transport: any JobTransport

    /// The progress of the run. It needs the grant `view`, and is refused until the ledger has a job of the run.
    public func status() async throws -> RunStatus {
        let record = try await transport.request("GET", path)
        return RunStatus(
            state: record["run"]?["state"]?.string ?? "unknown", jobs: Int(record["run"]?["jobs"]?.text ?? "") ?? 0,
            ended: Int(record["run"]?["ended"]?.text ?? "") ?? 0, record: record)
    }

    /// Cancels the jobs of the run, also those that arrive later. It needs the grant `cancel:*`.
    ///
    /// - Parameters:
    ///   - reason: is part of each job's result.
    ///   - includingCleanup: whether to cancel clean-up jobs too.
    /// - Returns: the counts that `gaia run cancel --json` prints.
    @discardableResult
    public func cancel(reason: String? = nil, includingCleanup: Bool = false) async throws -> RawJSON {
        try await transport.request("POST", path + "/cancel", ["reason": reason, "all": includingCleanup])
    }

    /// Runs the failed and the cancelled jobs again. It needs the grant `operate`. For their new results, ask the client for new handles.
    ///
    /// - Parameters:
    ///   - jobs: ended jobs of the run that run again too.
    ///   - confirm: must be true if the retry repeats something that may have had its effect.
    /// - Returns: the number of jobs as `retried`, and the `plan`.
    @discardableResult
    public func retry(repeating jobs: [JobIdentity] = [], confirm: Bool = false) async throws -> RawJSON {
        try await transport.request("POST", path + "/retry", ["repeat": jobs.map(\.description), "confirm": confirm])
    }

    private var path: String { "/v1/runs/\(name.percentEncoded)" }
}

/// The progress of a run.
public struct RunStatus: Sendable {
    /// `running`, `cancelling`, `succeeded`, `failed` or `cancelled`; `unknown` if it has too many jobs to count, or retention is deleting it.
    public let state: String
    /// How many jobs it has.
    public let jobs: Int
    /// How many of them have ended.
    public let ended: Int
    /// All that `gaia run show --json` prints, such as its first `failures`.
    public let record: RawJSON
}
