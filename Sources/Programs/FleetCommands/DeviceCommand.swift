import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetPages
import FleetWeb
import Glibc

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
            let own = try loaded.settings(PageSettings.self).url
            let answer = try await loaded.perform(AddDevice(code, for: name, lifetime: expires))
            Terminal.print("\(code.text)")
            Terminal.error("The code works once, within \(expires).")
            guard let site = own ?? answer.site else {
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
            let devices = try await settings.load().perform(ListDevices(of: name)).devices
            let empty: PrintableText = "\(name) has no devices; add one with: gaia token device add"
            try format.printTable(["device", "kind", "since", "expires"], devices, empty: empty) { device in
                ["id", "kind", "created_at", "expires_at"].map { device[$0] ?? "" }
            }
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
            _ = try await settings.load().perform(RemoveDevice(device, of: name))
            Terminal.print("\(name) is signed out on \(device ?? "all devices")")
        }
    }
}
