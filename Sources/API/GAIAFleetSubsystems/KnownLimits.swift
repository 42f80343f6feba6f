import FleetConfiguration
import FleetStore

extension SubsystemFactory {
    /// Tells the ledger which limits the built-in subsystems ask for, so that it refuses a limit that can have no effect.
    ///
    /// The script counts as functions, because `gaia migrate` runs those again when they have changed.
    package static let builtInSchema = Schema(
        name: "subsystems", tables: "", functions: [EmbeddedText.known_limits_sql])
}
