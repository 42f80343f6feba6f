/// A named statement. Each connection prepares it once.
///
/// Errors and metrics contain the name. If the same name is used with another text, the statement is prepared again.
package struct PostgresStatement: Sendable, Hashable {
    package let name: String
    /// One statement with `$1`, `$2`, … and no transaction control.
    package let sql: String

    package init(name: String, sql: String) {
        self.name = name
        self.sql = sql
    }
}

/// A parameter. It is sent in binary format with the type named here. To get another type, cast it in SQL (`$1::jsonb`).
package enum PostgresValue: Sendable, Hashable {
    /// Null of any type.
    case null
    case bool(Bool)
    case int32(Int32)
    case int64(Int64)
    case double(Double)
    /// `text`. It must not contain U+0000, which PostgreSQL cannot store.
    case text(String)
    /// `bytea`.
    case bytes([UInt8])
    /// `timestamptz`.
    case timestamp(PostgresTimestamp)
    case textArray([String?])
    case int32Array([Int32?])
    case int64Array([Int64?])
    case boolArray([Bool?])
    case bytesArray([[UInt8]?])
    case timestampArray([PostgresTimestamp?])
    case doubleArray([Double?])
}

/// Object identifiers of built-in types, from PostgreSQL's `pg_type.dat`.
enum TypeID {
    static let bool: UInt32 = 16
    static let bytea: UInt32 = 17
    static let char: UInt32 = 18
    static let name: UInt32 = 19
    static let int8: UInt32 = 20
    static let int2: UInt32 = 21
    static let int4: UInt32 = 23
    static let text: UInt32 = 25
    static let oid: UInt32 = 26
    static let json: UInt32 = 114
    static let xml: UInt32 = 142
    static let float4: UInt32 = 700
    static let float8: UInt32 = 701
    static let unknown: UInt32 = 705
    static let boolArray: UInt32 = 1000
    static let byteaArray: UInt32 = 1001
    static let int4Array: UInt32 = 1007
    static let textArray: UInt32 = 1009
    static let int8Array: UInt32 = 1016
    static let float8Array: UInt32 = 1022
    static let bpchar: UInt32 = 1042
    static let varchar: UInt32 = 1043
    static let timestamp: UInt32 = 1114
    static let timestamptz: UInt32 = 1184
    static let timestamptzArray: UInt32 = 1185
    static let numeric: UInt32 = 1700
    static let uuid: UInt32 = 2950
    static let jsonb: UInt32 = 3802
    /// User-defined types start here. They include enums, whose binary format is their label.
    static let firstOfUsers: UInt32 = 16384
}
