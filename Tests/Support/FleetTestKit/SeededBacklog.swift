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
            insert into gaia.job (
                subsystem, key, type, state, attempts_max, payload, payload_hash, subject, group_name, priority, debounce, debounce_max)
            select 'test', key, '\(type)', 'queued', 5, '{}', sha256('{}'), nullif('\(subject)', ''), nullif('\(group)', ''),
                \(priority), nullif('\(debounce)', '')::interval, nullif('\(debounce)', '')::interval
            from unnest(\(list)) key;
            select gaia.admit('test', \(list));
            """)
    }

    /// Discards a seeded job, which then blocks its group.
    package func failInBacklog(_ key: String) async throws {
        try await pool.script(
            """
            update gaia.job
            set state = 'discarded', finished_at = now(), errors = '[{"kind": "permanent", "code": "broken", "message": "broken"}]'
            where key = '\(key)';
            select gaia.settle('test', '{\(key)}', '{null}', true);
            """)
    }
}
