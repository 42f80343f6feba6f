import Foundation
import GAIAFleet
import Hummingbird
import Tracing

do {
    let settings = try FleetConfiguration.load()
    let logger = settings.logger("shop")
    for warning in settings.warnings { logger.warning("\(warning)") }

    // Do this first, because a worker takes the tracer when you create it.
    InstrumentationSystem.bootstrap(LoggingTracer(logger: logger))

    let client = try FleetClient(settings, name: "shop", logger: logger)
    let worker = try Worker(settings, definitions: [Quote.definition], logger: logger)
    let port = Environment().get("PORT", as: Int.self) ?? 8000
    let server = Application(
        router: routes(client: client),
        configuration: ApplicationConfiguration(address: .hostname("127.0.0.1", port: port)), logger: logger)

    // Services stop in reverse order: requests need the worker, and both can need the client.
    let group = ServiceGroup(
        services: [client, worker, server], gracefulShutdownSignals: [.sigterm, .sigint], logger: logger)
    try await group.run()
} catch {
    print("shop: \(error)")
    exit(1)
}
