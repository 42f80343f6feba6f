import AddressPolicy
import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb

extension InvalidEntry: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { .usage }
}

/// `gaia route add|list|remove`
struct RouteCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "route", abstract: "Manage the routes of the gateway.",
        subcommands: [Add.self, List.self, Remove.self])

    /// Identifies a route.
    struct Match: ParsableArguments {
        @Argument(
            help: "The beginning of the path, such as /api/chat.",
            transform: { (text: String) in text.count > 1 && text.hasSuffix("/") ? String(text.dropLast()) : text })
        var prefix: String
        @Option(help: "Only requests for this host name.", transform: { (text: String) in text.lowercased() })
        var host: String?

        var text: String { (host ?? "") + prefix }
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add", abstract: "Add a route, or replace the one with this prefix and host.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var match: Match
        @Option(help: ArgumentHelp("Send requests to this service.", valueName: "name"))
        var service: String?
        @Option(help: ArgumentHelp("Run a job of this type; the body is its payload.", valueName: "type"))
        var job: String?
        @Option(
            help: ArgumentHelp(
                "Run the type that the rest of the path names, if it or its subsystem is in this list.",
                valueName: "a,b"))
        var jobs: [String] = []
        @Option(help: ArgumentHelp("Send requests to gaia web, with this in place of the prefix.", valueName: "path"))
        var web: String?
        @Option(
            help: ArgumentHelp(
                "Send all requests for the host to gaia web of another fleet, at these IP addresses with ports.",
                valueName: "a,b"))
        var cell: [String] = []
        @Option(duration: "How long a request waits for its job. (default: 30s)", in: .zero ... .seconds(60))
        var wait: Duration?
        @Flag(name: .customLong("public"), help: "Allow requests without a token or the route's grant.")
        var isPublic = false
        @Flag(help: "Remove the prefix from the path that the service gets.")
        var stripPrefix = false
        @Option(help: ArgumentHelp("Check the service's instances with this path.", valueName: "path"))
        var healthPath: String?

        private var allowed: [String] { Set(jobs.flatMap(SettingDescription.parts)).sorted() }
        private var addresses: [String] { Set(cell.flatMap { SettingDescription.parts(of: $0.lowercased()) }).sorted() }

        func validate() throws {
            guard [service, job, jobs.first, web, cell.first].count(where: { $0 != nil }) == 1 else {
                throw ValidationError("give one of --service, --job, --jobs, --web and --cell")
            }
            guard service != nil || (!stripPrefix && healthPath == nil) else {
                throw ValidationError("--strip-prefix and --health-path need --service")
            }
            guard wait == nil || (job ?? jobs.first != nil && wait?.components.attoseconds == 0) else {
                throw ValidationError("--wait needs --job or --jobs, and whole seconds")
            }
            if let address = addresses.first(where: { !Self.isEndpoint($0) }) {
                throw ValidationError("write '\(address)' as an IP address and a port: 10.1.0.7:8080 or [fd00::7]:8080")
            }
            for name in allowed where !JobType.isSubsystem(name) {
                do { _ = try JobType(validating: name) } catch { throw ValidationError(error.description) }
            }
        }

        private static func isEndpoint(_ text: String) -> Bool {
            guard let colon = text.lastIndex(of: ":"), UInt16(text[colon...].dropFirst()) ?? 0 > 0 else { return false }
            let address = text[..<colon].filter { !"[]".contains($0) }
            return IPAddress(address) != nil && text[..<colon] == (address.contains(":") ? "[\(address)]" : address)
        }

        private var target: GatewayRoute.Target {
            if let service { return .service(service) }
            if let job { return .job(job) }
            if let web { return .web(web) }
            return cell.isEmpty ? .jobs(allowed) : .cell(addresses)
        }

        func run() async throws {
            // The cell checks the tokens.
            let isPublic = isPublic || !cell.isEmpty
            let route = GatewayRoute(
                host: match.host, prefix: match.prefix, target: target, wait: wait ?? .seconds(30), isPublic: isPublic,
                stripsPrefix: stripPrefix, healthPath: healthPath)
            let loaded = try settings.load()
            try route.check(loaded.features)
            try await loaded.withMigratedStore("gaia route") { store in
                try await store.recordCommand("add route", on: route.name) { try await route.add(to: store) }
            }
            Terminal.print("\(route.name) goes to \(route.targetText)")
            if !isPublic { Terminal.print("clients need the grant \(route.grant.description)") }
            for name in route.jobs where loaded.features.isShared(String(name.prefix { $0 != "." })) {
                Terminal.print("\(name) does not keep users apart: tokens also need enqueue:\(name), and users get 403")
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "list", abstract: "List the routes.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        private struct Row: Encodable {
            let prefix: String
            let host, grant: String?
            let target, options: String
        }

        func run() async throws {
            let routes = try await settings.withLedger("gaia route") { try await $0.gatewayState().routes }
            let rows = routes.map {
                Row(
                    prefix: $0.prefix, host: $0.host, grant: $0.isPublic ? nil : $0.grant.description,
                    target: $0.targetText, options: $0.optionsText)
            }
            let head = ["prefix", "host", "target", "grant", "options"]
            try format.printTable(head, rows, empty: "there are no routes; add one with: gaia route add") {
                [$0.prefix, $0.host ?? "any", $0.target, $0.grant ?? "none", $0.options]
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "remove", abstract: "Remove a route.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var match: Match

        func run() async throws {
            try await settings.withLedger("gaia route") { store in
                try await store.recordCommand("remove route", on: match.text) {
                    if try await store.removeRoute(host: match.host, prefix: match.prefix) { return }
                    throw ProcessFailure(
                        .notFound, "there is no route '\(match.text)'; to see all: gaia route list")
                }
                Terminal.print("the route \(match.text) was removed")
            }
        }
    }
}

extension GatewayRoute {
    /// - Throws: ``ProcessFailure`` if the fleet cannot run its jobs.
    func check(_ features: Features) throws {
        if !jobs.isEmpty { try features.require("a route to jobs") { $0.name == "jobs-api" } }
        if let type = features.all.flatMap(\.internalTypes).first(where: jobs.contains) {
            throw ProcessFailure(.usage, "only the fleet itself enqueues \(type); no route can run it")
        }
    }

    /// - Throws: ``InvalidEntry``, also if a gateway would not use the route to a service afterwards.
    func add(to store: FleetStore) async throws {
        let routes = try await store.gatewayState().routes.filter { $0.host == host && $0.name != name } + [self]
        if routes.count > 1, let host, routes.contains(where: { $0.cell != nil }) {
            throw InvalidEntry(
                description: "a cell gets all requests for \(host), so that host can have no other route")
        }
        if routes.contains(where: \.servesPages), let service = routes.compactMap(\.service).first {
            throw InvalidEntry(
                description:
                    "the pages cannot share a host with \(service), whose scripts could use them; use another host")
        }
        try await store.putRoute(self)
    }

    var targetText: String {
        switch target {
        case .service(let name): "service \(name)"
        case .job(let type): "job \(type)"
        case .jobs(let allowed): "jobs \(allowed.joined(separator: ","))"
        case .web(let path): "web \(path)"
        case .cell(let addresses): "cell \(addresses.joined(separator: ","))"
        }
    }

    fileprivate var optionsText: String {
        guard jobs.isEmpty else { return "--wait \(wait.components.seconds)s" }
        let options: [String?] = [
            isPublic ? "--public" : nil, stripsPrefix ? "--strip-prefix" : nil,
            healthPath.map { "--health-path \($0)" },
        ]
        return options.compactMap(\.self).joined(separator: " ")
    }
}
