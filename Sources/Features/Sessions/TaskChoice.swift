import FleetModel
import FleetStore
import PostgresClient
import PullWorkersFeature

/// Decides which task a session gets: see session-choice.sql.
package struct TaskChoice: PullChoice {
    /// How long a task is reserved for the sessions that prefer its lesson.
    private let affinityWait: Duration

    package init(affinityWait: Duration) { self.affinityWait = affinityWait }

    package func picking(for owner: WorkerEpoch, request: String, atMost wanted: Int) -> (
        PostgresStatement, [PostgresValue]
    ) {
        (
            SQL.tasksPick,
            owner.values + [.text(request), .int32(Int32(clamping: wanted)), .int64(affinityWait.milliseconds)]
        )
    }

    package func match(_ waiting: [Int64], atMost limit: Int, in store: FleetStore) async throws -> [Int64] {
        let values: [PostgresValue] = [
            .int64Array(waiting), .int64(affinityWait.milliseconds), .int32(Int32(clamping: limit)),
        ]
        return try await store.pool.execute(SQL.sessionsMatch, values).only().get(0)
    }
}
