import Foundation
import GAIAFleetMonitoring
import Greetings

// `greeter types` prints the schemas, for `gaia types check`.
if CommandLine.arguments.last == "types" {
    print(JSONSchema.catalog(sending: [Greet.self, GreetClass.self]))
    exit(0)
}

await FleetService.run("greeter") { settings, logger in
    let monitoring = Monitoring()
    MetricsSystem.bootstrap(monitoring.metrics)
    monitoring.describe("greeter_greetings_total", "Greetings that were delivered.")

    let client = try FleetClient(settings, name: "greeter", middleware: [GreeterMiddleware()], logger: logger)
    let jobs = definitions(client: client) { text, _ in logger.info("\(text)") }

    // Services stop in reverse order, so handlers can use the client until they have ended.
    return [client] + (try monitoring.services(settings, definitions: jobs, logger: logger))
}
