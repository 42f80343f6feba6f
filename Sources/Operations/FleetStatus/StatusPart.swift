import AMQPClient
import AllCapabilities
import FleetModel
import FleetOperator
import FleetStore

/// What a feature adds to `gaia status`, `gaia top`, `gaia doctor`, `gaia job explain` and the pages that show the same.
package protocol StatusPart: Sendable {
    /// Is called every second while somebody watches, so it must be cheap. The database role can be a monitor's.
    ///
    /// - Parameters:
    ///   - ledger: the engine's part of the snapshot.
    ///   - isDetailed: whether a page needs ``StatusReport/details``.
    func report(_ store: FleetStore, _ ledger: LedgerSnapshot, isDetailed: Bool) async throws -> StatusReport

    /// Why a ready job of the backlog waits, or a running job does not go on. Nil leaves the answer to the engine.
    func explain(_ job: JobIdentity, _ diagnostics: JobDiagnostics, _ store: FleetStore) async throws -> Verdict?

    /// The subsystems whose queues `gaia web` consumes for this feature, each with the name of those who run its jobs, in the plural.
    func takers(_ store: FleetStore) async throws -> [String: String]

    /// The subsystems that are among ``takers(_:)`` in every fleet.
    var webSubsystems: [String] { get }
}

extension StatusPart {
    package func explain(_: JobIdentity, _: JobDiagnostics, _: FleetStore) async throws -> Verdict? { nil }
    package func takers(_: FleetStore) async throws -> [String: String] { [:] }
    package var webSubsystems: [String] { [] }
}

/// What the features that are on add to the status.
package struct StatusParts: Sendable {
    package let all: [any StatusPart]
    /// If one of them is out of date, nothing else is read from the ledger.
    package let schemas: [Schema]
    /// What the features add to the broker.
    package let topology: AMQPTopology
    /// The subsystems of the features that are off, each with the name of its feature.
    let offSubsystems: [String: String]
    /// The subsystems that `gaia worker` can serve, each with what a worker must have for that, if anything.
    private let workerNeeds: [String: String?]

    package init(
        _ all: [any StatusPart] = [], schemas: [Schema] = [.engine], topology: AMQPTopology = AMQPTopology(),
        offSubsystems: [String: String] = [:], workerNeeds: [String: String?] = [:]
    ) {
        self.workerNeeds = workerNeeds
        (self.all, self.schemas, self.topology, self.offSubsystems) = (all, schemas, topology, offSubsystems)
    }

    package func takers(_ store: FleetStore) async throws -> [String: String] {
        var takers: [String: String] = [:]
        for part in all { takers.merge(try await part.takers(store)) { first, _ in first } }
        return takers
    }

    /// What to do if no Swift worker serves a subsystem. It names `gaia worker` only if that command alone helps.
    package func remedy(forUnserved subsystem: String, _ workers: [WorkerRecord]) -> Remedy {
        if let feature = offSubsystems[subsystem] {
            return Remedy("the feature \(feature) is off: remove it from features.off, then restart the processes")
        }
        guard let needs = workerNeeds[subsystem] else {
            return Remedy("start your own service that handles these jobs")
        }
        let present = workers.filter { $0.state != "gone" }
        let reasons = Dictionary(grouping: present) { $0.unserved[subsystem] }.compactMap { reason, workers in
            reason.map { "on \(Format.list(workers.map(\.name))), \($0)" }
        }
        if !reasons.isEmpty {
            return Remedy("fix a worker and restart it (\(reasons.sorted().prefix(3).joined(separator: "; ")))")
        }
        return needs.map { Remedy("start a worker that has \($0)") } ?? Remedy("start a worker", command: "gaia worker")
    }
}

/// What to do about a problem: advice in words, and a command if there is one.
package struct Remedy: CustomStringConvertible {
    let advice, command: String

    init(_ advice: String, command: String = "") { (self.advice, self.command) = (advice, command) }

    package var description: String { [advice, command].filter { !$0.isEmpty }.joined(separator: ": ") }
}

/// Why a job is in its state: one word for scripts, and a sentence for people.
package typealias Verdict = (cause: String, sentence: String)

/// The state of a feature at one moment.
package struct StatusReport: Sendable {
    package var alarms: [Alarm] = []
    /// What live workers do, by their id: `ready`, `busy`, `draining`, or `waiting` if one needs a person.
    package var workerStates: [Int64: String] = [:]
    /// Paragraphs for `gaia status`.
    package var text: [PrintableText] = []
    /// A few words for the line about the fleet in `gaia doctor`.
    package var summary: String?
    /// Data for the feature's own part of a page; see ``LedgerSnapshot/details(_:)``.
    package var details: (any Sendable)?

    package init() {}
}
