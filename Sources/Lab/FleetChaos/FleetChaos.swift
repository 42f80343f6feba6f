/// # FleetChaos
///
/// Injects faults into a fleet of real processes and servers, in an order drawn from a seed, and checks the guarantees. It is
/// a program (`./gaia chaos`) and not a test, so that you can run it with the build and on the machine that you want to deploy.
///
/// ```
///  seed ─▶ ChaosPlan  which fault when                     seed ─▶ Workload  which jobs, how enqueued, how they must end
///             │                                                       │
///          Injector ──▶ SIGKILL, SIGSTOP, SIGTERM …               Producers ──▶ Journal: ok, failed, unknown
///             │                 │                                     │
///             │        Supervisor × n: one for each process    ◀── RabbitMQ, PostgreSQL
///             └─▶ FaultyLink × 2 n: mute, reset, slow ─┘              │        │
///                               │                            results queue   audit.sql: triggers record each change
///                        EffectTarget: records effects                │        │
///                               └─────────────▶ Checker ◀─────────────┴────────┘
///                                                  └─▶ ChaosReport: violations with seed and timelines
/// ```
///
/// A ``PipelineOperator`` adds workflows whose jobs have steps, sleeps, signals and calls.
///
/// Some faults lose confirmed data. ``Losses`` has what exactly they lost, and only that is excused.
///
/// The checks share no code with the fleet. The target is an HTTP server that records requests, database triggers record state
/// changes, and the checker reads these records and those of the producers. If a fault cannot be injected, the run ends with an
/// error, because a run without its faults proves nothing.
enum FleetChaosOverview {}
