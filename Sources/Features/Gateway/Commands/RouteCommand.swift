import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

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
        @Option(
            name: .long, help: "Only requests for this host name.", transform: { (text: String) in text.lowercased() })
        var host: String?

        var text: String { (host ?? "") + prefix }
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Add a route to a service or to jobs, or replace the one with this prefix and host.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var match: Match
        @Option(name: .long, help: ArgumentHelp("Send requests to this service.", valueName: "name"))
        var service: String?
        @Option(name: .long, help: ArgumentHelp("Run a job of this type; the body is its payload.", valueName: "type"))
        var job: String?
        @Option(
            name: .long,
            help: ArgumentHelp(
                "Run the type that the rest of the path names, if it or its subsystem is in this list.",
                valueName: "a,b"))
        var jobs: [String] = []
        @Option(
            name: .long,
            help: ArgumentHelp("How long a request waits for its job; at most http.wait_ms.", valueName: "seconds"))
        var wait = 30
        @Flag(name: .customLong("public"), help: "Allow requests to the service without a key or token.")
        var isPublic = false
        @Flag(name: .long, help: "Remove the prefix from the path that the service gets.")
        var stripPrefix = false
        @Option(name: .long, help: ArgumentHelp("Check the service's instances with this path.", valueName: "path"))
        var healthPath: String?

        private var allowed: [String] { Set(jobs.flatMap(SettingDescription.parts)).sorted() }

        func validate() throws {
            guard [service, job, jobs.first].count(where: { $0 != nil }) == 1 else {
                throw ValidationError("give one of --service, --job and --jobs")
            }
            guard service != nil || (!stripPrefix && healthPath == nil) else {
                throw ValidationError("--strip-prefix and --health-path need --service")
            }
            for name in allowed where !JobType.isSubsystem(name) {
                do { _ = try JobType(validating: name) } catch { throw ValidationError(error.description) }
            }
        }

        func run() async throws {
            let target: GatewayRoute.Target =
                if let service { .service(service) } else if let job { .job(job) } else { .jobs(allowed) }
            let route = GatewayRoute(
                host: match.host, prefix: match.prefix, target: target, wait: .seconds(wait), isPublic: isPublic,
                stripsPrefix: stripPrefix, healthPath: healthPath)
            try await report {
                let loaded = try settings.load()
                if service == nil { try loaded.features.require("a route to jobs") { $0.name == "jobs-api" } }
                try await loaded.withMigratedStore("gaia route") { try await $0.putRoute(route) }
                Terminal.print("\(match.text) goes to \(route.targetText)")
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the routes.")

        @OptionGroup var settings: SettingsOptions

        func run() async throws {
            try await report {
                let routes = try await settings.load().withMigratedStore("gaia route") {
                    try await $0.gatewayState().routes
                }
                if routes.isEmpty { return Terminal.print("there are no routes; add one with: gaia route add") }
                let rows: [[String]] = routes.map { [$0.prefix, $0.host ?? "any", $0.targetText, $0.optionsText] }
                Terminal.print(Terminal.table(["prefix", "host", "target", "options"], rows))
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Remove a route.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var match: Match

        func run() async throws {
            try await report {
                let isRemoved = try await settings.load().withMigratedStore("gaia route") {
                    try await $0.removeRoute(host: match.host, prefix: match.prefix)
                }
                guard isRemoved else {
                    throw ProcessFailure(.notFound, "there is no route '\(match.text)'; to see all: gaia route list")
                }
                Terminal.print("the route \(match.text) was removed")
            }
        }
    }
}

extension GatewayRoute {
    fileprivate var targetText: String {
        switch target {
        case .service(let name): "service \(name)"
        case .job(let type): "job \(type)"
        case .jobs(let allowed): "jobs \(allowed.joined(separator: ","))"
        }
    }

    fileprivate var optionsText: String {
        guard case .service = target else { return "--wait \(wait.components.seconds)" }
        let options: [String?] = [
            isPublic ? "--public" : nil, stripsPrefix ? "--strip-prefix" : nil,
            healthPath.map { "--health-path \($0)" },
        ]
        return options.compactMap(\.self).joined(separator: " ")
    }
}
