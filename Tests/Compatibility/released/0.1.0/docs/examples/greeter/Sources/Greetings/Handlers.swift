import GAIAFleetJobs
import Metrics

/// - Parameter deliver: sends a text to a person. It gets the job's key, so that it can drop repeats.
public func definitions(
    client: FleetClient, deliver: @escaping @Sendable (_ text: String, _ key: String) async throws -> Void
) -> [JobDefinition] {
    let greetings = Counter(label: "greeter_greetings_total")

    let greet = JobDefinition(Greet.self, retry: RetryPolicy(attemptsMax: 3)) { parameters, context in
        let text = "Hello, \(parameters.name)!"
        try await deliver(text, context.idempotencyKey)
        greetings.increment()
        return Greet.Output(text: text)
    }

    let greetClass = JobDefinition(GreetClass.self) { (parameters, context) -> Void in
        // If this handler runs again, it sends the same keys, so nobody is greeted twice.
        try await client.send(parameters.names.map { (Greet(name: $0), "\(context.key)/\($0)") })
    }

    return [greet, greetClass].map { $0.using([GreeterMiddleware()]) }
}
