import FleetModel
import PostgresClient

/// A row of `pg_stat_activity`.
package struct DatabaseSession: Sendable, Equatable, CustomStringConvertible {
    let processID: Int
    let application: String

    package init(processID: Int, application: String) { (self.processID, self.application) = (processID, application) }

    package var description: String {
        "the database session \(processID)\(application.isEmpty ? "" : " (\(application))")"
    }
}

/// Another session keeps the fleet from writing to some of its tables.
package struct TableLock: Error, Sendable, Equatable, CustomStringConvertible {
    package let processID: Int
    package let application, tables: String
    /// False if the session still waits for the lock.
    package let isGranted: Bool

    package init(processID: Int, application: String, tables: String, isGranted: Bool) {
        (self.processID, self.application, self.tables, self.isGranted) = (processID, application, tables, isGranted)
    }

    package var cause: String {
        let session = DatabaseSession(processID: processID, application: application)
        return "\(session) \(isGranted ? "has locked" : "waits to lock") \(tables.prefix(200))"
    }

    package var advice: String { "wait for that maintenance, or look up the session in pg_stat_activity and end it" }
    package var description: String { "\(cause); \(advice)" }
}

extension FleetStore {
    package func tableLock() async throws -> TableLock? {
        try await pool.execute(SQL.tableLock())
    }

    /// Runs `read`. If that fails because it has waited for a table, this throws the ``TableLock`` instead.
    package func namingTableLock<Value>(_ read: () async throws -> Value) async throws -> Value {
        do { return try await read() } catch let error as PostgresError
            where DatabaseFault.isLock(error) || error.kind == .timeout
        {
            throw try await tableLock() ?? error
        }
    }

    /// Whether the disk for the server's temporary files is full. Unless `temp_tablespaces` is set, the tables are there too. The server
    /// may log the file that this writes, so call it only when something is wrong.
    package func isDiskFull() async throws -> Bool {
        do {
            try await pool.execute(SQL.spill().after(SQL.littleMemory()))
            return false
        } catch  where error.sqlState != nil {
            // Another error, such as that for `temp_file_limit`, says nothing about the disk.
            return DatabaseFault.isDiskFull(error)
        }
    }
}
