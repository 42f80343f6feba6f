/// # FleetSimulationTests
///
/// Simulates small fleets in which everything fails. It covers claims, leases, rescue, leadership, retries, completion and locks,
/// with a virtual clock, and with a broker and a database that lose, delay, repeat and reorder messages. Every third world also has
/// the backlog, with groups, remote workers and switches of the mode, and jobs that wait for others. A simulated world takes
/// milliseconds. The same seed always gives the same world.
///
/// ```
///  seed ─▶ Plan ─▶ World ──────────────────────────────────────────────▶ Outcome: History, Violation?
///         jobs,    │  EventQueue: by time, then by chance                       │
///         faults   │                                                            ▼
///                  ├─ SimulatedProducer ──▶ SimulatedBroker            Shrinking: a smaller Plan that
///                  ├─ SimulatedWorker ◀───▶ at least once              breaks the same rule
///                  │      │
///                  │      ▼
///                  ├─ SimulatedDatabase: sessions, lost answers, late commits
///                  │      └─ LedgerModel ◀══ ConformanceTests ══▶ the SQL, in PostgreSQL
///                  ├─ SimulatedDispatcher, SimulatedRemoteWorker
///                  └─ InvariantChecker: its own account of commits, runs and results; knows every Invariant
/// ```
///
/// Three things make sure that the simulation is realistic. `ConformanceTests` compares the model of the ledger with the
/// database, statement by statement. The fleet's own code makes all decisions that are pure Swift (`WorkerCore`, `Settlement`,
/// `RetryPolicy`, `Backoff`, `JobResult`). And each rule has a `Mutant`, a planted bug, that the simulation must find; for rules
/// of the ledger the comparison must find it too.
///
/// `Mutant.ofTheFleet` lists known bugs of the fleet. The simulation runs as if they were fixed.
///
/// The simulation does not cover the network protocols, threads, statements that wait for each other's row locks (each call to
/// the database happens at one instant), time limits of handlers, pauses, schedules, priorities, shares of subjects, debounce, limits,
/// and operators' commands except cancelling and switching the mode.
///
/// | variable | meaning |
/// |---|---|
/// | `GAIA_SIMULATION_SEED` | simulates only this world, and prints its plan and history |
/// | `GAIA_SIMULATION_WORLDS` | the number of worlds to check; 2000 by default |
enum FleetSimulationOverview {}
