import ArgumentParser
import FleetHost

/// # FleetCommands
///
/// The commands of `gaia` that belong to no feature, one file each.
package enum FleetCommands {
    /// In the order of `gaia --help`.
    package static func all(adding features: [any ParsableCommand.Type]) -> [any ParsableCommand.Type] {
        first + features + last
    }

    private static let first: [any ParsableCommand.Type] = [
        WorkerCommand.self, DispatcherCommand.self, WebCommand.self, UpCommand.self,
        EnqueueCommand.self,
        JobCommand.self,
        DeadCommand.self, PauseCommand.self, ResumeCommand.self, CronCommand.self, LockCommand.self, LimitCommand.self,
        TokenCommand.self,
    ]
    private static let last: [any ParsableCommand.Type] = [
        StatusCommand.self, TopCommand.self, DoctorCommand.self, ProfileCommand.self, TypesCommand.self,
        MigrateCommand.self, TopologyCommand.self, SettingsCommand.self,
    ]

    package static let exitStatuses = """
        Exit status: 0 success; 1 the work itself failed; 64 wrong usage; 65 not possible in the current state; 66 no such job, \
        type, lock or other named object; 69 broker, database or another service is not available; 70 internal error; 78 wrong setting.
        """
}
