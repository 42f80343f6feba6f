import FoundationEssentials
import JSONText

/// A part of a message that is still JSON. The receiver decodes it, because only the receiver knows its type.
package struct JSONSlice: Sendable {
    /// The whole message, which all its slices share.
    let bytes: [UInt8]
    let range: Range<Int>

    init(_ bytes: [UInt8], _ range: Range<Int>) {
        self.bytes = bytes
        self.range = range
    }

    /// - Parameter text: a JSON document.
    package init(_ text: String) { self.init(Array(text.utf8), 0..<text.utf8.count) }

    /// Used for messages without this part.
    static let emptyObject = JSONSlice("{}")

    /// The JSON as text, to pass on unchanged.
    package var text: String { String(decoding: bytes[range], as: UTF8.self) }

    /// - Throws: `DecodingError`.
    package func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        try JSONDecoder().decode(type, from: Data(bytes[range]))
    }

    /// The value of a member of this object, without copying; nil if there is none.
    package subscript(member: String) -> JSONSlice? {
        bytes.withUnsafeBufferPointer { buffer in
            var found: Range<Int>?
            _ = JSONParts.split(buffer, range, isObject: true) { key, value in
                if buffer[key].dropFirst().dropLast().elementsEqual(member.utf8) { found = value }
            }
            return found.map { JSONSlice(bytes, $0) }
        }
    }

    /// Decodes a base64 string. It needs no unescaping, so a large screenshot is decoded without converting it to a `String`.
    package func base64Decoded() throws -> Data {
        guard range.count >= 2, bytes[range.lowerBound] == UInt8(ascii: "\""),
            let data = Data(base64Encoded: Data(bytes[(range.lowerBound + 1)..<(range.upperBound - 1)]))
        else { throw DevToolsError(.malformed, "the browser sent no base64 string where the protocol has one") }
        return data
    }
}
