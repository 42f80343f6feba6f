// How generated code reads the fleet's own types from columns.

import FleetModel
import PostgresClient

extension JobState: PostgresText {}

extension PostgresRow {
    /// Reads `json` or `jsonb`. A `String` or `[UInt8]` gets its text, and any other type is decoded from it.
    package func json<Value: Decodable>(_ column: Int) throws(PostgresError) -> Value {
        if let type = Value.self as? any PostgresText.Type, let text = try type.read(column, of: self) as? Value {
            return text
        }
        let bytes = try get(column, as: [UInt8]?.self) ?? Array("null".utf8)
        do {
            return try PayloadCoding.decode(Value.self, from: bytes)
        } catch {
            throw PostgresError(kind: .decoding, message: "column \(column) cannot be read as \(Value.self): \(error)")
        }
    }
}

extension PostgresText {
    fileprivate static func read(_ column: Int, of row: PostgresRow) throws(PostgresError) -> Any {
        try row.get(column, as: Self.self)
    }
}
