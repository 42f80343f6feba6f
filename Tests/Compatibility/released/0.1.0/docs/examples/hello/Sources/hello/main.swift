import GAIAFleet

struct Greet: JobParameters {
    typealias Output = [String: String]
    static let type: JobType = "hello.greet.v1"
    var name: String
}

await FleetService.run("hello") { settings, logger in
    let greet = JobDefinition(Greet.self) { parameters, context in ["text": "Hello, \(parameters.name)!"] }
    return [try Worker(settings, definitions: [greet], logger: logger)]
}
