import GAIAFleetJobs

public struct Greet: JobParameters {
    public static let type: JobType = "greeter.greet.v1"

    public struct Output: Codable, Sendable {
        public var text: String
    }

    public var name: String

    public init(name: String) { self.name = name }

    public func validate() throws(InvalidParameters) {
        if name.isEmpty { throw InvalidParameters("'name' must not be empty") }
    }
}

public struct GreetClass: JobParameters {
    public static let type: JobType = "greeter.greet-class.v1"

    public var names: [String]

    public init(names: [String]) { self.names = names }
}
