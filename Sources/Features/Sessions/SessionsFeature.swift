import ArgumentParser
import FleetHost
import FleetModel
import FleetStore

/// AI coding sessions that take tasks.
package struct SessionsFeature: Feature {
    package let name = "sessions"
    package let requires = ["pull-workers"]
    package let schema: Schema? = Schema(
        name: "sessions", tables: EmbeddedText.session_tables_sql, functions: [EmbeddedText.session_functions_sql])
    package let jobTypes = [SessionTask.definition]
    package let commands: [any ParsableCommand.Type] = [SessionCommand.self, LessonCommand.self, MCPCommand.self]

    package init() {}
}
