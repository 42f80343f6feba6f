import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb

/// `gaia key add|list|remove`
struct KeyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "key", abstract: "Manage the API keys of the gateway's clients.",
        subcommands: [Add.self, List.self, Remove.self])

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Create an API key and print it.",
            discussion: """
                Only a hash is stored, so the key cannot be shown again. To replace a key, add another for the same principal, \
                and then remove the old one.
                """)

        @OptionGroup var settings: SettingsOptions
        @Option(name: .long, help: ArgumentHelp("Who uses the key. Services and jobs see key:NAME.", valueName: "name"))
        var principal: String
        @Option(
            name: .long, help: "The most requests in a second, such as 50/s.", transform: { try requests($0, per: "s") }
        )
        var rate: Int?
        @Option(
            name: .long, help: "The most requests in a day, such as 100000/day.",
            transform: { try requests($0, per: "day") })
        var quota: Int?

        func run() async throws {
            try await report {
                let key = AccessSecret.random(prefix: APIKey.prefix)
                _ = try await settings.load().withMigratedStore("gaia key") {
                    try await $0.putKey(
                        hash: AccessSecret.hash(key), principal: principal, ratePerSecond: rate, quotaPerDay: quota)
                }
                Terminal.print("\(key)")
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the API keys, without their secrets.")

        @OptionGroup var settings: SettingsOptions

        func run() async throws {
            try await report {
                let keys = try await settings.load().withMigratedStore("gaia key") { try await $0.gatewayState().keys }
                if keys.isEmpty { return Terminal.print("there are no API keys; add one with: gaia key add") }
                let rows = keys.map { key -> [String] in
                    let (rate, quota) = (key.ratePerSecond.map { "\($0)/s" }, key.quotaPerDay.map { "\($0)/day" })
                    return [String(key.id), key.principal, rate ?? "any", quota ?? "any", String(key.hash.prefix(12))]
                }
                Terminal.print(Terminal.table(["id", "principal", "rate", "quota", "sha-256"], rows))
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Remove an API key.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The key's id, from 'gaia key list'.")
        var id: Int64

        func run() async throws {
            try await report {
                guard try await settings.load().withMigratedStore("gaia key", { try await $0.removeKey(id: id) }) else {
                    throw ProcessFailure(.notFound, "there is no key \(id); to see all: gaia key list")
                }
                Terminal.print("the key \(String(id)) was removed")
            }
        }
    }
}

/// Parses `50/s`, or only the number.
private func requests(_ text: String, per unit: String) throws -> Int {
    guard let count = Int(text.dropLast(text.hasSuffix("/\(unit)") ? unit.count + 1 : 0)) else {
        throw ValidationError("Write a whole number of requests, such as 50/\(unit).")
    }
    return count
}
