import FleetStore
import PostgresClient

/// Puts the backlog of the subsystem `test` into a state, without a worker or a leader.
extension FleetStore {
    /// - Parameter debounce: an interval of PostgreSQL.
    package func seedBacklog(
        _ keys: String..., type: String = "test.work.v1", subject: String = "", group: String = "", priority: Int = 0,
        debounce: String = ""
    ) async throws {
        let list = "'{\(keys.joined(separator: ","))}'::text[]"
        try await pool.script(
            """
            select fixture.add_job(key, 'queued', type => '\(type)', attempts_max => 5,
                subject => nullif('\(subject)', ''), group_name => nullif('\(group)', ''), priority => \(priority),
                debounce => nullif('\(debounce)', '')::interval)
            from unnest(\(list)) key;
            select gaia.admit('test', \(list));
            """)
    }

    /// Discards a seeded job, which then blocks its group.
    package func failInBacklog(_ key: String) async throws {
        try await pool.script(
            """
            select fixture.set_errors('[{"kind": "permanent", "code": "broken", "message": "broken"}]', array['\(key)']);
            select fixture.end_jobs('discarded', array['\(key)']);
            select gaia.settle('test', '{\(key)}', '{null}', true);
            """)
    }
}
