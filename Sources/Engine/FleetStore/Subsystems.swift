import FleetModel
import PostgresClient

extension FleetStore {
    /// Sets where the new jobs of a subsystem wait, and adds the subsystem if it is unknown. Jobs that wait already stay where they are.
    ///
    /// - Returns: false if remote workers serve it and the mode is `fifo`. Then nothing has changed.
    @discardableResult
    package func setMode(_ mode: SubsystemMode, of subsystem: String) async throws -> Bool {
        try await pool.execute(SQL.subsystemSetMode, [.text(subsystem), .text(mode.rawValue)]).only().get(0)
    }
}
