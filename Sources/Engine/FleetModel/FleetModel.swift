@_exported import FleetJobs
@_exported import UserText

/// # FleetModel
///
/// What the processes of a fleet share, but a handler does not need. It exports `FleetJobs`, so one import gives you both. Like that
/// module, it knows neither the broker nor the database.
///
/// | folder | what it has |
/// |---|---|
/// | `Messages` | what producers, workers and dispatchers tell each other besides jobs and results |
/// | `Settings` | how a part of the fleet declares its settings |
/// | `Tasks` | waking, repeating and cleaning up long-running tasks |
/// | `Text` | text for terminals |
/// | `Types` | what the fleet knows about job types and subsystems, and the checks of a payload without its handler |
package enum FleetModel {
    /// The version, as shown by `gaia --version` and reported to the broker and the database.
    package static let version = "0.2.0"
    /// The oldest version that can work with the database schemas of this one. After a migration, older programs refuse to start.
    package static let oldestCompatibleVersion = "0.2.0"
}
