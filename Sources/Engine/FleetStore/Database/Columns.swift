// How generated code reads the fleet's own types from columns.

import FleetModel
import PostgresClient

extension JobState: PostgresText {}
extension BrokerPart.Kind: PostgresText {}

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

extension RawRepresentable {
    /// - Throws: ``UnknownState`` if this program does not know the name.
    package init(stored name: String) throws {
        guard let raw = name as? RawValue, let value = Self(rawValue: raw) else { throw UnknownState(name: name) }
        self = value
    }
}

extension JobState {
    /// - Throws: ``UnknownState`` unless `name` is a final state.
    init(final name: String) throws {
        guard let state = JobState(rawValue: name), state.isFinal else { throw UnknownState(name: name) }
        self = state
    }
}

/// The database contains a state that this program does not know, because a newer program wrote it.
package struct UnknownState: Error, Sendable, CustomStringConvertible {
    package let name: String
    package var description: String {
        "the database contains the unknown state '\(name)'; this program is older than the schema: upgrade it"
    }

    package init(name: String) { self.name = name }
}
