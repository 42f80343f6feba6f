/// # FleetTestKit
///
/// Support for tests of the fleet: real servers with a separate virtual host and database for each test, workers and dispatchers
/// in this process, and functions that wait for events instead of sleeping.
///
/// ```
///  TestStack      the broker and the database of this test process, from the environment or started here
///    └─ Isolated  a virtual host and a migrated database, removed afterwards
///         └─ TestFleet   workers, a dispatcher, a producer, and a Mailbox that has what the fleet publishes
///
///  Needs                  the trait with which a test asks for more than the engine
///  Work, Recorder, Gate   a job type whose handler is defined by the test, and the record of its runs
///  ObservedValue, eventually    wait for a condition, by notification or by polling, with a time limit
///  Program                runs the built executables
///  ../fixtures.sql        SQL functions that let time pass, lose rows and seed jobs
///  ../ledger-views.sql    a job with all its rows, and the check that these rows agree
///  RawPublisher           sends frames that no correct client would send
/// ```
///
/// | variable | meaning |
/// |---|---|
/// | `GAIA_TEST_AMQP_URL` | the broker; its user is an administrator |
/// | `GAIA_TEST_MANAGEMENT_URL` | its management plugin on the loopback address |
/// | `GAIA_TEST_BROKER_METRICS_URL` | its metrics for Prometheus |
/// | `GAIA_TEST_DATABASE_URL` | the database; its user must be able to create databases |
/// | `GAIA_TEST_LOG` | the minimum log level of the fleet in tests; default `critical` |
/// | `GAIA_TEST_BINARY` | the `gaia` executable; default: in the directory of the test bundle |
///
/// Without the first four, the process starts its own stack, which ends with it.
enum FleetTestKitOverview {}
