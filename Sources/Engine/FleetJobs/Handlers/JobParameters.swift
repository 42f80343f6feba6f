/// The typed input of a job: the producer encodes it, the handler receives it.
///
/// ```swift
/// struct Greet: JobParameters {
///     static let type: JobType = "hello.greet.v1"
///     struct Output: Codable { var text: String }
///     var name: String
/// }
/// ```
///
/// Properties are encoded like this, in payloads and in outputs:
///
/// | Swift | JSON | schema |
/// |---|---|---|
/// | `Date` | RFC 3339 string such as `"2026-01-31T08:00:00Z"`; fractions and offsets work | ``JSONSchema/time(description:)`` |
/// | `Data` | string in base64 | `.string()` |
/// | `URL`, `UUID` | string | `.string(format: "uri")`, `.string(format: "uuid")` |
/// | `Int64`, `UInt64` | number, all digits | `.integer()` |
/// | `Decimal` | number, at most 38 digits | `.number()` |
/// | ``RawJSON`` | any JSON, kept as text | `.any()` |
/// | dictionary with keys of type `String` or `Int` | object | `.map(of:)` |
/// | `Set` | array in a fixed order, so that equal values are the same job | `.array(of:)` |
///
/// Jobs that were sent before a deploy lack the members that it adds. So make a new member optional, or give it a value in
/// ``DecodableWithDefaults/defaults``. Otherwise the worker refuses to start while such jobs can exist.
///
/// A job with a member that the type does not have is refused, unless its schema is ``JSONSchema/allowingOtherMembers()``.
///
/// Do not use `Duration`: its encoding means nothing to other languages. Use a number of milliseconds, such as `timeout_ms`.
public protocol JobParameters: Codable, Sendable, DecodableWithDefaults {
    /// What the handler returns, and what handles and calls get. Declare a `Codable` type of this name, or write
    /// `typealias Output = String`. Use ``RawJSON`` for any JSON. By default the handler returns nothing.
    associatedtype Output: Sendable = Void

    /// The job type's name in messages, such as `hello.greet.v1`. Increase the version when old payloads can no longer be
    /// decoded.
    static var type: JobType { get }
    /// Describes the payload to producers in other languages; `gaia types --json` prints it. The default is
    /// ``JSONSchema/inferred(from:)``. `gaia web`, dispatchers and commands refuse a payload that does not fit it, so it must allow all
    /// that your `init(from:)` accepts.
    static var schema: JSONSchema { get }
    /// Describes the handler's output, so that `gaia types check` can find changes that break its consumers. The default is
    /// inferred if ``Output`` is `Decodable`, and otherwise allows any value. Outputs are not checked against it.
    static var outputSchema: JSONSchema { get }
    /// Checks what decoding cannot check, such as ranges. Throw ``InvalidParameters`` to reject the job before it runs.
    func validate() throws(InvalidParameters)
    /// Whether this job may run again after it was interrupted. Implement it if that depends on the parameters. The default is
    /// true. If the ``JobDefinition`` is not repeatable, this has no effect.
    var isRepeatable: Bool { get }
}

extension JobParameters {
    /// Inferred from the type.
    public static var schema: JSONSchema {
        let inferred = JSONSchema.inferred(from: Self.self)
        // A type without members reads nothing, so the inference cannot see that it is written as an object.
        return inferred == .any() && MemoryLayout<Self>.size == 0 ? .object([:]) : inferred
    }
    /// Inferred from ``Output``, if that is `Decodable`.
    public static var outputSchema: JSONSchema {
        guard let output = Output.self as? any Decodable.Type else { return .any() }
        return .inferred(from: output)
    }
    /// No member has a default.
    public static var defaults: JSONLiteral { [:] }
    /// Accepts all parameters.
    public func validate() throws(InvalidParameters) {}
    /// Always true.
    public var isRepeatable: Bool { true }
}

/// The payload of a job is not valid. The message is dead-lettered and the handler does not run.
public struct InvalidParameters: Error, Sendable, CustomStringConvertible {
    /// What went wrong, for people.
    public let description: String
    /// Creates the error with a text that tells the producer what to correct.
    public init(_ description: String) { self.description = description }
}
