import FleetModel
import FleetStore
import PostgresClient

extension FleetStore {
    /// Records messages that the broker has dead-lettered by itself. Those that are recorded already stay as they are.
    ///
    /// - Returns: how many were new.
    package func noteFoundLetters(_ letters: [DeadJob]) async throws -> Int {
        try await pool.execute(
            SQL.deadLetterFound(
                subjects: letters.map(\.subject), subsystems: letters.map(\.identity.subsystem),
                keys: letters.map(\.identity.key), types: letters.map(\.type), runs: letters.map(\.run),
                reasons: letters.map(\.reason)))
    }

    /// How many messages the ledger expects in `gaia.dead`.
    package func deadLetterCount() async throws -> Int { Int(try await pool.execute(SQL.deadLetterCount())) }
}
