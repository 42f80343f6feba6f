/// The parameters of one statement in PostgreSQL's binary format, in one buffer.
///
/// The caller's task encodes them, so that the IO thread only copies.
struct EncodedParameters: Sendable {
    struct Slot: Sendable {
        var type: UInt32
        var offset: Int32
        /// Negative for null.
        var length: Int32
    }

    private(set) var bytes: [UInt8] = []
    private(set) var slots: [Slot] = []

    static let none = EncodedParameters()

    private init() {}

    /// - Throws: ``PostgresError/Kind/invalidConfiguration`` if there are more parameters or bytes than the protocol allows;
    ///   `22003` if a number does not fit into an `integer`.
    init(_ values: [PostgresValue]) throws(PostgresError) {
        // The protocol has 16 bits for the number of parameters and a signed 32-bit size.
        guard values.count <= 65_535 else {
            throw PostgresError(kind: .invalidConfiguration, message: "\(values.count) parameters; the limit is 65535")
        }
        slots.reserveCapacity(values.count)
        for value in values {
            let start = bytes.count
            try bytes.put(value)
            guard bytes.count < 1 << 30 else {
                throw PostgresError(
                    kind: .invalidConfiguration, message: "the parameters have more than 1 GiB; send smaller batches")
            }
            let length = value.typeID == .unspecified ? -1 : bytes.count - start
            slots.append(Slot(type: value.typeID.rawValue, offset: Int32(start), length: Int32(length)))
        }
        // One extra byte, so that even an empty string has an address. libpq treats a null pointer as null.
        bytes.append(0)
    }
}

extension PostgresValue {
    fileprivate var typeID: TypeID {
        switch self {
        case .null: .unspecified
        case .bool: .bool
        case .int32, .integer: .int4
        case .int64: .int8
        case .double: .float8
        case .text: .text
        case .bytes: .bytea
        case .timestamp: .timestamptz
        case .textArray: .textArray
        case .int32Array, .integerArray: .int4Array
        case .int64Array: .int8Array
        case .boolArray: .boolArray
        case .bytesArray: .byteaArray
        case .timestampArray: .timestamptzArray
        case .doubleArray: .float8Array
        case .rowAddressArray: .tidArray
        }
    }
}

extension [UInt8] {
    fileprivate mutating func put(_ value: PostgresValue) throws(PostgresError) {
        switch value {
        case .null: break
        case .bool(let value): append(value ? 1 : 0)
        case .int32(let value): putNumber(value)
        case .integer(let value): putNumber(try Self.narrowed(value))
        case .int64(let value): putNumber(value)
        case .double(let value): putNumber(value.bitPattern)
        case .text(let value): append(contentsOf: value.utf8)
        case .bytes(let value): append(contentsOf: value)
        case .timestamp(let value): putNumber(value.wireValue)
        case .textArray(let array): putArray(array, of: .text) { $0.append(contentsOf: $1.utf8) }
        case .bytesArray(let array): putArray(array, of: .bytea) { $0.append(contentsOf: $1) }
        case .int32Array(let array): putArray(array, of: .int4) { $0.putNumber($1) }
        case .integerArray(let array):
            try put(.int32Array(array.map { value throws(PostgresError) in try value.map(Self.narrowed) }))
        case .int64Array(let array): putArray(array, of: .int8) { $0.putNumber($1) }
        case .boolArray(let array): putArray(array, of: .bool) { $0.append($1 ? 1 : 0) }
        case .timestampArray(let array): putArray(array, of: .timestamptz) { $0.putNumber($1.wireValue) }
        case .doubleArray(let array): putArray(array, of: .float8) { $0.putNumber($1.bitPattern) }
        case .rowAddressArray(let array):
            putArray(array, of: .tid) { bytes, address in
                bytes.putNumber(address.block)
                bytes.putNumber(address.offset)
            }
        }
    }

    private static func narrowed(_ value: Int) throws(PostgresError) -> Int32 {
        guard let narrow = Int32(exactly: value) else {
            // The server would answer with the same code: numeric_value_out_of_range.
            throw PostgresError(kind: .server(sqlState: "22003"), message: "\(value) is out of range for type integer")
        }
        return narrow
    }

    private mutating func putNumber(_ number: some FixedWidthInteger) {
        Swift.withUnsafeBytes(of: number.bigEndian) { append(contentsOf: $0) }
    }

    private mutating func putArray<Item>(_ items: [Item?], of type: TypeID, _ write: (inout [UInt8], Item) -> Void) {
        // The number of dimensions, a flag for nulls that the server ignores, and the type of the elements.
        putNumber(Int32(items.isEmpty ? 0 : 1))
        putNumber(Int32(0))
        putNumber(type.rawValue)
        if items.isEmpty { return }
        // The length of the dimension, and its lower bound.
        putNumber(Int32(items.count))
        putNumber(Int32(1))
        for item in items {
            // Each element starts with its length, which stays -1 for null.
            putNumber(Int32(-1))
            guard let item else { continue }
            let start = count
            write(&self, item)
            let length = Int32(clamping: count - start).bigEndian
            self.withUnsafeMutableBytes { $0.storeBytes(of: length, toByteOffset: start - 4, as: Int32.self) }
        }
    }
}
