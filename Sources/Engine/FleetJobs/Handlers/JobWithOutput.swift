/// Parameters that name the type of their job's output, so that a client or a test can decode it.
///
/// ```swift
/// struct Greet: JobWithOutput {
///     static let type: JobType = "hello.greet.v1"
///     struct Output: Codable { var text: String }
///     var name: String
/// }
/// ```
public protocol JobWithOutput: JobParameters {
    /// What the handler returns. If it is `Encodable`, a ``JobDefinition`` whose handler returns another type stops the program.
    associatedtype Output: Decodable & Sendable
}

extension JobWithOutput {
    /// Otherwise jobs would succeed with outputs that no client can read, and their keys would be used up.
    static func requireOutput(_ returned: Any.Type) {
        guard Output.self is any Encodable.Type, returned != Output.self else { return }
        fatalError("the handler of \(type) returns \(returned), but it must return \(Self.self).Output")
    }
}
