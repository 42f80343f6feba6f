import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb
import Glibc
import PostgresClient

/// `gaia token device …`
struct DeviceCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "device", abstract: "Sign a person's browser in with a one-time code, or sign it out.",
        subcommands: [Add.self, List.self, Remove.self])

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add", abstract: "Print a code that signs in one browser.",
            discussion:
                "With pages.url, it also prints a link and its QR code. The browser stays signed in for 90 days."
        )

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The token's name.") var name: String
        @Option(duration: "How long the code can be used.", in: Duration.seconds(1)...Duration.seconds(7 * 86_400))
        var expires: Duration = SignInCode.lifetime

        func run() async throws {
            let (loaded, code) = (try settings.load(), SignInCode())
            let site = try loaded.settings(PageSettings.self).url
            try await loaded.withMigratedStore("gaia token") { store in
                try await store.recordCommand("add device", on: name) {
                    if try await store.addCode(code, for: name, lifetime: expires) { return }
                    try await store.requireToken(name)
                    throw ProcessFailure(.refused, "the token '\(name)' has expired; to extend it: gaia token set")
                }
            }
            Terminal.print("\(code.text)")
            Terminal.error("The code works once, within \(expires).")
            guard let site else {
                return Terminal.error("For a link and a QR code, set pages.url (GAIA_PAGES_URL).")
            }
            Terminal.print("\(code.link(at: site))")
            guard let picture = QRCode(code.link(at: site)) else { return Terminal.error("\(QRCode.advice)") }
            Terminal.print(picture.text(hasColours: isatty(STDOUT_FILENO) == 1))
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the signed-in browsers and unused codes of a token.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The token's name.") var name: String
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let devices = try await settings.withLedger("gaia token") { store in
                try await store.requireToken(name)
                return try await store.devices(of: name)
            }
            let rows = devices.map { [$0.id, $0.kind, $0.createdAt.iso8601, $0.expiresAt.iso8601] }
            if format.json {
                let keys = ["id", "kind", "created_at", "expires_at"]
                return Terminal.print(try Terminal.json(rows.map { Dictionary(uniqueKeysWithValues: zip(keys, $0)) }))
            }
            if rows.isEmpty { return Terminal.print("\(name) has no devices; add one with: gaia token device add") }
            Terminal.print(Terminal.table(["device", "kind", "since", "expires"], rows))
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Sign a browser out, or withdraw an unused code.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The token's name.") var name: String
        @Argument(help: "The device, from 'gaia token device list'.") var device: String?
        @Flag(help: "Remove all devices and codes of the token.") var all = false

        func validate() throws {
            if all == (device != nil) { throw ValidationError("give either a device or --all") }
        }

        func run() async throws {
            try await settings.withLedger("gaia token") { store in
                try await store.recordCommand("remove device", on: name) {
                    try await store.requireToken(name)
                    guard try await store.removeDevice(device, of: name) || all else {
                        throw ProcessFailure(
                            .notFound, "'\(name)' has no such device; to see all: gaia token device list")
                    }
                }
            }
            Terminal.print("\(name) is signed out on \(device ?? "all devices")")
        }
    }
}

extension FleetStore {
    fileprivate func requireToken(_ name: String) async throws {
        if try await tokens(named: name).isEmpty {
            throw ProcessFailure(.notFound, "there is no token '\(name)'; to see all: gaia token list")
        }
    }
}
