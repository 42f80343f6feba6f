// Which Swift types can hold which columns.
//
// Generated code reads a column of the type `text` with `row.text(…)`, and so on. If the column becomes an integer, the code changes to
// `row.integer(…)`. That no longer compiles for a `String`, so the compiler finds each place that must change.

/// Holds `text`. An enum with names as its raw values can conform without further code.
package protocol PostgresText: PostgresDecodable {}
package protocol PostgresInteger: PostgresDecodable {}
package protocol PostgresDouble: PostgresDecodable {}
package protocol PostgresBool: PostgresDecodable {}
package protocol PostgresBytes: PostgresDecodable {}
/// Holds a `timestamptz`. A `String` gets it in ISO 8601.
package protocol PostgresTime: PostgresDecodable {}
/// Holds a number whose name ends in `_ms`.
package protocol PostgresDuration: PostgresDecodable {}

extension String: PostgresText, PostgresTime {}
extension Int: PostgresInteger {}
extension Int32: PostgresInteger {}
extension Int64: PostgresInteger {}
extension Double: PostgresDouble {}
extension Bool: PostgresBool {}
extension [UInt8]: PostgresBytes, PostgresText {}
extension PostgresTimestamp: PostgresTime {}

extension Duration: PostgresDuration {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Duration {
        guard cell.builtIn == .float8 || cell.builtIn == .float4 || cell.builtIn == .numeric else {
            return .milliseconds(try Int64.decode(cell))
        }
        let milliseconds = try Double.decode(cell)
        guard milliseconds.isFinite else { throw cell.mismatch("Duration") }
        return .milliseconds(milliseconds)
    }
}

extension PostgresText where Self: RawRepresentable<String> {
    package static func decode(_ cell: PostgresCell) throws(PostgresError) -> Self {
        let name = try String.decode(cell)
        guard let value = Self(rawValue: name) else {
            throw PostgresError(
                kind: .decoding,
                message:
                    "the database contains the unknown state '\(name)'; this program is older than the schema: upgrade it",
                statement: cell.storage.statement)
        }
        return value
    }
}

extension Optional: PostgresText where Wrapped: PostgresText {}
extension Optional: PostgresInteger where Wrapped: PostgresInteger {}
extension Optional: PostgresDouble where Wrapped: PostgresDouble {}
extension Optional: PostgresBool where Wrapped: PostgresBool {}
extension Optional: PostgresBytes where Wrapped: PostgresBytes {}
extension Optional: PostgresTime where Wrapped: PostgresTime {}
extension Optional: PostgresDuration where Wrapped: PostgresDuration {}

extension PostgresRow {
    package func text<T: PostgresText>(_ column: Int) throws(PostgresError) -> T { try get(column) }
    package func integer<T: PostgresInteger>(_ column: Int) throws(PostgresError) -> T { try get(column) }
    package func double<T: PostgresDouble>(_ column: Int) throws(PostgresError) -> T { try get(column) }
    package func bool<T: PostgresBool>(_ column: Int) throws(PostgresError) -> T { try get(column) }
    package func bytes<T: PostgresBytes>(_ column: Int) throws(PostgresError) -> T { try get(column) }
    package func time<T: PostgresTime>(_ column: Int) throws(PostgresError) -> T { try get(column) }
    package func duration<T: PostgresDuration>(_ column: Int) throws(PostgresError) -> T { try get(column) }
}
