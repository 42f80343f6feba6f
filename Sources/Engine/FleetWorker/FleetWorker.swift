/// # FleetWorker
///
/// Receives jobs from the broker, claims them in the ledger, runs their handlers, and publishes the results. One worker runs the
/// handlers of any number of subsystems. A subsystem has only parameters and handlers; it does not know queues or tables.
///
/// ```
///               AMQP thread                 one task                  one task per job
///  broker ──▶ deliveries ──▶ Intake ──▶ claim (one statement) ──▶ run ──▶ Outcome
///                              ▲ slots free again ◀─────────────────┘        │
///                              │                                             ▼
///  broker ◀── ack ◀── publish, confirmed ◀── complete (one statement) ◀── outcomes so far
/// ```
///
/// Threads, sockets and transactions are shared by many jobs. Each stage takes everything that arrived while it was busy with the
/// last batch. On an idle fleet a batch is one job and starts at once; under load it is hundreds.
///
/// Memory is bounded. The broker sends no more than the prefetch limit. A job is claimed only when a slot is free for it. A
/// delivery stays unacknowledged until its result is confirmed.
///
/// **Acknowledge last.** The completion is committed, then the result is confirmed, then the delivery is acknowledged. Until then
/// the unacknowledged delivery serves as the outbox. After a crash at any point the message is redelivered, and the ledger says
/// what is left to do. For a job that runs long, a row in the ledger takes the place of the delivery: see `HandOver`.
///
/// Start reading with `Core/WorkerCore.swift`, which makes all decisions. `WorkerCapabilities.swift` has all that a worker needs from
/// the backlog, workflows, steps and schedules.
enum FleetWorkerOverview {}
