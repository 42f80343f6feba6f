import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// `gaia service list|remove`
struct ServiceCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "service", abstract: "Manage the service registry.", subcommands: [List.self, Remove.self])

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the instances of all services, with their health.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let rows = try await settings.load().perform(ListInstances()).instances
            let head = ["service", "instance", "address", "health", "last seen", "weight", "metadata"]
            try format.printTable(head, rows, empty: "no service is registered") { row in
                let metadata = row.metadata.map { "\($0)=\($1)" }.sorted().joined(separator: " ")
                return [row.service, row.name, row.endpoint, row.health, row.lastSeenAt, String(row.weight), metadata]
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Remove one instance of a service, or all.",
            discussion: "An instance that still sends heartbeats comes back. To prevent that, remove its token.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The service.")
        var service: String
        @Argument(help: "The instance. Without it, all are removed.")
        var instance: String?

        func run() async throws {
            let request = RemoveService(service: service, instance: instance)
            _ = try await settings.load().perform(request)
            Terminal.print("\(request.change.target) was removed")
        }
    }
}
