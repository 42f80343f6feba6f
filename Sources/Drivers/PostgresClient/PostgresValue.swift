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
    /// `integer`. A statement with a value that does not fit is not sent.
    case integer(Int)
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
    case integerArray([Int?])
    case int64Array([Int64?])
    case boolArray([Bool?])
    case bytesArray([[UInt8]?])
    case timestampArray([PostgresTimestamp?])
    case doubleArray([Double?])
    /// `tid[]`.
    case rowAddressArray([PostgresRowAddress?])
}

/// Object identifiers of built-in types, from PostgreSQL's `pg_type.dat`.
enum TypeID: UInt32 {
    /// No type is given.
    case unspecified = 0
    case bool = 16
    case bytea = 17
    case char = 18
    case name = 19
    case int8 = 20
    case int2 = 21
    case int4 = 23
    case text = 25
    case oid = 26
    case tid = 27
    case json = 114
    case xml = 142
    case float4 = 700
    case float8 = 701
    case unknown = 705
    case boolArray = 1000
    case byteaArray = 1001
    case int4Array = 1007
    case textArray = 1009
    case tidArray = 1010
    case int8Array = 1016
    case float8Array = 1022
    case bpchar = 1042
    case varchar = 1043
    case timestamp = 1114
    case timestamptz = 1184
    case timestamptzArray = 1185
    case numeric = 1700
    case uuid = 2950
    case jsonb = 3802
    /// User-defined types start here. They include enums, whose binary format is their label.
    static let firstOfUsers: UInt32 = 16384
}
