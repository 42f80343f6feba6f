import CPostgres
import PortableC

/// The result of one statement: its rows, and the number of affected rows.
///
/// The values stay in libpq's memory and are decoded only by `get`. Can be passed to other tasks.
package struct PostgresRows: Sendable, RandomAccessCollection {
    let storage: ResultStorage
    /// Rows inserted, updated, deleted or selected.
    package let affectedRows: Int
    package let count: Int

    init(_ storage: ResultStorage) {
        self.storage = storage
        count = storage.rows
        affectedRows = storage.affectedRows
    }

    package var startIndex: Int { 0 }
    package var endIndex: Int { count }
    package subscript(index: Int) -> PostgresRow {
        precondition(index >= 0 && index < count, "row \(index) of \(count)")
        return PostgresRow(storage: storage, row: Int32(index))
    }

    package var columnNames: [String] { (0..<storage.columns).map { storage.columnName($0) } }

    /// The only row.
    /// - Throws: ``PostgresError/Kind/decoding`` unless there is exactly one.
    package func single() throws(PostgresError) -> PostgresRow {
        guard count == 1 else {
            throw PostgresError(
                kind: .decoding, message: "expected one row, got \(count)", statement: storage.statement)
        }
        return self[0]
    }
}

/// One row of a ``PostgresRows``, which it keeps alive.
package struct PostgresRow: Sendable {
    let storage: ResultStorage
    let row: Int32

    /// The value of a column, counted from 0. The type is `T` or follows from the context: `let id: Int64 = try row.get(0)`.
    ///
    /// A null value needs an optional type. Integers can be read as a wider type, or as a narrower one if the value fits.
    /// - Throws: ``PostgresError/Kind/decoding`` if the column does not exist, is null or has another type.
    package func get<T: PostgresDecodable>(_ column: Int, as type: T.Type = T.self) throws(PostgresError) -> T {
        guard column >= 0, column < storage.columns else {
            throw PostgresError(
                kind: .decoding, message: "there is no column \(column); the result has \(storage.columns) columns",
                statement: storage.statement)
        }
        return try T.decode(storage.cell(row, Int32(column)))
    }

    package func isNull(_ column: Int) -> Bool { storage.cell(row, Int32(column)).isNull }

    /// The value of the first column with this name. The name is case-sensitive.
    package func get<T: PostgresDecodable>(_ name: String, as type: T.Type = T.self) throws(PostgresError) -> T {
        for column in 0..<storage.columns where storage.isNamed(column, name) { return try get(column) }
        throw PostgresError(kind: .decoding, message: "there is no column '\(name)'", statement: storage.statement)
    }
}

/// Owns one `PGresult`.
///
/// `@unchecked`: libpq never changes a result after `PQgetResult` has returned it. This class only reads it, and frees it when
/// the last reference is gone.
final class ResultStorage: @unchecked Sendable {
    private let raw: OpaquePointer
    let rows: Int
    let columns: Int
    let affectedRows: Int
    let statement: String?

    init(owning raw: OpaquePointer, statement: String?) {
        self.raw = raw
        self.statement = statement
        rows = Int(PQntuples(raw))
        columns = Int(PQnfields(raw))
        affectedRows = PQcmdTuples(raw).map { Int(String(cString: $0)) ?? 0 } ?? 0
    }

    deinit { PQclear(raw) }

    /// The command's tag, such as `COMMIT`, or `ROLLBACK` for the commit of a failed transaction.
    var commandTag: String { PQcmdStatus(raw).map { String(cString: $0) } ?? "" }

    func columnName(_ column: Int) -> String { PQfname(raw, Int32(column)).map { String(cString: $0) } ?? "" }

    func isNamed(_ column: Int, _ name: String) -> Bool {
        guard let own = PQfname(raw, Int32(column)) else { return false }
        return name.withCString { strcmp(own, $0) == 0 }
    }

    func cell(_ row: Int32, _ column: Int32) -> PostgresCell {
        let type = PQftype(raw, column)
        guard PQgetisnull(raw, row, column) == 0, let value = PQgetvalue(raw, row, column) else {
            return PostgresCell(storage: self, type: type, column: column, bytes: nil)
        }
        let bytes = UnsafeRawBufferPointer(start: value, count: Int(PQgetlength(raw, row, column)))
        return PostgresCell(storage: self, type: type, column: column, bytes: bytes)
    }
}
