import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

package struct ListWorkers: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let workers: [WorkerView]
        /// Live workers that the list has no room for.
        package let omitted: Int
    }

    package static let endpoint = Endpoint(
        .get, "/v1/status/workers", needs: .grant(.view), .control,
        "List the workers of all languages, including those that have stopped in the last hour.",
        notes: [
            "workers.rate": "Finished jobs per second, over the ten seconds before the last report.",
            "omitted": "The list has at most 1,000 workers. This many more are live.",
        ])

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        let ledger = try await LedgerSnapshot(reading: context.store, context.settings.statusParts())
        let rows = ledger.workerRows(hiding: context.access.hides).filter { !$0.record.isRelay }
        let isCut = ledger.workers.count >= FleetStore.workersMax
        return Answer(
            workers: rows.map { WorkerView($0, context.access) },
            omitted: isCut ? max(0, ledger.overview.workers - rows.count { !$0.isGone }) : 0)
    }
}

/// A worker in `gaia worker list` and `gaia status`.
package struct WorkerView: Codable, Sendable {
    struct Load: Codable {
        let busy, slots, waiting: Int
        /// Problems that the subsystem reports.
        let notices: [String]
        /// Resources in use, such as browsers; nil if there is nothing to report.
        let holdings: String?
    }

    let load: [String: Load]
    let mode: WorkerMode
    let id: Int64
    let name, host, state, version: String
    /// See ``FleetFrame/WorkerRow/word``.
    let status: String
    let release: String?
    let processId: Int32
    let subsystems: [String]
    let busy, slots: Int
    let rate: Double?
    let epoch: Int
    let leaseMs: Int64

    init(_ row: FleetFrame.WorkerRow, _ access: JobAccess) {
        let worker = row.record
        load = worker.load.reduce(into: [:]) {
            $0[$1.name] = Load(
                busy: $1.busy, slots: $1.slots, waiting: $1.waiting,
                notices: access.hides($1.name) ? [] : $1.notices.map(\.summary),
                holdings: $1.holdings)
        }
        (mode, id, name, host, state, status) = (
            worker.mode, worker.id, worker.name, worker.host, worker.state, row.word
        )
        (version, release, processId, subsystems) = (
            worker.version, worker.release, worker.processID, worker.subsystems
        )
        (busy, slots, rate) = (worker.busy, worker.slots, worker.rate)
        (epoch, leaseMs) = (worker.epoch, worker.leaseMilliseconds)
    }

    /// - Parameter isBrief: whether to leave out the columns that can be wide.
    package static func table(_ workers: [WorkerView], isBrief: Bool = false) -> PrintableText {
        let head = ["worker", "state", "kind", "release", "host", "busy", "slots", "done/s", "lease ends in", "serves"]
        let shown = head.indices.filter { !isBrief || !["host", "lease ends in", "serves"].contains(head[$0]) }
        return Terminal.table(shown.map { head[$0] }, workers.map(\.cells).map { cells in shown.map { cells[$0] } })
    }

    private var cells: [String] {
        let serves = subsystems.map { name -> String in
            guard let own = load[name] else { return name }
            return "\(name) \(own.busy)/\(own.slots)" + (own.holdings.map { " (\($0))" } ?? "")
        }
        let isGone = state == "gone"
        return [
            name, status, mode == .remote ? "pull" : "swift", release ?? "-", host, "\(busy)", "\(slots)",
            Format.rate(rate), isGone ? "-" : "\(leaseMs / 1_000) s",
            (isGone ? subsystems : serves).joined(separator: ", "),
        ]
    }
}
