import FleetModel
import FleetStore
import PostgresClient

extension FleetStore {
    /// The epoch that claimed a job last; worker 0 if none did.
    package func lastOwner(of job: JobIdentity) async throws -> WorkerEpoch {
        let statement = PostgresStatement(
            name: "test-last-owner",
            sql: "select worker, epoch from gaia.job where subsystem = $1 and key = $2 and worker is not null")
        let row = try await pool.execute(statement, [.text(job.subsystem), .text(job.key)]).first
        return try WorkerEpoch(worker: row?.get(0) ?? 0, epoch: row?.get(1) ?? 0)
    }

    /// What ``Ownership/place`` would be for a claim of this job now, for a test that does not keep its claims.
    package func place(of job: JobIdentity) async throws -> PostgresRowAddress? {
        let statement = PostgresStatement(
            name: "test-place", sql: "select ctid from gaia.job where subsystem = $1 and key = $2 and is_plain")
        let rows = try await pool.execute(statement, [.text(job.subsystem), .text(job.key)])
        return try rows.first.map { try $0.get(0, as: PostgresRowAddress.self) }
    }
}
