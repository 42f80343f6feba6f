import ArgumentParser
import FleetConfiguration
import FleetDispatcher
import FleetHost
import FleetModel
import FleetPages
import FleetStore

/// Finds learners who struggle, and shows them to their teacher.
package struct UsabilityFeature: Feature {
    package let name = "usability"
    package let commandGroup = "Tutoring"
    package let schema: Schema? = .usability
    package let settings: [any SettingGroup.Type] = [UsabilitySettings.self]
    package let subsystems = [
        SubsystemFactory(name: "usability") {
            UsabilitySubsystem(try $0.settings.settings(UsabilitySettings.self), metrics: $0.metrics, pool: $0.newPool())
        }
    ]
    package let commands: [any ParsableCommand.Type] = [UsabilityCommand.self]
    /// The payloads of these jobs are data about learners.
    package let privateTypes = ["usability"]
    package let demos: [any Demo.Type] = [ClassroomDemo.self]
    package let metrics = [
        "gaia_usability_events_total": "Events of learners, by outcome: stored, repeated, withheld or rejected."
    ]

    package init() {}

    package var roles: [PageRole] { [ClassPages.role] }

    package func pages(_: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        ClassPages.part
    }

    package func forget(_ person: String, in store: FleetStore) async throws -> [Erasure] {
        let counts = try await UsabilityStore(pool: store.pool).forget(person)
        return counts.sorted { $0.key < $1.key }.map { Erasure(name, .removed, $0.key, count: $0.value) } + [
            Erasure(name, .unreachable, "counts by lesson, and a refusal of consent under the SHA-256 of the id")
        ]
    }

    /// Takes snapshots of classes, escalates alerts, and asks the workers to review silent learners. This is not a job, because it must
    /// also happen while no worker runs. The rules are in `usability.tick`.
    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [any Duty] {
        [StatementDuty(name, SQL.tick, store: context.store)]
    }
}

extension Schema {
    static let usability = Schema(
        name: "usability", namespace: "usability", tables: EmbeddedText.tables_sql,
        functions: [EmbeddedText.functions_sql])
}
