import FleetModel
import FleetStore
import PostgresClient

/// A live pull worker and its jobs, for the pages.
struct PullWorkerRecord: Sendable {
    struct Job: Sendable, Decodable {
        /// `SUBSYSTEM/KEY`.
        let id: String
        /// Only a plugin can give a job a title.
        let title: String?
        let runningMs: Int
        /// The last progress report.
        let fraction: Double?
        let note: String?
    }

    let name: String
    let isDraining: Bool
    let jobs: [Job]
}

/// Pull workers, for operators.
extension FleetStore {
    /// The live pull workers, sorted by name.
    func pullWorkers(atMost limit: Int) async throws -> [PullWorkerRecord] {
        try await pool.execute(SQL.pullWorkerList(limit: limit))
    }

    /// The status of each live pull worker, by its id.
    func pullWorkerStates() async throws -> [Int64: String] {
        try await pool.execute(SQL.pullWorkerStates()).reduce(into: [:]) { $0[$1.id] = $1.status }
    }

    /// Gives a pull worker no more jobs.
    ///
    /// - Returns: false if no live worker has this name.
    package func drain(pullWorker name: String) async throws -> Bool {
        try await pool.execute(SQL.pullWorkerDrain(name: name)) > 0
    }
}
