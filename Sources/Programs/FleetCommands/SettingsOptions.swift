import APISubsystem
import ArgumentParser
import BrowserSubsystem
import FileSubsystem
import FleetConfiguration
import FleetDashboard
import FleetDispatcher
import FleetModel
import FleetWeb
import Foundation
import GatewayFeature
import Logging
import MemoryFeature
import NetworkSubsystem
import ProcessSubsystem
import UsabilityFeature

/// The options of every command that needs settings.
package struct SettingsOptions: ParsableArguments {
    @Option(
        name: .long, help: ArgumentHelp("The YAML file with the settings; default: GAIA_CONFIG.", valueName: "file"))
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
        return try FleetConfiguration.load(environment, groups: ProgramSettings.groups)
    }
}

/// The settings of our programs, in addition to those that every fleet process has.
package enum ProgramSettings {
    package static let groups: [any SettingGroup.Type] = [
        DispatcherSettings.self, HTTPSettings.self, PullSettings.self, LiveSettings.self, DashboardSettings.self,
        RegistrySettings.self, GatewaySettings.self,
        APISettings.self, BrowserSettings.self,
        FileSettings.self, MemorySettings.self,
        NetworkSettings.self, ProcessSettings.self, UsabilitySettings.self,
    ]

    /// The content of `configs/gaia.yaml`.
    package static var file: String {
        FleetConfiguration.file(
            groups,
            introduction: """
                Settings of GAIA Fleet, with their defaults. Pass this file with --config or GAIA_CONFIG. Environment variables \
                override it: the variable of a setting is GAIA_ and its path in capitals, as in GAIA_AMQP_URL. 'gaia settings' \
                lists them all. An unknown key is an error. An unknown variable is logged as a warning.
                """)
    }
}

extension FleetConfiguration {
    /// The logger of this program.
    package var logger: Logger { logger("gaia") }

    package func dispatcher(name: String?) throws -> DispatcherConfiguration {
        let process = ProcessInfo.processInfo
        let name = name ?? "dispatcher-\(process.hostName)-\(process.processIdentifier)"
        var configuration = DispatcherConfiguration(
            amqp: try amqp(name), database: try database(name), name: name, subsystems: BuiltInSubsystems.subsystems)
        configuration.settings = try settings(DispatcherSettings.self)
        configuration.shared = shared
        return configuration
    }
}
