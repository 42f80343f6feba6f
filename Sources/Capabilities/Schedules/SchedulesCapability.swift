import FleetDuties

/// # SchedulesCapability
///
/// Creates a job for each tick of a cron expression. Begin with `schedules.tables.sql`.
///
/// ```
///  enqueue request, or a worker's declaration ──▶ gaia.cron
///
///  duty cron: tick that is due ──▶ a scheduled job │ waits for the last one │ skipped
/// ```
///
/// A worker uses it as a `WorkerSchedules`: see `DeclaredSchedules.swift`. An entrance uses it as a `ScheduleWriter`.
package enum SchedulesCapability {
    package static func duties(_ context: DutyContext) -> [Duty] { [Duty("cron", context.runSchedules)] }
}
