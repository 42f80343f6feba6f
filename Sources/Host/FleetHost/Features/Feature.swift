import AMQPClient
import ArgumentParser
import FleetConfiguration
import FleetDuties
import FleetMCP
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import ServiceLifecycle

/// One capability beside the engine, with everything that it needs in one folder.
///
/// A feature implements only the requirements that it needs.
package protocol Feature: Sendable {
    /// Its name in the setting `features.off`: lower-case letters and hyphens.
    var name: String { get }
    /// The names of the features that it cannot work without. They must come before it in the list.
    var requires: [String] { get }
    /// Its tables and functions. `gaia migrate` applies them after those of the features before it.
    var schema: Schema? { get }
    var settings: [any SettingGroup.Type] { get }
    /// The heading of its commands in `gaia help`; by default its name. Several features can share one.
    var commandGroup: String { get }
    /// Subcommands of `gaia`. If the feature is off, they fail when they load the settings.
    var commands: [any ParsableCommand.Type] { get }
    /// The kinds of grants that its routes and pages need.
    var grants: [GrantKind] { get }
    /// Subcommands of `gaia-lab demo`.
    var demos: [any Demo.Type] { get }

    /// Subsystems that `gaia worker` runs.
    var subsystems: [SubsystemFactory] { get }
    /// Job types that the fleet knows although `gaia worker` does not run them. Their subsystems get queues.
    var jobTypes: [JobDefinition] { get }
    /// What it needs in the broker, besides the queues of its subsystems. Its ``WebPart`` must declare that too.
    var topology: AMQPTopology { get }
    /// The `HELP` line of each of its metrics, by name.
    var metrics: [String: String] { get }
    /// The problems that `gaia doctor` can find in it. Its ``status(_:)`` reports them as alarms.
    var faults: [Fault] { get }
    /// Types and subsystems whose payloads, results and error messages need the grant `read` on pages. This also holds while the
    /// feature is off, because its jobs stay in the ledger.
    var privateTypes: [String] { get }
    /// Job types that only the feature itself enqueues. No token can enqueue them, whatever its grants.
    var internalTypes: [String] { get }
    /// Throws a ``Problem`` if this caller must not send this job, for example because the payload speaks for somebody else. It gets
    /// the jobs of all types.
    func admit(_ job: Job, from caller: Caller) throws
    /// Whether ``admit(_:from:)`` confines a user to that user's own data. If not, users cannot enqueue the jobs of this feature.
    var keepsUsersApart: Bool { get }

    /// Its alarms, and its part in `gaia status`, `gaia top` and `gaia job explain`.
    func status(_ settings: FleetConfiguration) throws -> (any StatusPart)?
    /// Its pages, actions and assets in `gaia web`.
    func pages(_ http: HTTPConfiguration, settings: FleetConfiguration) throws -> PagePart?
    /// Patterns of the events that its pages follow for this caller, who needs no other grant for them.
    func topics(of caller: Caller) -> [String]
    /// Its routes and background work in `gaia web`.
    func web(_ context: WebContext) throws -> (any WebPart)?

    /// Periodic tasks of the leading dispatcher.
    func duties(_ context: DutyContext, settings: FleetConfiguration) throws -> [Duty]
    /// Erases what it has about a person, for all principals, and names what it cannot erase. It must be safe to repeat. The
    /// person's jobs are erased before, and no new ones run. It is also called while the feature is off, if its schema is current.
    func forget(_ person: String, in store: FleetStore) async throws -> [Erasure]
    /// What only this token can reach, such as `3 notes`. While it has something, it cannot be removed by itself.
    func holdings(of principal: String, in store: FleetStore) async throws -> [String]
    /// Deletes that, in the transaction that removes the token.
    func removeHoldings(of principal: String, in store: FleetStore) async throws
    /// Tools for a model, which talks to the fleet through the Model Context Protocol.
    func tools(_ context: MCPContext) -> MCPToolSet?
    /// Services that run in each worker, dispatcher and web process. They stop before the process closes its store.
    func services(beside process: FleetProcess) throws -> [any Service]
    /// Services that `gaia up` runs besides the worker, the dispatcher and the web server. They stop first.
    func services(in fleet: DevelopmentFleet) async throws -> [any Service]
}

extension Feature {
    package var requires: [String] { [] }
    package var commandGroup: String { name }
    package var schema: Schema? { nil }
    package var settings: [any SettingGroup.Type] { [] }
    package var commands: [any ParsableCommand.Type] { [] }
    package var grants: [GrantKind] { [] }
    package var demos: [any Demo.Type] { [] }
    package var subsystems: [SubsystemFactory] { [] }
    package var jobTypes: [JobDefinition] { [] }
    package var topology: AMQPTopology { AMQPTopology() }
    package var metrics: [String: String] { [:] }
    package var faults: [Fault] { [] }
    package var privateTypes: [String] { [] }
    package var internalTypes: [String] { [] }
    package func admit(_: Job, from _: Caller) throws {}
    package var keepsUsersApart: Bool { false }
    package func status(_: FleetConfiguration) throws -> (any StatusPart)? { nil }
    package func pages(_: HTTPConfiguration, settings _: FleetConfiguration) throws -> PagePart? { nil }
    package func topics(of _: Caller) -> [String] { [] }
    package func web(_: WebContext) throws -> (any WebPart)? { nil }
    package func duties(_: DutyContext, settings _: FleetConfiguration) throws -> [Duty] { [] }
    package func forget(_: String, in _: FleetStore) async throws -> [Erasure] { [] }
    package func holdings(of _: String, in _: FleetStore) async throws -> [String] { [] }
    package func removeHoldings(of _: String, in _: FleetStore) async throws {}
    package func tools(_: MCPContext) -> MCPToolSet? { nil }
    package func services(beside _: FleetProcess) throws -> [any Service] { [] }
    package func services(in _: DevelopmentFleet) async throws -> [any Service] { [] }
}
