import FleetModel
import FleetStore
import PostgresClient

/// The jobs and workers of a pull subsystem.
struct PullOverview: Sendable, Encodable {
    /// Jobs that wait in `gaia.offer`, jobs that run, and live pull workers.
    let offered, running, workers: Int
    /// The age of the oldest offer; 0 if there is none.
    let oldestSeconds: Double

    enum CodingKeys: String, CodingKey {
        case offered, running, workers
        case oldestSeconds = "oldest_s"
    }
}

/// What an offered job waits for.
enum OfferWait: Sendable {
    /// No live worker can take it.
    case stuck(reason: String)
    /// A running task uses some of its paths.
    case paths(task: String, session: String)
    /// For now, only the sessions that prefer its lesson can take it.
    case reserved(lesson: String)
    /// It needs a worker without other jobs, and there is none.
    case idleWorker
    /// This many workers with a free slot can claim it.
    case claim(freeWorkers: Int)
}

extension FleetStore {
    /// By subsystem. Takes the same time however many jobs there are.
    func pullOverview() async throws -> [String: PullOverview] {
        try await pool.execute(SQL.pullOverview, [.int64(Int64(FleetOverview.countMax))]).reduce(into: [:]) {
            all, row in
            all[try row.get("name", as: String.self)] = try PullOverview(
                offered: row.get("offered"), running: row.get("running"), workers: row.get("workers"),
                oldestSeconds: row.get("oldest_seconds"))
        }
    }

    /// Nil if the job is not offered to pull workers.
    func offerWait(of identity: JobIdentity, affinityWait: Duration) async throws -> OfferWait? {
        let rows = try await pool.execute(
            SQL.explainOffer, [.text(identity.subsystem), .text(identity.key), .int64(affinityWait.milliseconds)])
        guard let row = rows.first else { return nil }
        func text(_ column: String) throws -> String? { try row.get(column) }
        if let reason = try text("stuck") { return .stuck(reason: reason) }
        if let task = try text("path_task") { return .paths(task: task, session: try row.get("path_session")) }
        let free: Int = try row.get("free")
        if free == 0, try row.get("alone", as: Bool.self) { return .idleWorker }
        return try text("reserved_for").map { .reserved(lesson: $0) } ?? .claim(freeWorkers: free)
    }
}
