import FleetConfiguration
import FleetStore

extension SubsystemFactory {
    /// The table of saved sign-ins, and a script that tells the ledger which limits the built-in subsystems ask for. The ledger then
    /// refuses a limit that can have no effect.
    ///
    /// The script counts as functions, because `gaia migrate` runs those again when they have changed.
    package static let builtInSchema = Schema(
        name: "subsystems", tables: EmbeddedText.sign_in_tables_sql,
        functions: [EmbeddedText.known_limits_sql, EmbeddedText.sign_in_views_sql])
}
