import FleetModel
import FleetStore
import PostgresClient

/// A subsystem that pull workers serve, with the defaults for its jobs.
package struct PullSubsystem: Sendable, Equatable {
    package let name: String
    package let attemptsMax: Int
    /// How long a claim lasts without progress.
    package let claimLimit: Duration
    /// Whether a job can run again after it was interrupted.
    package let isRepeatable: Bool
}

/// Jobs that wait for a pull worker, but that no live worker can take.
package struct StuckOffers: Sendable, Equatable {
    package let subsystem: String
    /// Such as "no session has the capabilities gpu".
    package let reason: String
    package let jobs: Int
    /// How long the oldest has waited.
    package let oldest: Duration

    package init(subsystem: String, reason: String, jobs: Int, oldest: Duration) {
        (self.subsystem, self.reason, self.jobs, self.oldest) = (subsystem, reason, jobs, oldest)
    }
}

/// Jobs that wait in `gaia.offer` for pull workers.
extension FleetStore {
    /// Notifies `gaia web` that a waiting claim may succeed now.
    package static let offerChannel = "gaia_offer"

    /// Stores delivered jobs and offers them to pull workers. Answers like `claim(_:by:)`, but a job that would have been claimed
    /// is `parked`.
    package func offer(_ requests: [ClaimRequest], by owner: WorkerEpoch, types: [PullType]) async throws
        -> [ClaimAnswer]
    {
        try await ask(requests) { requests in
            // With 0 the subsystem's own number of attempts applies.
            let jobs = requests.map {
                ClaimRequest(job: $0.job, payload: $0.payload, attemptsMax: $0.job.attemptsMax ?? 0)
            }
            let tasks = try requests.map { request in
                try types.first { $0.definition.type == request.job.type }?.task(request.payload)
            }
            let others = try await lockingJobs(SQL.offer, Self.columns(jobs) + [.textArray(tasks)])
                .filter { try $0.get(1, as: String.self) != "offered" }.map { try $0.get(0, as: Int.self) - 1 }
            var answers = [ClaimAnswer](repeating: .parked, count: requests.count)
            for (index, answer) in zip(others, try await classifyByPayloadText(others.map { requests[$0] }, by: owner))
            {
                answers[index] = answer
            }
            return answers
        }
    }

    /// The 20 largest groups of offers that no live worker can take.
    ///
    /// - Parameter countMax: a count of this or more is only a minimum. Nil counts all.
    package func stuckOffers(countMax: Int? = nil) async throws -> [StuckOffers] {
        try await pool.execute(SQL.offersStuck, [countMax.map { .int64(Int64($0)) } ?? .null]).map {
            try StuckOffers(
                subsystem: $0.get(0), reason: $0.get(1), jobs: $0.get(2), oldest: .milliseconds($0.get(3, as: Int.self))
            )
        }
    }

    /// Live pull workers, offers, the age of the oldest offer, and the age of the oldest that no live worker can take.
    package func pullState() async throws -> (workers: Int, offers: Int, offerSeconds: Double, stuckSeconds: Double) {
        let row = try await pool.execute(SQL.pullState).only()
        return try (row.get(0), row.get(1), row.get(2), row.get(3))
    }

    /// Sends offers back to the broker if Swift workers serve their subsystem now.
    ///
    /// - Returns: how many.
    package func returnOffers(term: Int64, atMost limit: Int) async throws -> Int {
        try await pool.execute(SQL.offersReturn, [.int64(term), .int64(Int64(limit))]).count
    }

    // MARK: Subsystems

    /// The subsystems that pull workers serve, sorted by name.
    package func pullSubsystems() async throws -> [PullSubsystem] {
        try await pool.execute(SQL.subsystemList).map {
            try PullSubsystem(
                name: $0.get(0), attemptsMax: $0.get(1), claimLimit: .milliseconds($0.get(2, as: Int.self)),
                isRepeatable: $0.get(3))
        }
    }

    /// Lets pull workers serve a subsystem. Nil keeps a setting; the defaults are 10 attempts, 10 minutes, repeatable.
    ///
    /// - Throws: ``PullRefusal`` if a Swift worker serves it.
    package func serveByPull(
        _ subsystem: String, attemptsMax: Int? = nil, claimLimit: Duration? = nil, isRepeatable: Bool? = nil
    ) async throws {
        let serving = try await pool.execute(
            SQL.subsystemPull,
            [
                .text(subsystem), attemptsMax.map { .int32(Int32(clamping: $0)) } ?? .null,
                claimLimit.map { .int64($0.milliseconds) } ?? .null, isRepeatable.map { .bool($0) } ?? .null,
            ])
        if let worker: String = try serving.first?.get(0) {
            throw PullRefusal(
                .wrongMode, "the Swift worker \(worker) serves \(subsystem); stop it first. No job is lost meanwhile")
        }
        try await remember(subsystems: [subsystem])
    }
}
