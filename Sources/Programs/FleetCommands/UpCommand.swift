import ArgumentParser
import FleetConfiguration
import FleetDispatcher
import FleetDoctor
import FleetHost
import FleetModel
import FleetObservability
import FleetOperator
import FleetPages
import FleetStore
import FleetWeb
import FleetWorker
import Foundation
import GAIAFleetMonitoring
import ServiceLifecycle

/// `gaia up`
struct UpCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "up",
        abstract: "Run a dispatcher, a worker, the HTTP API and what the features add in one process, for development.",
        discussion: """
            Migrates the schema first, and prints a new secret for the admin token gaia-up. To start a private RabbitMQ and PostgreSQL as well, run 'gaia-lab up', or './gaia up' in a checkout of the \
            sources.
            """)

    @OptionGroup var settings: SettingsOptions

    func run() async throws {
        try await settings.load().runAll()
    }
}

/// What the clients of a development fleet need. Settings override the port and the secret for JWTs.
package struct DevelopmentAccess: Codable {
    /// 0 means any free port.
    package var port: UInt16 = 0
    /// The secret of the last start. It is replaced if it was rotated or removed since.
    package var token: String?
    var jwtSecret = AccessSecret.random(prefix: "")

    package init() {}
}

extension FleetConfiguration {
    /// Migrates the schema, then runs a dispatcher, a worker, the HTTP API and the services of features until SIGTERM or SIGINT.
    ///
    /// - Parameters:
    ///   - introduction: printed when all are ready.
    ///   - exports: lines that set variables. They are printed together with those of the fleet.
    ///   - replacesRoots: whether to forget the roots that no running worker has. A developer often deletes or changes the directory.
    ///   - keepToken: gets the secret of the admin token.
    package func runAll(
        saying introduction: [PrintableText] = [], exports: [PrintableText] = [],
        access: DevelopmentAccess = DevelopmentAccess(), replacesRoots: Bool = false,
        keepToken: (String) throws -> Void = { _ in }
    ) async throws {
        var server = try self.http(name: nil, listen: "127.0.0.1:\(access.port)")
        // A fleet that other machines can reach must meet the doctor's rules for production.
        let name = "dispatcher-\(ProcessInfo.processInfo.processIdentifier)\(developmentSuffix)"
        let configuration = try await dispatcher(name: server.address.isLoopback ? name : nil)
        let (steps, token) = try await withStore("gaia up", connections: 2, statementTimeout: .zero) { store in
            let steps = try await store.migrate(
                features.schemas, ifPresent: features.unusedSchemas, prerelease: features.prerelease)
            if replacesRoots { try await store.removeUnusedRoots() }
            if let kept = access.token, try await store.token("gaia-up", hasSecret: kept) { return (steps, kept) }
            let token = AccessSecret.random()
            // A rotation keeps the principal, and so what the token has stored in earlier runs.
            if try await store.addToken("gaia-up", secret: token, grants: [.all]) == nil {
                try await store.rotateToken("gaia-up", secret: token, keeping: .seconds(3_600))
            }
            return (steps, token)
        }
        try keepToken(token)
        let replaced: [PrintableText] =
            [nil, token].contains(access.token)
            ? [] : ["The last GAIA_TOKEN is no longer current, so there is a new one."]
        let ready = ReadyBanner(
            lines: steps.map { "schema: applied \($0)" as PrintableText } + replaced + introduction,
            exports: exports, last: "Try: gaia enqueue --type gaia.noop.v1 --wait", parts: 5)
        let (registry, monitor) = (metricsRegistry(), HealthMonitor())
        let exporter = try tracing("fleet", configuration.name, registry)
        let (dispatcherStart, webStart, workerStart) = (ProcessStart(), ProcessStart(), ProcessStart())
        let dispatcher = Dispatcher(configuration, logger: logger, metrics: registry) {
            dispatcherStart.ready()
            ready.partIsReady()
        }
        let madeSecret = server.jwt.secret == nil ? access.jwtSecret : nil
        server.jwt.secret = server.jwt.secret ?? madeSecret
        server.isDevelopment = true
        let hasPage = try site(server).hasStartPage
        let web = try self.web(server, registry) {
            webStart.ready(on: $0)
            let url = "http://\($0.description)"
            let variables =
                [("GAIA_URL", url), ("GAIA_TOKEN", token)]
                + (madeSecret.map { [("GAIA_JWT_SECRET", $0)] } ?? [])
            ready.partIsReady(adding: hasPage ? ["In a browser: \(url)/#token=\(token)"] : [], exporting: variables)
        }
        let fleet = DevelopmentFleet(settings: self, jwt: server.jwt, monitor: monitor, banner: ready)
        var added: [any Service] = []
        for feature in features.on { added += try await feature.services(in: fleet) }
        var monitored = self
        monitored.adminListen = adminListen ?? "0"
        let needsToken = adminToken != nil || adminTokenFile != nil
        try await withHandlers(registry) { working, definitions, subsystems in
            let worker = Worker(
                working, definitions: definitions, subsystems: subsystems, logger: logger, metrics: registry
            ) {
                ready.partIsReady()
                workerStart.ready()
                monitor.stage = .serving
            }
            registry.collect(worker.metrics)
            registry.collect(dispatcher.metrics)
            monitor.add(worker.health)
            monitor.add(dispatcher.health, prefix: "dispatcher")
            registry.collect(web.metrics)
            monitor.add(web.health, prefix: "web")
            var services: [any Service] = (exporter.map { [$0] } ?? []) + [dispatcher, worker]
            services += try FleetProcess("dispatcher", configuration.name, self, dispatcher.store, dispatcherStart)
                .services()
            services += try FleetProcess("worker", working.name, self, worker.store, workerStart).services()
            let pages = ProfilePages.all(worker: worker)
            let admin = try monitored.admin("fleet", configuration.name, registry, monitor, pages: pages) {
                let (url, note) = ("http://\($0.description)", needsToken ? " (with admin.token)" : "")
                ready.partIsReady(adding: ["Health and metrics\(note): \(url)/health and \(url)/metrics"])
            }
            services += [admin, FirstLeader(store: dispatcher.store, banner: ready)].compactMap(\.self)
            // The last service shuts down first.
            services += try web.services + FleetProcess("web", server.name, self, web.store, webStart).services()
            try await serve(services + added, logger: logger)
        }
    }
}

/// Holds the banner back until a dispatcher leads. Before that, delayed jobs would not run, and the log is not quiet.
private struct FirstLeader: Service {
    let store: FleetStore
    let banner: ReadyBanner

    func run() async throws {
        // `try?`: the dispatcher reports the errors of the database, and a shutdown cancels the wait.
        try? await cancelWhenGracefulShutdown {
            while (try? await store.leader())?.leads != true { try await Task.sleep(for: .milliseconds(50)) }
            banner.partIsReady()
        }
        try await gracefulShutdown()
    }
}
