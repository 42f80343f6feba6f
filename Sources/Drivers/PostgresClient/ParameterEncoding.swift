/// The parameters of one statement in PostgreSQL's binary format, in one buffer.
///
/// The caller's task encodes them, so that the IO thread only copies. The size is computed first and the buffer is allocated
/// once. A batch of 500 rows with 12 columns needs two allocations, not one per element.
struct EncodedParameters: Sendable {
    struct Slot: Sendable {
        var type: UInt32
        var offset: Int32
        /// Negative for null.
        var length: Int32
    }

    let bytes: [UInt8]
    let slots: [Slot]

    static let none = EncodedParameters(bytes: [], slots: [])

    private init(bytes: [UInt8], slots: [Slot]) {
        self.bytes = bytes
        self.slots = slots
    }

    /// - Throws: ``PostgresError/Kind/invalidConfiguration`` if there are more parameters or bytes than the protocol allows.
    init(_ values: [PostgresValue]) throws(PostgresError) {
        // The protocol has 16 bits for the number of parameters and a signed 32-bit size.
        guard values.count <= 65_535 else {
            throw PostgresError(kind: .invalidConfiguration, message: "\(values.count) parameters; the limit is 65535")
        }
        var total = 0
        for value in values { total += max(0, value.encodedBytes) }
        guard total < 1 << 30 else {
            throw PostgresError(
                kind: .invalidConfiguration, message: "\(total) bytes of parameters are too many; send smaller batches")
        }
        var slots: [Slot] = []
        slots.reserveCapacity(values.count)
        // One extra byte, so that even an empty string has an address. libpq treats a null pointer as null.
        bytes = [UInt8](unsafeUninitializedCapacity: total + 1) { buffer, initialized in
            var writer = BinaryWriter(UnsafeMutableRawBufferPointer(buffer))
            for value in values {
                let start = writer.offset
                let size = value.encodedBytes
                if size >= 0 { value.encode(into: &writer) }
                assert(writer.offset - start == max(0, size), "the computed and the written size differ")
                slots.append(Slot(type: value.typeID, offset: Int32(start), length: Int32(size)))
            }
            writer.put(UInt8(0))
            initialized = writer.offset
        }
        self.slots = slots
    }
}

/// Writes big-endian numbers to memory that was allocated in advance.
struct BinaryWriter {
    private let base: UnsafeMutableRawBufferPointer
    private(set) var offset = 0

    init(_ base: UnsafeMutableRawBufferPointer) { self.base = base }

    mutating func put<Number: FixedWidthInteger>(_ number: Number) {
        base.storeBytes(of: number.bigEndian, toByteOffset: offset, as: Number.self)
        offset += MemoryLayout<Number>.size
    }

    mutating func put(_ text: String) {
        var text = text
        text.withUTF8 { put(UnsafeRawBufferPointer($0)) }
    }

    mutating func put(_ bytes: [UInt8]) { bytes.withUnsafeBytes { put($0) } }

    private mutating func put(_ bytes: UnsafeRawBufferPointer) {
        UnsafeMutableRawBufferPointer(rebasing: base[offset..<offset + bytes.count]).copyMemory(from: bytes)
        offset += bytes.count
    }
}

extension PostgresValue {
    var typeID: UInt32 {
        switch self {
        case .null: 0
        case .bool: TypeID.bool
        case .int32: TypeID.int4
        case .int64: TypeID.int8
        case .double: TypeID.float8
        case .text: TypeID.text
        case .bytes: TypeID.bytea
        case .timestamp: TypeID.timestamptz
        case .textArray: TypeID.textArray
        case .int32Array: TypeID.int4Array
        case .int64Array: TypeID.int8Array
        case .boolArray: TypeID.boolArray
        case .bytesArray: TypeID.byteaArray
        case .timestampArray: TypeID.timestamptzArray
        case .doubleArray: TypeID.float8Array
        }
    }

    /// Encoded size without the length prefix; -1 for null.
    var encodedBytes: Int {
        switch self {
        case .null: -1
        case .bool: 1
        case .int32: 4
        case .int64, .double, .timestamp: 8
        case .text(let text): text.utf8.count
        case .bytes(let bytes): bytes.count
        case .textArray(let array): Self.arrayBytes(array) { $0.utf8.count }
        case .bytesArray(let array): Self.arrayBytes(array) { $0.count }
        case .int32Array(let array): Self.arrayBytes(array) { _ in 4 }
        case .int64Array(let array): Self.arrayBytes(array) { _ in 8 }
        case .boolArray(let array): Self.arrayBytes(array) { _ in 1 }
        case .timestampArray(let array): Self.arrayBytes(array) { _ in 8 }
        case .doubleArray(let array): Self.arrayBytes(array) { _ in 8 }
        }
    }

    func encode(into writer: inout BinaryWriter) {
        switch self {
        case .null: break
        case .bool(let value): writer.put(UInt8(value ? 1 : 0))
        case .int32(let value): writer.put(value)
        case .int64(let value): writer.put(value)
        case .double(let value): writer.put(value.bitPattern)
        case .text(let value): writer.put(value)
        case .bytes(let value): writer.put(value)
        case .timestamp(let value): writer.put(value.wireValue)
        case .textArray(let array):
            Self.encodeArray(array, of: TypeID.text, into: &writer, size: { $0.utf8.count }) { $0.put($1) }
        case .bytesArray(let array):
            Self.encodeArray(array, of: TypeID.bytea, into: &writer, size: { $0.count }) { $0.put($1) }
        case .int32Array(let array):
            Self.encodeArray(array, of: TypeID.int4, into: &writer, size: { _ in 4 }) { $0.put($1) }
        case .int64Array(let array):
            Self.encodeArray(array, of: TypeID.int8, into: &writer, size: { _ in 8 }) { $0.put($1) }
        case .boolArray(let array):
            Self.encodeArray(array, of: TypeID.bool, into: &writer, size: { _ in 1 }) { $0.put(UInt8($1 ? 1 : 0)) }
        case .timestampArray(let array):
            Self.encodeArray(array, of: TypeID.timestamptz, into: &writer, size: { _ in 8 }) { $0.put($1.wireValue) }
        case .doubleArray(let array):
            Self.encodeArray(array, of: TypeID.float8, into: &writer, size: { _ in 8 }) { $0.put($1.bitPattern) }
        }
    }

    @inline(__always)
    private static func arrayBytes<Element>(_ array: [Element?], size: (Element) -> Int) -> Int {
        // Number of dimensions, has-nulls flag, element type. Then length and lower bound of the dimension, unless the array is
        // empty.
        if array.isEmpty { return 12 }
        var total = 20
        for element in array {
            total += 4
            if let element { total += size(element) }
        }
        return total
    }

    @inline(__always)
    private static func encodeArray<Element>(
        _ array: [Element?], of type: UInt32, into writer: inout BinaryWriter, size: (Element) -> Int,
        put: (inout BinaryWriter, Element) -> Void
    ) {
        writer.put(Int32(array.isEmpty ? 0 : 1))
        // The server ignores the has-nulls flag and checks the elements.
        writer.put(Int32(0))
        writer.put(type)
        if array.isEmpty { return }
        writer.put(Int32(array.count))
        writer.put(Int32(1))
        for element in array {
            if let element {
                writer.put(Int32(size(element)))
                put(&writer, element)
            } else {
                writer.put(Int32(-1))
            }
        }
    }
}
