import ArgumentParser
import FleetConfiguration
import FleetDuties
import FleetHost
import FleetModel
import FleetOperations
import FleetPages
import FleetStore
import FleetWeb

/// Finds learners who struggle, and shows them to their teacher.
package struct UsabilityFeature: Feature {
    package let name = "usability"
    package let commandGroup = "Tutoring"
    package let schema: Schema? = .usability
    package let settings: [any SettingGroup.Type] = [UsabilitySettings.self]
    package let subsystems = [
        SubsystemFactory(name: "usability") {
            UsabilitySubsystem(
                try $0.settings.settings(UsabilitySettings.self), fleet: $0.settings.shared.fleetWide,
                metrics: $0.metrics, pool: $0.newPool())
        }
    ]
    package let commands: [any ParsableCommand.Type] = [UsabilityCommand.self]
    /// The payloads of these jobs are data about learners.
    package let privateTypes = ["usability"]
    package let internalTypes = [ReviewParameters.type.name]
    package let keepsUsersApart = true
    package let grants = [
        GrantKind(
            "class", scope: "CLASS", help: "See a class as its teacher, and answer its alerts.", roles: [.operator],
            isForUsers: true,
            flaw: Self.flaw),
        GrantKind(
            "learner", scope: "CLASS", help: "For a JWT: send the user's own events and ratings in a class.",
            isForUsers: true,
            flaw: Self.flaw),
    ]
    package let demos: [any Demo.Type] = [ClassroomDemo.self]
    package let metrics = [
        "gaia_usability_events_total": "Events of learners, by outcome: stored, repeated, withheld or rejected."
    ]

    package init() {}

    @Sendable private static func flaw(inClass id: String) -> String? {
        do { try Field.check(classID: id) } catch { return error.description }
        return nil
    }

    package func topics(of caller: Caller) -> [String] { caller.scopes(of: "class").map { "class.\($0).#" } }

    /// A user speaks only for herself, and only in her classes. This reads the payload as the worker does, so both see the same events.
    package func admit(_ job: Job, from caller: Caller) throws {
        guard caller.user != nil else { return }
        let members = try Self.members(in: job)
        let learners = try members.map(\.learner) + Self.declaredLearners(in: job)
        for learner in learners { try caller.require(person: learner) }
        for member in members { try caller.require(Grant("learner", member.classID)) }
    }

    /// Also those of invalid events. If one of them is erased, the ledger rewrites the batch, and that can make the others valid.
    private static func declaredLearners(in job: Job) throws -> [String] {
        guard job.type == RecordParameters.type else { return [] }
        let events = try RawJSON(job.payload)["events"]?.elements ?? []
        return events.compactMap { $0["learner"] }.map { $0.string ?? $0.text }
    }

    private static func members(in job: Job) throws(Problem) -> [(classID: String, learner: String)] {
        do throws(InvalidParameters) {
            if job.type == RateParameters.type {
                let rating = try PayloadCoding.decode(RateParameters.self, from: job.payload)
                return [(rating.classID, rating.learner)]
            }
            guard job.type == RecordParameters.type else { return [] }
            return try PayloadCoding.decode(RecordParameters.self, from: job.payload).events.compactMap {
                if case .event(let event) = $0 { (event.classID, event.learner) } else { nil }
            }
        } catch {
            throw Problem(.unprocessableContent, code: "invalid_job", error.description)
        }
    }

    package func web(_ context: WebContext) -> (any WebPart)? {
        Routes(context.routes([ListClasses.self, SetClass.self, AddConsent.self]))
    }

    package func pages(_: HTTPConfiguration, settings: FleetConfiguration) throws -> PagePart? {
        let own = try settings.settings(UsabilitySettings.self)
        return own.hasPages ? ClassPages.part(detects: own.detects) : nil
    }

    package func forget(_ person: String, in store: FleetStore) async throws -> [Erasure] {
        let counts = try await UsabilityStore(pool: store.pool).forget(person)
        return counts.sorted { $0.key < $1.key }.map { Erasure(name, .removed, $0.key, count: $0.value) } + [
            Erasure(name, .unreachable, "a refusal of consent under the SHA-256 of the id"),
            Erasure(name, .unreachable, "names of teachers in classes and alerts; only learners are erased"),
        ]
    }

    /// Takes snapshots of classes, escalates alerts, and asks the workers to review silent learners. This is not a job, because it must
    /// also happen while no worker runs. The rules are in `usability.tick`.
    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [Duty] {
        [Duty(name, SQL.tick, store: context.store)]
    }
}

extension Schema {
    static let usability = Schema(
        name: "usability", namespace: "usability", tables: EmbeddedText.tables_sql,
        functions: [EmbeddedText.functions_sql, EmbeddedText.views_sql])
}
