import FleetDuties

/// # RetentionCapability
///
/// Deletes old jobs, and erases people. Begin with `Retention.swift`, which says how long jobs are kept.
///
/// ```
///  duty retain: finished long ago ──▶ details removed ──its queue has been read──▶ deleted
///  gaia forget: a person ──▶ removed from jobs, schedules and records
/// ```
///
/// A worker needs nothing from it.
package enum RetentionCapability {
    package static func duties(_ context: DutyContext, _ retention: Retention) -> [Duty] {
        [Duty("retain", RetainDuty(context, retention).round)]
    }
}
