import AllCapabilities
import ArgumentParser
import FleetConfiguration
import FleetDuties
import FleetModel
import FleetOperator
import FleetStore
import FleetWeb
import Foundation
import Logging
import RetentionCapability

/// The options of every command that needs settings.
package struct SettingsOptions: ParsableArguments {
    @Option(help: ArgumentHelp("The YAML file with the settings; default: GAIA_CONFIG.", valueName: "file"))
    package var config: String?

    package init() {}

    /// Reads the settings from file and environment, and logs a warning for each probable mistake.
    package func load() throws -> FleetConfiguration {
        let configuration = try read(ProcessInfo.processInfo.environment)
        configuration.logWarnings(to: configuration.logger)
        return configuration
    }

    package func read(_ environment: [String: String]) throws -> FleetConfiguration {
        var environment = environment
        if let config { environment["GAIA_CONFIG"] = config }
        let configuration = try Features.ofProgram.load(environment)
        if let name = Self.featureOfCommand, !configuration.features.isOn(name) {
            throw ConfigurationError(
                FeatureSettings.key,
                "this command needs the feature \(name); remove it from the list, and run: gaia migrate")
        }
        return configuration
    }

    /// The name of the feature whose command is running.
    @TaskLocal static var featureOfCommand: String?
}

extension FleetConfiguration {
    /// The logger of this program.
    package var logger: Logger { logger("gaia") }

    package func dispatcher(name: String?) async throws -> DispatcherConfiguration {
        let process = ProcessInfo.processInfo
        let name = name ?? "dispatcher-\(process.hostName)-\(process.processIdentifier)"
        var configuration = DispatcherConfiguration(
            amqp: try amqp(name), database: try database(name), name: name, subsystems: features.subsystems,
            retention: try settings(Retention.self))
        configuration.schemas = features.schemas
        configuration.jobCheck = features.jobCheck
        configuration.jobCheck.add(try await features.definitions())
        let (amqp, added) = (configuration.amqp, features.duties(self))
        let management = try management(fallback: amqp)
        configuration.duties = { context in
            let policies = management.map { Duty("policies", PolicyDuty(context, amqp: amqp, management: $0).round) }
            return try OperatorDuties.all(context) + added(context) + (policies.map { [$0] } ?? [])
        }
        configuration.settings = try settings(DispatcherSettings.self)
        configuration.shared = shared(giving: [DispatcherSettings.self, Retention.self])
        return configuration
    }
}

/// Parses an option with the name of a subsystem.
package func subsystemName(_ text: String) throws -> String {
    if JobType.isSubsystem(text) { return text }
    throw ValidationError(
        "'\(text)' is not a valid subsystem name: use lower-case letters, digits, hyphens and underscores. "
            + "It must start with a letter, can have at most \(JobType.subsystemBytesMax) characters, and cannot be 'ordered'."
    )
}

/// Parses a name that a person chooses, such as that of a token.
package func shortName(_ text: String) throws -> String {
    if (1...100).contains(text.unicodeScalars.count), !text.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) {
        return text
    }
    throw ValidationError("A name must have 1 to 100 characters, and no control characters.")
}
