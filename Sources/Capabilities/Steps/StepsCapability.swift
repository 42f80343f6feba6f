import FleetDuties

/// # StepsCapability
///
/// The recorded parts of a job, its waits and signals, the jobs that it calls, and its undos. The handler's side is in FleetJobs, and
/// needs no driver. Begin with `steps.tables.sql`.
///
/// ```
///  step ──write──▶ gaia.step ──a later attempt reads it──▶ the body does not run again
///  sleep, signal, call ──▶ the job waits without a worker ──▶ due
///  a job that ends early ──▶ winds down: it stops its children, and undoes its steps ──▶ ended
///
///  duty count: end that no worker has seen ──▶ metrics
/// ```
///
/// A worker uses it as a `WorkerSteps`: see `LedgerSteps.swift`. A dispatcher uses it as a `SignalSender`.
package enum StepsCapability {
    package static func duties(_ context: DutyContext) -> [Duty] { [Duty("count", CountDuty(context).round)] }
}
