import CRabbitMQ

/// Converts names and tables to librabbitmq's structures, and owns their memory until ``recycle()``.
///
/// It checks the limits of AMQP, because the library silently cuts a table's name that is too long, and nests without a limit.
/// An invalid value is replaced by an empty one, so call ``check()`` before you use the result.
struct FieldPool: ~Copyable {
    /// Nesting limit for tables that we send.
    private static let maxNesting = 64
    private static let pageBytes = 4096

    private var pool = amqp_pool_t()
    private var failure: EncodingFailure?
    /// The size of the converted values. They are never larger on the wire.
    private(set) var bytes = 0

    init() { init_amqp_pool(&pool, Self.pageBytes) }

    deinit {
        var pool = pool
        empty_amqp_pool(&pool)
    }

    mutating func recycle() {
        recycle_amqp_pool(&pool)
        failure = nil
        bytes = 0
    }

    /// Throws the first problem since ``recycle()``.
    func check() throws(EncodingFailure) { if let failure { throw failure } }

    /// Keeps the fields of a method.
    mutating func store<Fields: BitwiseCopyable>(_ fields: Fields) -> UnsafeMutableRawPointer? {
        let memory = allocate(Fields.self, count: 1)
        memory.initialize(repeating: fields)
        return UnsafeMutableRawPointer(memory.baseAddress)
    }

    mutating func shortString(_ text: String, _ what: StaticString) -> amqp_bytes_t {
        let (count, limit) = (text.utf8.count, MethodEncoder.maxShortStringBytes)
        return count <= limit
            ? copy(text) : refuse("\(what) is \(count) bytes long; the limit is \(limit)", amqp_bytes_t())
    }

    mutating func table(_ table: [String: AMQPValue], depth: Int = 1) -> amqp_table_t {
        guard depth <= Self.maxNesting else {
            return refuse("a table is nested deeper than \(Self.maxNesting) levels", amqp_table_t())
        }
        let entries = allocate(amqp_table_entry_t.self, count: table.count)
        for (index, (name, value)) in table.enumerated() {
            entries[index] = amqp_table_entry_t(key: shortString(name, "a header's name"), value: field(value, depth))
        }
        return amqp_table_t(num_entries: Int32(entries.count), entries: entries.baseAddress)
    }

    private mutating func array(_ values: [AMQPValue], depth: Int) -> amqp_array_t {
        guard depth <= Self.maxNesting else {
            return refuse("an array is nested deeper than \(Self.maxNesting) levels", amqp_array_t())
        }
        let entries = allocate(amqp_field_value_t.self, count: values.count)
        for (index, value) in values.enumerated() { entries[index] = field(value, depth) }
        return amqp_array_t(num_entries: Int32(entries.count), entries: entries.baseAddress)
    }

    private mutating func field(_ value: AMQPValue, _ depth: Int) -> amqp_field_value_t {
        func field(_ kind: amqp_field_value_kind_t, _ value: amqp_field_value_t.__Unnamed_union_value)
            -> amqp_field_value_t
        {
            amqp_field_value_t(kind: UInt8(kind.rawValue), value: value)
        }
        return switch value {
        case .null: field(AMQP_FIELD_KIND_VOID, .init())
        case .bool(let flag): field(AMQP_FIELD_KIND_BOOLEAN, .init(boolean: flag.amqp))
        case .int(let number): field(AMQP_FIELD_KIND_I64, .init(i64: number))
        case .double(let number): field(AMQP_FIELD_KIND_F64, .init(f64: number))
        case .string(let text): field(AMQP_FIELD_KIND_UTF8, .init(bytes: copy(text)))
        case .bytes(let bytes): field(AMQP_FIELD_KIND_BYTES, .init(bytes: bytes.withUnsafeBufferPointer { copy($0) }))
        case .timestamp(let seconds): field(AMQP_FIELD_KIND_TIMESTAMP, .init(u64: seconds))
        case .array(let values): field(AMQP_FIELD_KIND_ARRAY, .init(array: array(values, depth: depth + 1)))
        case .table(let entries): field(AMQP_FIELD_KIND_TABLE, .init(table: table(entries, depth: depth + 1)))
        }
    }

    private mutating func copy(_ text: String) -> amqp_bytes_t {
        var text = text
        return text.withUTF8 { copy($0) }
    }

    private mutating func copy(_ source: UnsafeBufferPointer<UInt8>) -> amqp_bytes_t {
        let memory = UnsafeMutableRawBufferPointer(allocate(UInt8.self, count: source.count))
        memory.copyMemory(from: UnsafeRawBufferPointer(source))
        return amqp_bytes_t(len: memory.count, bytes: memory.baseAddress)
    }

    private mutating func allocate<Value>(_ type: Value.Type, count: Int) -> UnsafeMutableBufferPointer<Value> {
        let size = count * MemoryLayout<Value>.stride
        let memory = amqp_pool_alloc(&pool, size)
        precondition(memory != nil || size == 0, "out of memory for an AMQP frame")
        bytes += size
        return UnsafeMutableBufferPointer(start: memory?.bindMemory(to: type, capacity: count), count: count)
    }

    private mutating func refuse<Value>(_ reason: String, _ empty: Value) -> Value {
        failure = failure ?? EncodingFailure(reason)
        return empty
    }
}

extension Bool {
    var amqp: amqp_boolean_t { self ? 1 : 0 }
}
