import FleetModel
import PostgresClient

extension FleetStore {
    /// Why the sender of a job cannot use a name that the payload does not have, such as the target of a link. Nil if it can.
    ///
    /// - Parameter kind: that of the grant, such as `read-file`.
    package func senderRefusal(of job: JobIdentity, kind: String, name: String) async throws -> String? {
        try await pool.execute(SQL.senderRefusal(subsystem: job.subsystem, key: job.key, kind: kind, name: name))
    }

    /// Call it in the transaction that changes a job's payload, so that the new payload does not run with the grants of another client.
    package func setSender(of job: JobIdentity, to sender: String) async throws {
        try await pool.execute(SQL.senderSet(sender: sender, subsystem: job.subsystem, key: job.key))
    }
}
