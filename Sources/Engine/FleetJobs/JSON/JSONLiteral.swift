/// A payload that you write in place, for a job whose parameters have no Swift type in your program.
///
/// ```swift
/// let payload: JSONLiteral = ["url": "\(shop)/orders", "method": "POST", "json": JSONLiteral(order), "retry_status": [409]]
/// ```
///
/// Strings are escaped when the payload is encoded, so an interpolated value cannot change its structure.
public struct JSONLiteral: Sendable, Encodable {
    private let value: (any Encodable & Sendable)?

    /// Wraps a value that is not a literal. If it is nil, an object leaves that member out, and an array has `null` in its place.
    public init(_ value: (some Encodable & Sendable)?) { self.value = value }

    /// Writes the value.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        if let value { try container.encode(value) } else { try container.encodeNil() }
    }
}

extension JSONLiteral: ExpressibleByDictionaryLiteral, ExpressibleByArrayLiteral, ExpressibleByStringInterpolation,
    ExpressibleByIntegerLiteral, ExpressibleByFloatLiteral, ExpressibleByBooleanLiteral
{
    /// An object. As in a `Dictionary`, a name that occurs twice stops the program.
    public init(dictionaryLiteral members: (String, JSONLiteral)...) {
        value = Dictionary(uniqueKeysWithValues: members.filter { $0.1.value != nil })
    }
    /// An array.
    public init(arrayLiteral elements: JSONLiteral...) { value = elements }
    /// A string.
    public init(stringLiteral text: String) { value = text }
    /// A whole number.
    public init(integerLiteral number: Int64) { value = number }
    /// A number with a fraction.
    public init(floatLiteral number: Double) { value = number }
    /// True or false.
    public init(booleanLiteral flag: Bool) { value = flag }
}
