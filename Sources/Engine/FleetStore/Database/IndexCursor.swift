/// A cursor that no earlier page has returned.
package struct InvalidCursor: Error, CustomStringConvertible {
    package init() {}

    package var description: String { "the cursor is not valid; use the one that the previous page returned" }
}

/// A place in an index: `MICROSECONDS/NAME`, or empty for its start.
package struct IndexCursor {
    package let microseconds: Int64?
    package let name: String

    /// A time after all jobs. PostgreSQL converts times up to it exactly.
    package static let microsecondsMax: Int64 = 1 << 53

    package init(_ text: String) throws(InvalidCursor) {
        let digits = text.utf8.prefix { $0 != UInt8(ascii: "/") }
        microseconds = Int64(String(decoding: digits, as: UTF8.self))
        name = String(decoding: text.utf8.dropFirst(digits.count + 1), as: UTF8.self)
        guard text.isEmpty || (0...Self.microsecondsMax).contains(microseconds ?? -1), !text.utf8.contains(0) else {
            throw InvalidCursor()
        }
    }
}
