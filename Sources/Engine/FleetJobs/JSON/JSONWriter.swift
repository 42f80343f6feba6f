/// Writes JSON text. Use it where speed matters, or where parts are already JSON: `JSONEncoder` would decode and encode them
/// again.
package struct JSONWriter: Sendable {
    package private(set) var bytes: [UInt8] = []
    private var needsComma = false

    static let digits = Array("0123456789abcdef".utf8)

    package init(reserving capacity: Int = 256) { bytes.reserveCapacity(capacity) }

    /// An object with the members that `write` adds.
    package static func object(
        reserving capacity: Int = 256, _ write: (inout JSONWriter) throws -> Void
    ) rethrows -> JSONWriter {
        var json = JSONWriter(reserving: capacity)
        json.beginObject()
        try write(&json)
        json.endObject()
        return json
    }

    /// A string as JSON text.
    static func string(_ value: String) -> String {
        var json = JSONWriter(reserving: value.utf8.count + 2)
        json.string(value)
        return json.text
    }

    package var text: String { String(decoding: bytes, as: UTF8.self) }

    package mutating func beginObject() {
        separate()
        bytes.append(UInt8(ascii: "{"))
        needsComma = false
    }

    package mutating func beginObject(_ name: StaticString) {
        key(name)
        beginObject()
    }

    package mutating func endObject() {
        bytes.append(UInt8(ascii: "}"))
        needsComma = true
    }

    package mutating func member(_ name: StaticString, _ value: String) {
        key(name)
        string(value)
        needsComma = true
    }

    package mutating func member(_ name: StaticString, _ value: some BinaryInteger) {
        member(name, json: value.description)
    }

    /// A member whose name is not a literal.
    package mutating func member(named name: String, _ value: String) {
        separate()
        string(name)
        bytes.append(UInt8(ascii: ":"))
        string(value)
        needsComma = true
    }

    /// The same, with a value that is already JSON text. It is not checked.
    package mutating func member(named name: String, json: String) {
        separate()
        string(name)
        bytes.append(UInt8(ascii: ":"))
        bytes += json.utf8
        needsComma = true
    }

    /// A member whose value is already JSON text. It is not checked.
    package mutating func member(_ name: StaticString, json: String) {
        key(name)
        bytes.append(contentsOf: json.utf8)
        needsComma = true
    }

    private mutating func key(_ name: StaticString) {
        separate()
        bytes.append(UInt8(ascii: "\""))
        bytes.append(contentsOf: UnsafeBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount))
        bytes.append(UInt8(ascii: "\""))
        bytes.append(UInt8(ascii: ":"))
        needsComma = false
    }

    private mutating func separate() {
        if needsComma { bytes.append(UInt8(ascii: ",")) }
    }

    private mutating func string(_ value: String) {
        var value = value
        value.withUTF8 { string($0) }
    }

    private mutating func string(_ utf8: UnsafeBufferPointer<UInt8>) {
        bytes.append(UInt8(ascii: "\""))
        defer { bytes.append(UInt8(ascii: "\"")) }
        // Most strings need no escapes.
        if utf8.allSatisfy({ $0 >= 0x20 && $0 != UInt8(ascii: "\"") && $0 != UInt8(ascii: "\\") }) {
            bytes.append(contentsOf: utf8)
            return
        }
        for byte in utf8 {
            switch byte {
            case UInt8(ascii: "\""), UInt8(ascii: "\\"):
                bytes.append(UInt8(ascii: "\\"))
                bytes.append(byte)
            case 0..<0x20:
                bytes.append(contentsOf: "\\u00".utf8)
                bytes.append(Self.digits[Int(byte >> 4)])
                bytes.append(Self.digits[Int(byte & 15)])
            default: bytes.append(byte)
            }
        }
    }
}
