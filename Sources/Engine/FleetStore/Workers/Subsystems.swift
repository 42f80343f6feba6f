import FleetModel
import PostgresClient

/// A row of `gaia.subsystem`.
package struct SubsystemRecord: Sendable, Equatable {
    package let name: String
    package let mode: SubsystemMode
    /// Whether remote workers serve it.
    package let isRemote: Bool
    /// The SQL function with which a feature chooses among its jobs. With one, its subjects have no shares.
    package let chooser: String?

    package init(name: String, mode: SubsystemMode, isRemote: Bool = false, chooser: String? = nil) {
        (self.name, self.mode, self.isRemote, self.chooser) = (name, mode, isRemote, chooser)
    }
}

extension SubsystemMode: PostgresText {}

extension FleetStore {
    package func subsystemRecords() async throws -> [SubsystemRecord] {
        try await pool.execute(SQL.subsystemRecords(limit: Self.typesMax))
    }

    /// Lets Swift workers serve a subsystem, and adds it if it is unknown. It keeps its mode.
    package func serveDirectly(_ subsystem: String) async throws {
        try await remember(subsystems: [subsystem])
        try await pool.execute(SQL.subsystemServeDirectly(subsystem: subsystem))
    }

    /// Keeps `gaia web` from consuming a subsystem's queue for this long. Nil lets it go on.
    package func markRemoving(_ subsystem: String, for time: Duration?) async throws {
        try await pool.execute(SQL.subsystemRemoving(span: time, subsystem: subsystem))
    }

    /// Sets where the new jobs of a subsystem wait, and adds the subsystem if it is unknown. Jobs that wait already stay where they are.
    ///
    /// - Returns: false if remote workers serve it and the mode is `fifo`. Then nothing has changed.
    @discardableResult
    package func setMode(_ mode: SubsystemMode, of subsystem: String) async throws -> Bool {
        try await pool.execute(SQL.subsystemSetMode(subsystem: subsystem, mode: mode.rawValue))
    }

    /// The subsystems whose queues were declared.
    package func knownSubsystems() async throws -> [String] {
        try await pool.execute(SQL.knownSubsystems())
    }
}
