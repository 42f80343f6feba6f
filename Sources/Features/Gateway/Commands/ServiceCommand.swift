import ArgumentParser
import FleetHost
import FleetModel
import FleetStore
import FleetWeb

/// `gaia service list`
struct ServiceCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "service", abstract: "Show the service registry.", subcommands: [List.self])

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "List the instances of all services, with their health.")

        @OptionGroup var settings: SettingsOptions

        func run() async throws {
            try await report {
                let services = try await settings.load().withMigratedStore("gaia service") { try await $0.services() }
                if services.isEmpty { return Terminal.print("no service is registered") }
                let rows = services.flatMap { service in
                    service.instances.map { instance -> [String] in
                        let metadata = instance.metadata.map { "\($0)=\($1)" }.sorted().joined(separator: " ")
                        return [
                            service.name, instance.name, instance.endpoint, service.health(of: instance),
                            String(instance.weight), metadata,
                        ]
                    }
                }
                Terminal.print(
                    Terminal.table(["service", "instance", "address", "health", "weight", "metadata"], rows))
            }
        }
    }
}
