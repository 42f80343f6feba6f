import FleetDuties

/// # WorkflowsCapability
///
/// Jobs that wait for other jobs, handlers that enqueue jobs, and runs. Begin with `workflows.tables.sql`.
///
/// ```
///  job with `after` ──▶ waits ──its upstream jobs end──▶ due │ blocked │ cancelled
///
///  duty workflow: compares all open dependencies with the ledger
///  duty runs:     stored job of a cancelled run ──▶ cancelled
/// ```
///
/// A worker uses it as a `WorkerWorkflows`: see `LedgerWorkflows.swift`.
package enum WorkflowsCapability {
    package static func duties(_ context: DutyContext) -> [Duty] {
        [
            Duty("workflow", WorkflowDuty(store: context.store, poll: context.configuration.poll).round),
            Duty("runs") { try await context.store.sweepCancelledRun(term: $0) ? .zero : .seconds(1) },
        ]
    }
}
