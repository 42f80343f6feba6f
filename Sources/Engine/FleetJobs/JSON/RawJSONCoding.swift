import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension CodingUserInfoKey {
    /// Set by the fleet's own coders. While decoding, the text of a ``RawJSON`` is taken from ``RawJSONSource/current``. While
    /// encoding, the value is the ``RawJSONPlaceholders`` that collects the texts.
    static let rawJSON: CodingUserInfoKey = {
        guard let key = CodingUserInfoKey(rawValue: "gaia.raw-json") else {
            preconditionFailure("any text is a valid key")
        }
        return key
    }()
}

extension RawJSON: Codable {
    /// Takes the JSON value at the decoder's position.
    public init(from decoder: any Decoder) throws {
        if decoder.userInfo[.rawJSON] != nil, let text = try RawJSONSource.current?.value(at: decoder.codingPath) {
            self.init(unchecked: String(Substring(text)))
        } else {
            let encoder = JSONEncoder()
            encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
            try self.init(Array(encoder.encode(DecodedJSON(from: decoder))))
        }
    }

    /// Writes the JSON value at the encoder's position.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        if let placeholders = encoder.userInfo[.rawJSON] as? RawJSONPlaceholders {
            try container.encode(placeholders.add(text))
        } else {
            try container.encode(JSONDecoder().decode(DecodedJSON.self, from: Data(text.utf8)))
        }
    }
}

/// The document that is being decoded. ``RawJSON`` properties are taken from its text.
///
/// Decoders read values roughly in the order of the document. So the containers on the path to the last value are cached.
/// Otherwise each element of a long array would mean parsing the whole array again.
final class RawJSONSource: Sendable {
    /// A task-local value, so that all payloads can share one decoder. A new decoder for each would take a fifth more time.
    @TaskLocal static var current: RawJSONSource?

    private struct Level {
        let elements: [JSONSlices.Text]
        let members: [ExactText: JSONSlices.Text]
        /// The element or member that contains the last value.
        var key: any CodingKey
        var value: JSONSlices.Text
    }

    private let bytes: [UInt8]
    private let levels = Mutex<(text: String?, path: [Level])>((nil, []))

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    func value(at path: [any CodingKey]) throws -> JSONSlices.Text? {
        try levels.withLock { levels in
            let text = try levels.text ?? RawJSON(bytes).text
            levels.text = text
            var value = text[...].utf8
            for (depth, key) in path.enumerated() {
                if depth < levels.path.count, Self.areSame(levels.path[depth].key, key) {
                    value = levels.path[depth].value
                    continue
                }
                var level: Level
                if depth < levels.path.count {
                    level = levels.path[depth]
                } else {
                    level = Level(
                        elements: JSONSlices.elements(of: value) ?? [],
                        members: Dictionary(
                            (JSONSlices.members(of: value) ?? []).map { (ExactText($0.name), $0.value) },
                            uniquingKeysWith: { first, _ in first }),
                        key: key, value: value)
                }
                let index = key.intValue ?? -1
                guard
                    let next = level.members[key.stringValue]
                        ?? (level.elements.indices.contains(index) ? level.elements[index] : nil)
                else { return nil }
                (level.key, level.value) = (key, next)
                levels.path.replaceSubrange(depth..., with: [level])
                value = next
            }
            return value
        }
    }

    private static func areSame(_ left: any CodingKey, _ right: any CodingKey) -> Bool {
        ExactText(left.stringValue) == ExactText(right.stringValue)
    }
}

/// Replaces each ``RawJSON`` by a placeholder while a document is encoded, and inserts the texts afterwards.
final class RawJSONPlaceholders: Sendable {
    private let state = Mutex<(mark: String, texts: [String])>(("", []))

    /// Stores a text and returns its placeholder.
    func add(_ text: String) -> String {
        state.withLock { state in
            if state.texts.isEmpty {
                // Random, so that no other text can contain it.
                state.mark = "raw-json-\(UInt64.random(in: .min ... .max))-\(UInt64.random(in: .min ... .max))-"
            }
            state.texts.append(text)
            return "\(state.mark)\(state.texts.count - 1)"
        }
    }

    /// Replaces the placeholders by their texts.
    func fill(_ document: Data) -> String {
        let (mark, texts) = state.withLock { $0 }
        if texts.isEmpty { return String(decoding: document, as: UTF8.self) }
        var parts = Array(document).split(separator: Array("\"\(mark)".utf8), omittingEmptySubsequences: false)[...]
        var output = Array(parts.removeFirst())
        for part in parts {
            let number = part.prefix { $0 != UInt8(ascii: "\"") }
            // Each placeholder ends with the number of its text.
            output += texts[Int(String(decoding: number, as: UTF8.self)) ?? 0].utf8
            output += part.dropFirst(number.count + 1)
        }
        return String(decoding: output, as: UTF8.self)
    }
}

/// Any JSON value, for coders other than the fleet's.
private struct DecodedJSON: Codable {
    /// Nil for null.
    private let value: (any Encodable)?

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        if container.decodeNil() {
            value = nil
            return
        }
        func read<Value: Codable>(_ type: Value.Type) -> (any Encodable)? {
            guard let fitting = try? container.decode(type) else { return nil }
            return fitting
        }
        // The first type that fits. Those that keep all digits of a number come before `Double`.
        var found = read(Bool.self) ?? read(Int64.self) ?? read(UInt64.self)
        found = found ?? read(Decimal.self) ?? read(Double.self)
        found = found ?? read(String.self) ?? read([DecodedJSON].self)
        if found == nil { found = try container.decode([String: DecodedJSON].self) }
        value = found
    }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        if let value { try container.encode(value) } else { try container.encodeNil() }
    }
}
