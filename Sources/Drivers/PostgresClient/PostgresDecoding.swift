/// A type that a column can be decoded to.
package protocol PostgresDecodable: Sendable {
    static func decode(_ cell: PostgresCell) throws(PostgresError) -> Self
    /// Decodes an array of `Self`. Types can override it, as `UInt8` does for `bytea`.
    static func decodeArray(_ cell: PostgresCell) throws(PostgresError) -> [Self]
}

extension PostgresDecodable {
    package static func decodeArray(_ cell: PostgresCell) throws(PostgresError) -> [Self] {
        try cell.elements { (element) throws(PostgresError) in try Self.decode(element) }
    }
}

/// One undecoded value: its type and its bytes, or null. It keeps the result that contains it alive.
package struct PostgresCell {
    let storage: ResultStorage
    /// The type's object identifier in `pg_type`.
    package let type: UInt32
    let column: Int32
    /// Points into `storage`.
    let bytes: UnsafeRawBufferPointer?

    package var isNull: Bool { bytes == nil }

    /// The bytes in PostgreSQL's binary format of ``type``. Valid only inside `body`.
    package func withBytes<R>(_ body: (UnsafeRawBufferPointer?) throws(PostgresError) -> R) throws(PostgresError) -> R {
        defer { withExtendedLifetime(storage) {} }
        return try body(bytes)
    }

    package func mismatch(_ wanted: String) -> PostgresError {
        let name = storage.columnName(Int(column))
        let typeName = builtIn.map { "\($0)" } ?? "unknown"
        let what = bytes == nil ? "null" : "of type \(typeName) (oid \(type), \(bytes?.count ?? 0) bytes)"
        return PostgresError(
            kind: .decoding, message: "column '\(name)' is \(what) and cannot be read as \(wanted)",
            statement: storage.statement)
    }

    /// Nil for a type that ``TypeID`` does not list.
    var builtIn: TypeID? { TypeID(rawValue: type) }

    func number<Number: FixedWidthInteger>(_: Number.Type, at offset: Int = 0) -> Number? {
        guard let bytes, offset >= 0, bytes.count - offset >= MemoryLayout<Number>.size else { return nil }
        return Number(bigEndian: bytes.loadUnaligned(fromByteOffset: offset, as: Number.self))
    }

    /// An integer of the column's width.
    func integer<Number: FixedWidthInteger>(as _: Number.Type) throws(PostgresError) -> Number {
        let value: Int64?
        switch (builtIn, bytes?.count) {
        case (.int8, 8): value = number(Int64.self)
        case (.int4, 4): value = number(Int32.self).map(Int64.init)
        case (.int2, 2): value = number(Int16.self).map(Int64.init)
        case (.oid, 4): value = number(UInt32.self).map(Int64.init)
        default: value = nil
        }
        guard let value else { throw mismatch("\(Number.self)") }
        guard let fitting = Number(exactly: value) else {
            throw PostgresError(
                kind: .decoding,
                message:
                    "the value \(value) of column '\(storage.columnName(Int(column)))' does not fit into \(Number.self)",
                statement: storage.statement)
        }
        return fitting
    }

    /// The bytes of types whose binary format is text.
    func textBytes() -> UnsafeRawBufferPointer? {
        guard let bytes else { return nil }
        switch builtIn {
        case .text, .varchar, .bpchar, .name, .json, .xml, .unknown, .char:
            return bytes
        case .jsonb:
            // The first byte is the version, which is always 1.
            guard bytes.first == 1 else { return nil }
            return UnsafeRawBufferPointer(rebasing: bytes.dropFirst())
        default: return type >= TypeID.firstOfUsers ? bytes : nil
        }
    }

    func elements<T>(_ decode: (PostgresCell) throws(PostgresError) -> T) throws(PostgresError) -> [T] {
        defer { withExtendedLifetime(storage) {} }
        guard let bytes, let dimensions = number(Int32.self), let elementType = number(UInt32.self, at: 8),
            dimensions <= 1, dimensions >= 0, type < TypeID.firstOfUsers ? Self.arrayTypes.contains(type) : true
        else { throw mismatch("an array of \(T.self)") }
        if dimensions == 0 { return [] }
        guard let count = number(Int32.self, at: 12), count >= 0, Int(count) <= bytes.count / 4 else {
            throw mismatch("an array of \(T.self)")
        }
        var array: [T] = []
        array.reserveCapacity(Int(count))
        var offset = 20
        for _ in 0..<count {
            guard let length = number(Int32.self, at: offset) else { throw mismatch("an array of \(T.self)") }
            offset += 4
            var element: UnsafeRawBufferPointer?
            if length >= 0 {
                guard offset + Int(length) <= bytes.count else { throw mismatch("an array of \(T.self)") }
                element = UnsafeRawBufferPointer(rebasing: bytes[offset..<offset + Int(length)])
                offset += Int(length)
            }
            array.append(try decode(PostgresCell(storage: storage, type: elementType, column: column, bytes: element)))
        }
        return array
    }

    /// The array types that can be read.
    private static let arrayTypes: Set<UInt32> = [
        199, 1000, 1001, 1002, 1003, 1005, 1007, 1009, 1010, 1014, 1015, 1016, 1021, 1022, 1028, 1115, 1185, 1231,
        3807,
    ]
}

