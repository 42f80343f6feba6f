import FleetStore

extension Schema {
    /// The tables and functions of the plain fleet, of all capabilities and of FleetOperator. They have one version and one hash.
    ///
    /// Each file is in the folder of the target that owns it. The plugin EmbedText gives all of them to this target.
    package static let engine: Schema = {
        typealias Text = EmbeddedText
        // A table must come after those that it refers to.
        let tables = [
            Text.workers_tables_sql, Text.queues_tables_sql, Text.timeline_tables_sql, Text.settings_tables_sql,
            Text.outbox_tables_sql,
            Text.jobs_tables_sql, Text.stopping_tables_sql,
            Text.people_tables_sql,
            Text.roots_tables_sql,
            Text.roles_tables_sql,
            Text.locks_tables_sql,
            Text.limits_tables_sql,
            Text.logs_tables_sql,
            Text.history_tables_sql,
            Text.failures_tables_sql,
            Text.backlog_tables_sql,
            Text.steps_tables_sql,
            Text.workflows_tables_sql,
            Text.retry_tables_sql,
            Text.control_tables_sql, Text.bulk_tables_sql,
            Text.schedules_tables_sql,
            Text.recovery_tables_sql,
        ]
        // A view, a trigger or a function in the language SQL must come after the functions that it calls.
        let functions = [
            Text.values_functions_sql, Text.notifying_functions_sql,
            // Hooks that such a function of a lower folder uses. They need only tables.
            Text.step_hooks_functions_sql, Text.control_hooks_functions_sql, Text.schedule_hooks_functions_sql,
            Text.timeline_functions_sql, Text.leases_functions_sql, Text.types_functions_sql,
            Text.outbox_functions_sql,
            Text.lookups_functions_sql, Text.jobs_functions_sql, Text.states_functions_sql,
            Text.inserting_functions_sql,
            Text.cancelling_functions_sql, Text.rescue_functions_sql,
            Text.people_functions_sql,
            Text.roots_functions_sql,
            Text.grants_functions_sql, Text.senders_functions_sql, Text.role_views_functions_sql,
            Text.locks_functions_sql,
            Text.limits_functions_sql,
            Text.history_functions_sql,
            Text.patterns_functions_sql, Text.causes_functions_sql,
            Text.limited_functions_sql, Text.backlog_functions_sql, Text.groups_functions_sql,
            Text.picking_functions_sql, Text.staging_functions_sql, Text.demand_functions_sql,
            Text.record_functions_sql, Text.steps_functions_sql, Text.waits_functions_sql,
            Text.branches_functions_sql, Text.signals_functions_sql,
            Text.enqueueing_functions_sql,
            Text.dependencies_functions_sql, Text.releasing_functions_sql,
            Text.children_functions_sql, Text.runs_functions_sql,
            Text.reopening_functions_sql, Text.retry_functions_sql,
            Text.correcting_functions_sql, Text.plans_functions_sql, Text.lifting_functions_sql,
            Text.calls_functions_sql, Text.endings_functions_sql,
            Text.winding_functions_sql, Text.waking_functions_sql,
            Text.claims_functions_sql,
            Text.sparing_functions_sql, Text.letters_functions_sql, Text.takeback_functions_sql,
            Text.decisions_functions_sql, Text.bulk_functions_sql, Text.requests_functions_sql,
            Text.schedules_functions_sql,
            Text.erasing_functions_sql, Text.retention_functions_sql, Text.reusing_functions_sql,
            Text.inspection_functions_sql, Text.search_functions_sql,
            Text.effects_functions_sql,
            Text.rights_functions_sql, Text.counters_functions_sql,
        ]
        let migrations = [
            Text.migration_2_role_ids_sql,
            Text.migration_3_people_sql,
            Text.migration_4_settings_sql,
            Text.migration_5_sharing_sql,
            Text.migration_6_schema_times_sql,
            Text.migration_7_jobs_sql,
            Text.migration_8_origins_sql,
            Text.migration_9_declarations_sql,
        ]
        return Schema(
            name: engineName, tables: tables.joined(separator: "\n"), migrations: migrations, functions: functions)
    }()
}
