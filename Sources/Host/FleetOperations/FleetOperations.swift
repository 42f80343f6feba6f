/// # FleetOperations
///
/// What operators and clients can ask of a fleet, such as to cancel a job or to pause a subsystem. Each request is one
/// ``FleetOperation``, so a command, a route and a page check and do the same. Start with that protocol, which draws the flow.
///
/// | folder | what it has |
/// |---|---|
/// | `Calling` | the protocol, and how commands, routes and pages call an operation |
/// | `Enqueuing` | which jobs a caller can send, which types exist, and the schemas of jobs in the API |
/// | `Jobs` | finding, explaining, signalling and cancelling jobs, runs and many jobs at once |
/// | `Failures` | retries, dead letters, lost jobs and results that were not published |
/// | `Control` | pauses, limits, locks, backlogs, schedules, roots and subsystems |
/// | `Monitoring` | status, workers and the checks of `gaia doctor` |
/// | `People` | tokens and devices, and erasing a person |
enum FleetOperations {}
