import GAIAFleet

/// # ExampleService
///
/// A service that defines its own job type and runs it in its own worker.
///
/// ```
///  gaia.jobs ──hello.greet.v1──▶ gaia.jobs.hello ──▶ this process ──▶ gaia.results, reply_to
/// ```
///
/// To try it, set `GAIA_AMQP_URL` and `GAIA_DATABASE_URL`, run `gaia migrate` once and start this service, as many processes as
/// you like. Then enqueue a job: `docs/examples/enqueue.py hello.greet.v1 greet-ada '{"name": "Ada"}'`.
@main
enum ExampleService {
    static func main() async {
        // For `gaia types check`, before a deploy.
        if CommandLine.arguments.last == "types" { return print(JSONSchema.catalog(of: [greet])) }
        // On SIGTERM the worker drains: running jobs finish, the others return to the queue. An error, such as a wrong setting,
        // is printed and sets the exit status.
        await FleetService.run("example-service") { settings, logger in
            [try Worker(settings, definitions: [greet], logger: logger)]
        }
    }
}

/// What a producer sends.
struct Greet: JobParameters {
    typealias Output = Greeting
    static let type: JobType = "hello.greet.v1"
    static let schema = JSONSchema.object(
        ["name": .string(description: "the person to greet", lengthMax: 100)], required: ["name"])

    var name: String

    func validate() throws(InvalidParameters) {
        guard (1...100).contains(name.count) else { throw InvalidParameters("'name' must have 1 to 100 characters") }
    }
}

/// What a producer gets back.
struct Greeting: Codable, Sendable {
    var text: String
}

/// The job: its parameters, its retry policy and its handler. After a crash or a failure, the handler is called again for the
/// same key. If it changes anything in another system, pass on `context.idempotencyKey`, so that the change is made only once.
let greet = JobDefinition(
    Greet.self, summary: "greets someone by name", retry: RetryPolicy(attemptsMax: 3), timeout: .seconds(10)
) { (parameters: Greet, _: JobContext) -> Greeting in
    Greeting(text: "Hello, \(parameters.name)!")
}
