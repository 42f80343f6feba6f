import ArgumentParser
import FleetConfiguration
import FleetDuties
import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb

/// AI coding sessions that take tasks.
package struct SessionsFeature: Feature {
    package let name = "sessions"
    package let commandGroup = "Tutoring"
    package let requires = ["pull-workers"]
    package let schema: Schema? = Schema(
        name: "sessions", tables: EmbeddedText.session_tables_sql,
        functions: [EmbeddedText.session_choice_sql, EmbeddedText.session_functions_sql, EmbeddedText.task_details_sql])
    package let jobTypes = [SessionTask.definition]
    package let settings: [any SettingGroup.Type] = [SessionSettings.self]
    package let commands: [any ParsableCommand.Type] = [SessionCommand.self, LessonCommand.self, MCPCommand.self]

    package init() {}

    package func web(_ context: WebContext) -> (any WebPart)? { SessionAPI(context) }

    package func pages(_: HTTPConfiguration, settings: FleetConfiguration) -> PagePart? {
        var part = LessonPages.part(settings)
        part.routes.append(
            PageRoute("/questions", needs: .grant(.view), page: { try await QuestionsPage(context: $0).page() }))
        part.actions["answer"] = { QuestionsPage(context: $0).answer(settings) }
        return part
    }

    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [Duty] {
        [Duty("tasks", context.watchTasks)]
    }

    package var faults: [Fault] { [.offersStuck, .sessionWaiting] }

    package func status(_ settings: FleetConfiguration) throws -> (any StatusPart)? {
        TaskStatus(affinityWait: try settings.settings(SessionSettings.self).affinityWait)
    }
}
