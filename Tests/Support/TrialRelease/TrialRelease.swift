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
        // In the trigger function gaia.screen_job. So each new job with a subject gets a note, also if an older process stores it.
        let line = "new.people := null;"
        var features = Features.standard
        features.engineSchema = Schema(
            name: engine.name, tables: "\(engine.tables)\n\(column)\ncreate index \(index)",
            migrations: engine.migrations + [column, "create index concurrently \(index)"],
            functions: [engine.functions.replacing(line, with: "\(line) new.trial_note := 'trial';")], release: version,
            oldestRelease: FleetModel.oldestCompatibleVersion)
        return features
    }()
}
