import FleetDuties

/// # FleetOperator
///
/// What operators see of the ledger, and what they do to it. It can use the plain fleet and all capabilities. A user's worker does not
/// compile it.
///
/// | folder | what it has | duties |
/// |---|---|---|
/// | `Inspection` | jobs, searches, explanations and the state of the fleet | `measure` |
/// | `Retry` | a job or a run that has ended runs again | `retry` |
/// | `Control` | decisions about one job, and bulk actions | `read`, `bulk` |
/// | `Failures` | discarded jobs by cause, dead letters and refused results | `letters` |
/// | `History` | counts over time | `history` |
///
/// Whoever configures a dispatcher adds these duties to `DispatcherConfiguration.duties`.
package enum OperatorDuties {
    package static func all(_ context: DutyContext) -> [Duty] {
        [
            Duty("read", context.readQueues),
            Duty("bulk", context.advanceBulkActions),
            Duty("retry", context.finishRetriesOfRuns),
            Duty("history", context.foldHistory),
            Duty("letters", LetterDuty(context).round),
            Duty("measure", context.measure),
        ]
    }
}
