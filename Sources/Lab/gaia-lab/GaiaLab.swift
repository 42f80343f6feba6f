import AllFeatures
import ArgumentParser
import FleetCommands
import FleetHost
import FleetModel

/// The program to try and test the fleet. It is not deployed.
@main
struct GaiaLab: Program {
    static let features = Features.standard
    static let configuration = CommandConfiguration(
        commandName: "gaia-lab",
        abstract: "Private servers, a demo and fault injection for GAIA Fleet.",
        discussion: FleetCommands.exitStatuses,
        version: FleetModel.version,
        subcommands: [
            DemoCommand.self, DevelopCommand.self, StackCommand.self, ChaosCommand.self, SchemasCommand.self,
        ])
}