extension Optional: PostgresDecodable where Wrapped: PostgresDecodable {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Self {
        cell.isNull ? nil : try Wrapped.decode(cell)
    }
}

extension Array: PostgresDecodable where Element: PostgresDecodable {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Self { try Element.decodeArray(cell) }
}

extension Bool: PostgresDecodable {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Bool {
        guard cell.builtIn == .bool, let byte = cell.number(UInt8.self) else { throw cell.mismatch("Bool") }
        return byte != 0
    }
}

extension PostgresDecodable where Self: FixedWidthInteger {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Self { try cell.integer(as: Self.self) }
}

extension Int: PostgresDecodable {}
extension Int16: PostgresDecodable {}
extension Int32: PostgresDecodable {}
extension Int64: PostgresDecodable {}

extension UInt8: PostgresDecodable {
    /// Reads `bytea`, and also the UTF-8 bytes of text, `json` and `jsonb`, for callers that parse bytes.
    package static func decodeArray(_ cell: PostgresCell) throws(PostgresError) -> [UInt8] {
        defer { withExtendedLifetime(cell.storage) {} }
        if cell.builtIn == .bytea, let bytes = cell.bytes { return Array(bytes) }
        guard let bytes = cell.textBytes() else { throw cell.mismatch("[UInt8]") }
        return Array(bytes)
    }
}

extension Double: PostgresDecodable {
    /// Reads `float8`, `float4` and `numeric`. A `numeric` is rounded to the nearest double.
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Double {
        switch cell.builtIn {
        case .float8: if let bits = cell.number(UInt64.self) { return Double(bitPattern: bits) }
        case .float4: if let bits = cell.number(UInt32.self) { return Double(Float(bitPattern: bits)) }
        case .numeric: if let value = cell.numericText().flatMap(Double.init) { return value }
        default: break
        }
        throw cell.mismatch("Double")
    }
}

extension String: PostgresDecodable {
    /// Reads all text types, enums, `json` and `jsonb`. It formats `numeric` as PostgreSQL does, and `timestamptz` as ISO 8601 in UTC.
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> String {
        defer { withExtendedLifetime(cell.storage) {} }
        if cell.builtIn == .numeric, let text = cell.numericText() { return text }
        if cell.builtIn == .timestamptz { return try PostgresTimestamp.decode(cell).iso8601 }
        // Most texts are ASCII, which is much faster to check.
        if let bytes = cell.textBytes(), bytes.allSatisfy({ $0 < 0x80 }) {
            return String(decoding: bytes, as: UTF8.self)
        }
        guard let bytes = cell.textBytes(), let text = String(validating: bytes, as: UTF8.self) else {
            throw cell.mismatch("String")
        }
        return text
    }
}

extension PostgresTimestamp: PostgresDecodable {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> PostgresTimestamp {
        guard cell.builtIn == .timestamptz || cell.builtIn == .timestamp, let value = cell.number(Int64.self)
        else {
            throw cell.mismatch("PostgresTimestamp")
        }
        return PostgresTimestamp(wireValue: value)
    }
}

extension PostgresCell {
    /// Formats a `numeric`. Its binary format has digits in base 10,000, a weight, a sign and the number of decimals.
    func numericText() -> String? {
        guard let count = number(Int16.self), let weight = number(Int16.self, at: 2),
            let sign = number(UInt16.self, at: 4),
            let scale = number(Int16.self, at: 6), count >= 0, scale >= 0
        else { return nil }
        switch sign {
        case 0xC000: return "nan"
        case 0xD000: return "inf"
        case 0xF000: return "-inf"
        default: break
        }
        func digits(_ index: Int) -> String? {
            guard index >= 0, index < Int(count) else { return "0000" }
            guard let digit = number(Int16.self, at: 8 + index * 2), digit >= 0, digit < 10_000 else { return nil }
            let text = String(digit)
            return String(repeating: "0", count: 4 - text.utf8.count) + text
        }
        var whole = ""
        if weight >= 0 {
            for index in 0...Int(weight) {
                guard let group = digits(index) else { return nil }
                whole += group
            }
        }
        let significant = whole.drop { $0 == "0" }
        var text = (sign == 0x4000 ? "-" : "") + (significant.isEmpty ? "0" : String(significant))
        if scale > 0 {
            var decimals = ""
            var index = Int(weight) + 1
            while decimals.utf8.count < Int(scale) {
                guard let group = digits(index) else { return nil }
                decimals += group
                index += 1
            }
            text += "." + decimals.prefix(Int(scale))
        }
        return text
    }
}
