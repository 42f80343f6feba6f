import AllCapabilities
import AllFeatures
import ArgumentParser
import FleetCommands
import FleetHost
import FleetModel
import FleetStore

/// `gaia` as a later release could be: its engine has a new column, a new index and a changed function. It is never shipped.
@main
struct TrialRelease: Program {
    static let version = "999.0.0"
    static let configuration = CommandConfiguration(
        commandName: "gaia", abstract: "A trial release, for the tests of upgrades.", version: version,
        groupedSubcommands: FleetCommands.groups(adding: features.all))

    static let features: Features = {
        let engine = Schema.engine
        let column = "alter table gaia.job add column trial_note text;"
        let index = "job_trial on gaia.job (trial_note);"
        // In gaia.insert_jobs. So each job from SQL or from `gaia web` gets a note, also if an older process stores it.
        let line = "if made.attached is not null then"
        let note = """
            update gaia.job set trial_note = 'trial' where ctid = any (gaia.places_of_jobs(made.subsystems[1], made.keys));
            """
        var features = Features.standard
        features.engineSchema = Schema(
            name: engine.name, tables: "\(engine.tables)\n\(column)\ncreate index \(index)",
            migrations: engine.migrations + [column, "create index concurrently \(index)"],
            firstRollingVersion: engine.firstRollingVersion,
            functions: [engine.functions.replacing(line, with: "\(note) \(line)")], release: version,
            oldestRelease: FleetModel.oldestCompatibleVersion)
        return features
    }()
}
