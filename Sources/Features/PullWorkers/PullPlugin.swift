import FleetConfiguration
import FleetHost
import FleetModel
import FleetWeb
import PostgresClient

/// A feature that brings a pull subsystem of its own, which we call *built-in*. It decides which worker gets which of these jobs,
/// and can add members to the JSON of the pull protocol.
///
/// What must happen in the transaction of a request is in SQL: see `Schema/pull-plugins.sql`.
package protocol PullPlugin: Feature {
    /// The only job type of the subsystem. The fleet checks its payloads.
    var pullType: JobDefinition { get }
    func chooser(_ settings: FleetConfiguration) throws -> PullChooser

    /// The protocol has these members also while the feature is off, so that clients need not know whether it is on.
    var pullMembers: PullMembers { get }
    /// Reads its members of a registration into ``PullProfile/additions``. They are stored in `gaia.pull_worker.profile`.
    func readProfile(_ registration: DocumentFields, into profile: inout PullProfile) throws
    /// Reads its members of one job in `progress`. Nil if the job has none.
    func readReport(_ job: DocumentFields) throws -> ReportAddition?
}

/// What we need to hand out the jobs of a built-in subsystem. The choice itself is the SQL function in `gaia.subsystem.chooser`.
package struct PullChooser: Sendable {
    package typealias Match = @Sendable (_ waiting: [Int64], _ limit: Int) -> PostgresQuery<[Int64]>

    let subsystem: String
    /// That function gets them as its last argument.
    let settings: JSONValue
    /// Returns the waiting workers whose claim would probably succeed now: about one for each job.
    let match: Match

    package init(subsystem: String, settings: JSONValue, match: @escaping Match) {
        (self.subsystem, self.settings, self.match) = (subsystem, settings, match)
    }
}

/// The members that a plugin adds to the JSON of the pull protocol.
package struct PullMembers: Sendable {
    /// The members of a job in an answer. The plugin's `describer` gives their values for its own jobs.
    package struct OfJob: Sendable {
        let required, optional: APIMembers
        /// Their values for all other jobs.
        let blank: [String: JSONValue]

        package init(required: APIMembers, optional: APIMembers = [:], blank: [String: JSONValue]) {
            (self.required, self.optional, self.blank) = (required, optional, blank)
        }
    }

    /// Optional members of a registration, and of a job in `progress`.
    let profile, report: APIMembers
    let claim, renewal: OfJob

    package init(profile: APIMembers, report: APIMembers, claim: OfJob, renewal: OfJob) {
        (self.profile, self.report, self.claim, self.renewal) = (profile, report, claim, renewal)
    }
}

/// What a plugin has read from a progress report, for its `on_report`.
package struct ReportAddition: Sendable {
    let members: String
    /// The error for the worker if its job is of an ordinary subsystem.
    let refusal: String

    package init(_ members: [String: JSONValue], refusal: String) {
        (self.members, self.refusal) = (JSONValue.object(members).text(), refusal)
    }
}

/// What the ledger must know about the plugins of this process.
package struct PullPlugins: Sendable {
    /// Those of the plugins that are on.
    let choosers: [PullChooser]
    /// The settings of these by subsystem, as JSON.
    let chooserSettings: String
    /// The members of an ordinary job in a claim and in a renewal, as JSON.
    let blankClaim, blankRenewal: String

    package init(choosers: [PullChooser] = [], members: [PullMembers] = []) {
        func json(_ objects: [[String: JSONValue]]) -> String {
            JSONValue.object(objects.reduce(into: [:]) { all, object in all.merge(object) { $1 } }).text()
        }
        self.choosers = choosers
        chooserSettings = json(choosers.map { [$0.subsystem: $0.settings] })
        (blankClaim, blankRenewal) = (json(members.map(\.claim.blank)), json(members.map(\.renewal.blank)))
    }

    init(_ settings: FleetConfiguration) throws {
        self.init(
            choosers: try settings.features.on.compactMap { try ($0 as? any PullPlugin)?.chooser(settings) },
            members: settings.features.pullPlugins.map { $0.pullMembers })
    }
}

extension Features {
    /// Also those that are off.
    var pullPlugins: [any PullPlugin] { all.compactMap { $0 as? any PullPlugin } }

    var pullTypes: [JobDefinition] { on.compactMap { ($0 as? any PullPlugin)?.pullType } }
    var builtInPullSubsystems: [String] { pullTypes.map(\.type.subsystem) }

    /// The pull subsystems of the features that are off. The database still lists them if the feature was on before.
    var idlePullSubsystems: Set<String> {
        Set(pullPlugins.filter { !isOn($0.name) }.map { $0.pullType.type.subsystem })
    }
}

extension JobDefinition {
    /// A type that pull workers run. The definition only checks payloads.
    package init<Parameters: JobParameters>(pulled: Parameters.Type, summary: String, retry: RetryPolicy)
    where Parameters.Output == Void {
        self.init(pulled, summary: summary, retry: retry, timeout: .seconds(600)) { (_, _) -> Void in
            throw JobFailure(.permanent, code: "pull-only", message: "only pull workers can run this type")
        }
    }
}
