#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// An output that is already JSON text, for example part of a document whose numbers must keep all digits. It is not checked, so
/// the handler must return valid JSON.
package protocol EncodedOutput: Encodable, Sendable {
    var json: String { get }
}

/// Encodes and decodes payloads and outputs.
package enum PayloadCoding {
    /// - Parameter snakeCase: whether a property such as `keepMs` is the member `keep_ms`, here and below. The keys of
    ///   dictionaries stay as they are.
    package static func encode(_ value: some Encodable, snakeCase: Bool = false) throws -> String {
        if let value = value as? any EncodedOutput { return value.json }
        return try OrderingPass.text(of: value, snakeCase: snakeCase)
    }

    /// Encodes the payload of a job or a signal. A member that equals its default is left out.
    ///
    /// The fleet recognises a repeat by its payload. So the release that adds a member must write the same text as the one before it.
    package static func payload<Value: Encodable>(_ value: Value) throws -> String {
        // Otherwise we do not know who reads it, or whether the reader has the defaults.
        guard let type = Value.self as? any Decodable.Type else { return try encode(value) }
        let (short, hasOmitted) = try OrderingPass.shortText(of: value)
        guard hasOmitted else { return short }
        // An `init(from:)` of the user can treat a missing member in its own way. Then the member stays.
        let full = try encode(value)
        func meaning(_ text: String) -> ExactText? {
            guard let copy = try? decode(type, from: Array(text.utf8)) as? any Encodable else { return nil }
            return (try? encode(copy)).map { ExactText($0) }
        }
        guard let read = meaning(short), read == ExactText(full) || read == meaning(full) else { return full }
        return short
    }

    /// Writes sets in any order, unless the value is a ``FixedOrder``.
    static func text(of value: some Encodable, snakeCase: Bool) throws -> String {
        let encoder = JSONEncoder()
        // Sorted keys: the same output gives the same text on every worker.
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        if snakeCase { encoder.keyEncodingStrategy = .convertToSnakeCase }
        encoder.dateEncodingStrategy = .custom { date, encoder in
            guard let text = RFC3339.text(date) else {
                throw EncodingError.invalidValue(
                    date,
                    .init(codingPath: encoder.codingPath, debugDescription: "RFC 3339 allows only the years 0 to 9999"))
            }
            var container = encoder.singleValueContainer()
            try container.encode(text)
        }
        let placeholders = RawJSONPlaceholders()
        encoder.userInfo[.rawJSON] = placeholders
        let document = try encoder.encode(value)
        guard !hasNaN(document) else {
            throw EncodingError.invalidValue(
                Decimal.nan, .init(codingPath: [], debugDescription: "it has a Decimal that is not a number (NaN)"))
        }
        return placeholders.fill(document)
    }

    /// The encoder refuses `Double.nan`, but writes `Decimal.nan` as `NaN`, which is not JSON.
    private static func hasNaN(_ document: Data) -> Bool {
        document.withUnsafeBytes { bytes in
            var (isInString, isEscaped) = (false, false)
            for byte in bytes {
                if byte == UInt8(ascii: "N"), !isInString { return true }
                if byte == UInt8(ascii: "\""), !isEscaped { isInString.toggle() }
                isEscaped = !isEscaped && byte == UInt8(ascii: "\\")
            }
            return false
        }
    }

    private static let decoder = makeDecoder(.useDefaultKeys)
    private static let snakeCaseDecoder = makeDecoder(.convertFromSnakeCase)

    private static func makeDecoder(_ keys: JSONDecoder.KeyDecodingStrategy) -> JSONDecoder {
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = keys
        decoder.userInfo[.rawJSON] = true
        decoder.dateDecodingStrategy = .custom { decoder in
            // Numbers are rejected: they could be seconds or milliseconds, since 1970 or since 2001.
            guard let text = try? decoder.singleValueContainer().decode(String.self), let date = RFC3339.date(text)
            else {
                throw DecodingError.dataCorrupted(
                    .init(
                        codingPath: decoder.codingPath,
                        debugDescription: "must be an RFC 3339 time such as \"2026-01-31T08:00:00Z\""))
            }
            return date
        }
        return decoder
    }

    package static func decode<Value: Decodable>(_: Value.Type, from payload: [UInt8], snakeCase: Bool = false)
        throws(InvalidParameters) -> Value
    {
        do {
            // Only our own types use snake case, and they have no defaults. `Defaulted` would convert the keys of their dictionaries.
            if snakeCase { return try read(Value.self, from: payload, with: snakeCaseDecoder) }
            return try read(Defaulted<Value>.self, from: payload, with: decoder).value
        } catch let error as DecodingError {
            let halves = UnpairedSurrogates(in: payload)
            guard let half = halves.first else { throw InvalidParameters(explain(error, snakeCase: snakeCase)) }
            // The decoder does not name this cause, and a RawJSON can hold such text. So they are the cause only if all else is valid.
            _ = try decode(Value.self, from: halves.repaired, snakeCase: snakeCase)
            throw InvalidParameters(
                "a string has half of a surrogate pair, such as \(half); it was probably cut in the middle of an emoji, "
                    + "so cut it between two characters")
        } catch let error as InvalidParameters {
            throw error
        } catch {
            throw InvalidParameters(error.explanation)
        }
    }

    /// The value of a member in ``DecodableWithDefaults/defaults``. It must be complete: in a type that contains itself, each default
    /// would otherwise ask for the next.
    static func decode<Value: Decodable>(default json: RawJSON, as type: Value.Type) throws -> Value {
        try read(type, from: Array(json.text.utf8), with: decoder)
    }

    private static func read<Value: Decodable>(_ type: Value.Type, from payload: [UInt8], with decoder: JSONDecoder)
        throws -> Value
    {
        try RawJSONSource.$current.withValue(RawJSONSource(payload)) { try decoder.decode(type, from: Data(payload)) }
    }

    /// - Parameter depth: where `whole` is in the document. Members are named from there.
    package static func explain(
        _ error: DecodingError, below depth: Int = 0, of whole: String = "the payload", snakeCase: Bool = false
    ) -> String {
        func place(_ path: [any CodingKey]) -> String {
            let name = path.dropFirst(depth).map(\.stringValue).joined(separator: ".")
            return path.count <= depth ? whole : "'\(snakeCase ? name.snakeCased : name)'"
        }
        return switch error {
        case .keyNotFound(let key, let context): "\(place(context.codingPath + [key])) is missing"
        case .typeMismatch(let type, let context): "\(place(context.codingPath)) is not of type \(wireName(type))"
        case .valueNotFound(_, let context): "\(place(context.codingPath)) must not be null"
        // The decoder does not say what is wrong, and its text sounds like a syntax error. It has no code for this case.
        case .dataCorrupted(let context) where context.debugDescription == "The given data was not valid JSON.":
            "\(depth == 0 ? whole : "the payload") is not valid JSON, or has a number that does not fit, such as 1.5 for an integer"
        case .dataCorrupted(let context): "\(place(context.codingPath)): \(context.debugDescription)"
        @unknown default: "\(error)"
        }
    }

    private static func wireName(_ type: any Any.Type) -> String {
        switch type {
        case is String.Type: "string"
        case is Bool.Type: "boolean"
        case is Int.Type, is Int64.Type, is Int32.Type, is UInt.Type: "integer"
        case is Double.Type, is Float.Type: "number"
        default: "\(type)".hasPrefix("Dictionary") ? "object" : "\(type)"
        }
    }
}

extension String {
    /// `keep_ms` for `keepMs`.
    package var snakeCased: String { map { $0.isUppercase ? "_\($0.lowercased())" : "\($0)" }.joined() }
}
