import ArgumentParser
import FleetHost

/// # FleetCommands
///
/// The commands of `gaia` that belong to no feature, one file each.
///
/// Each command has a `commandName`. Otherwise the parser derives it by reflection, which for all commands adds 25 ms to every start.
package enum FleetCommands {
    /// In the order of `gaia help`.
    package static func groups(adding features: [any Feature]) -> [CommandGroup] {
        var groups = engine
        for feature in features where !feature.commands.isEmpty {
            if let index = groups.firstIndex(where: { $0.name == feature.commandGroup }) {
                groups[index].commands += feature.commands
            } else {
                groups.append((feature.commandGroup, feature.commands))
            }
        }
        return groups.map { CommandGroup(name: $0.name, subcommands: $0.commands) }
    }

    private static let engine: [(name: String, commands: [any ParsableCommand.Type])] = [
        ("Process", [UpCommand.self, WorkerCommand.self, DispatcherCommand.self, WebCommand.self]),
        (
            "Job",
            [
                EnqueueCommand.self, JobCommand.self, RunCommand.self, BulkCommand.self, DeadCommand.self,
                CronCommand.self, TypesCommand.self,
            ]
        ),
        (
            "Control",
            [
                PauseCommand.self, ResumeCommand.self, BacklogCommand.self, LimitCommand.self, LockCommand.self,
                ResultsCommand.self,
            ]
        ),
        ("Monitoring", [StatusCommand.self, TopCommand.self, DoctorCommand.self, ProfileCommand.self]),
        ("Access and privacy", [TokenCommand.self, ForgetCommand.self]),
        (
            "Setup",
            [MigrateCommand.self, TopologyCommand.self, SubsystemCommand.self, RootCommand.self, SettingsCommand.self]
        ),
    ]

    package static let exitStatuses = """
        Exit status: 0 success; 1 the work itself failed; 64 wrong usage; 65 not possible in the current state; 66 no such job, \
        type, lock or other named object; 69 broker, database or another service is not available; 70 internal error; 78 wrong setting.
        """
}
