import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb

/// `gaia service list|remove`
struct ServiceCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "service", abstract: "Manage the service registry.", subcommands: [List.self, Remove.self])

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the instances of all services, with their health.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        private struct Row: Encodable {
            let service, name, address, health: String
            let port, weight: Int
            let metadata: [String: String]
        }

        func run() async throws {
            let services = try await settings.withLedger("gaia service") { try await $0.services() }
            let all = services.flatMap { service in service.instances.map { ($0, service.health(of: $0)) } }
            if format.json {
                let rows = all.map {
                    Row(
                        service: $0.service, name: $0.name, address: $0.address, health: $1, port: $0.port,
                        weight: $0.weight, metadata: $0.metadata)
                }
                return Terminal.print(try Terminal.json(rows))
            }
            if all.isEmpty { return Terminal.print("no service is registered") }
            let rows = all.map { instance, health -> [String] in
                let metadata = instance.metadata.map { "\($0)=\($1)" }.sorted().joined(separator: " ")
                return [
                    instance.service, instance.name, instance.endpoint, health, String(instance.weight), metadata,
                ]
            }
            Terminal.print(Terminal.table(["service", "instance", "address", "health", "weight", "metadata"], rows))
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
            let target = service + (instance.map { "/\($0)" } ?? "")
            try await settings.withLedger("gaia service") { store in
                try await store.recordCommand("remove service", on: target) {
                    if try await store.removeInstance(service: service, name: instance) { return }
                    throw ProcessFailure(.notFound, "'\(target)' is not registered; to see all: gaia service list")
                }
                Terminal.print("\(target) was removed")
            }
        }
    }
}
