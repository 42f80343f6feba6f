import FleetHost
import FleetModel
import PostgresClient

/// The only job type of a built-in pull subsystem. The fleet checks its payloads, and the feature's chooser decides who gets a job.
package struct PullType: Sendable {
    package typealias Match =
        @Sendable (_ waiting: [Int64], _ affinityWait: Duration, _ limit: Int) -> PostgresQuery<[Int64]>

    let definition: JobDefinition
    /// Returns the waiting workers whose claim would probably succeed now: about one for each job.
    let match: Match

    package init(_ definition: JobDefinition, match: @escaping Match) {
        self.definition = definition
        self.match = match
    }

    var subsystem: String { definition.type.subsystem }
}

/// A feature that has a pull subsystem of its own.
package protocol PullSubsystemFeature: Feature {
    var pullType: PullType { get }
}

extension Features {
    var pullTypes: [PullType] { on.compactMap { ($0 as? any PullSubsystemFeature)?.pullType } }

    /// The pull subsystems of the features that are off. The database still lists them if the feature was on before.
    var idlePullSubsystems: Set<String> {
        Set(all.filter { !isOn($0.name) }.compactMap { ($0 as? any PullSubsystemFeature)?.pullType.subsystem })
    }
}

extension JobDefinition {
    /// A type that pull workers run. The definition only checks payloads.
    package init<Parameters: JobParameters>(pulled: Parameters.Type, summary: String, retry: RetryPolicy) {
        self.init(pulled, summary: summary, retry: retry, timeout: .seconds(600)) { (_, _) -> Void in
            throw JobFailure(.permanent, code: "pull-only", message: "only pull workers can run this type")
        }
    }
}
