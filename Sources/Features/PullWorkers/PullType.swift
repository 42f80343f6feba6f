import FleetHost
import FleetModel
import FleetStore
import PostgresClient

/// Chooses among the ready jobs of a subsystem with `has_own_choice`, in place of `gaia.pick`.
package protocol PullChoice: Sendable {
    /// A statement that takes rows of the backlog for one request, each with a later `taken_at` than the one before.
    func picking(for owner: WorkerEpoch, request: String, atMost wanted: Int) -> (PostgresStatement, [PostgresValue])

    /// The waiting workers whose claim would probably succeed now: about one for each job.
    ///
    /// - Parameter waiting: worker ids, the one that has waited longest first.
    func match(_ waiting: [Int64], atMost limit: Int, in store: FleetStore) async throws -> [Int64]
}

/// The only job type of a pull subsystem. The fleet checks its payloads, and the feature decides who gets a job.
package struct PullType: Sendable {
    let definition: JobDefinition
    package let choice: @Sendable (PullSettings) -> any PullChoice

    package init(_ definition: JobDefinition, choice: @escaping @Sendable (PullSettings) -> any PullChoice) {
        (self.definition, self.choice) = (definition, choice)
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
