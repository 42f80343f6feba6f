import FleetConfiguration
import FleetDuties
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
        migrations: [EmbeddedText.migration_2_publications_sql],
        functions: [
            EmbeddedText.pull_leases_sql, EmbeddedText.pull_plugins_sql, EmbeddedText.pull_claims_sql,
            EmbeddedText.pull_holds_sql, EmbeddedText.pull_steps_sql,
        ])
    package let settings: [any SettingGroup.Type] = [PullSettings.self]

    package init() {}

    package func web(_ context: WebContext) throws -> (any WebPart)? { try PullAPI(context) }

    package var grants: [GrantKind] {
        @Sendable func subsystem(_ scope: String) -> String { String(scope.prefix { $0 != "@" }) }
        return [
            GrantKind(
                "work", scope: "SUBSYSTEM[@WORKER]",
                help: "Run the jobs of a pull subsystem, under any name or only one.",
                covers: { held, needed in held == subsystem(needed) },
                flaw: { scope in
                    guard JobType.isSubsystem(subsystem(scope)) else {
                        return "its scope must be SUBSYSTEM, SUBSYSTEM@WORKER or *"
                    }
                    return scope.firstIndex(of: "@").flatMap {
                        PullLimit.flaw(inName: String(scope[$0...].dropFirst()))
                    }
                    .map { "the worker's name \($0)" }
                },
                check: { scope, store in
                    let name = subsystem(scope)
                    // The token's first worker adds a subsystem that is missing.
                    guard try await store.knownTypes().subsystems.contains(name),
                        try await !store.pullSubsystems().contains(name)
                    else { return }
                    throw ProcessFailure(
                        .notFound,
                        "Swift workers serve the subsystem \(name); to switch it: \(shell: "gaia subsystem set \(name) --pull")"
                    )
                }),
            .names("lock", "As a pull worker, take locks that others can take too."),
            .names("limit", "As a pull worker, use limits that others can use too."),
        ]
    }

    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [Duty] {
        [Duty("pull", PullDuty(context).round)]
    }

    package func status(_ settings: FleetConfiguration) throws -> (any StatusPart)? {
        PullStatus(webSubsystems: settings.features.builtInPullSubsystems)
    }

    package func pages(_: HTTPConfiguration, settings _: FleetConfiguration) -> PagePart? {
        PullPages.part
    }
}
