import ArgumentParser
import FleetHost
import FleetWeb

/// # FilesFeature
///
/// Lets people and programs get and put the files that jobs use.
///
/// ```
///  gaia file ─┬─ GAIA_URL and GAIA_TOKEN ─▶ RemoteFiles ─▶ FileAPI: grants, bounds, headers ─┐
///             └──────────────────────────────────────────────────────────────────────────────┼─▶ FleetFiles ─▶ Roots
///  the page of a job ─▶ JobFileList, whose links and pictures lead to FileAPI ───────────────┘
/// ```
package struct FilesFeature: Feature {
    package let name = "files"
    package let commandGroup = "Job"
    package let commands: [any ParsableCommand.Type] = [FileCommand.self]

    package init() {}

    package func web(_ context: WebContext) throws -> (any WebPart)? { try FileAPI(context) }
}
