import ArgumentParser
import FleetHost
import FleetModel
import FleetOperations
import FleetWeb

/// `gaia-lab schemas`, for `docs/tools/asyncapi.py`. Requests over AMQP have the same jobs as those over HTTP.
struct SchemasCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "schemas", abstract: "Print the schemas of enqueue requests.", shouldDisplay: false)

    func run() {
        let schemas = JSONSchema.components(of: [.job, .schedule, .enqueueResults, .jobState])
        Terminal.print(PrintableText(json: JSONValue.object(schemas).text()))
    }
}
