import FleetConfiguration
import FleetDispatcher
import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb

/// Workers in any language, which claim jobs over HTTP.
package struct PullWorkersFeature: Feature {
    package let name = "pull-workers"
    package let schema: Schema? = Schema(
        name: "pull-workers", tables: EmbeddedText.pull_tables_sql,
        functions: [EmbeddedText.pull_offers_sql, EmbeddedText.pull_requests_sql])
    package let settings: [any SettingGroup.Type] = [PullSettings.self]
    package let webURLVariables = ["GAIA_PULL_URL"]

    package init() {}

    package func web(_ context: WebContext) throws -> (any WebPart)? { try PullAPI(context) }

    package func acceptsTokens(for subsystem: String, _ store: FleetStore) async throws -> Bool {
        if try await store.pullSubsystems().contains(where: { $0.name == subsystem }) { return true }
        throw ProcessFailure(
            .notFound, "'\(subsystem)' is not a pull subsystem; to add it: gaia subsystem add \(subsystem) --pull")
    }

    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [any Duty] { [PullDuty(context)] }

    package var faults: [Fault] { [.offersStuck, .sessionWaiting] }

    package func status(_ settings: FleetConfiguration) throws -> (any StatusPart)? {
        PullStatus(
            affinityWait: try settings.settings(PullSettings.self).affinityWait,
            webSubsystems: settings.features.pullTypes.map(\.subsystem))
    }

    package func pages(_: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        PullPages.part
    }
}
