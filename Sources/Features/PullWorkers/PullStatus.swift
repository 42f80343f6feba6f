import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore

/// The pull workers in the status of the fleet.
struct PullStatus: StatusPart {
    let webSubsystems: [String]

    func takers(_ store: FleetStore) async throws -> [String: String] {
        Dictionary(uniqueKeysWithValues: try await store.pullSubsystems().map { ($0, "pull workers") })
    }

    func report(_ store: FleetStore, _ ledger: LedgerSnapshot, isDetailed: Bool) async throws -> StatusReport {
        var report = StatusReport()
        report.workerStates = try await store.pullWorkerStates()
        report.text = text(ledger)
        let live = ledger.workers.count { $0.isRemote && $0.state == "live" && $0.leaseMilliseconds > 0 }
        if live > 0 { report.summary = "\(live) pull worker\(live == 1 ? "" : "s")" }
        if isDetailed { report.details = try await store.pullWorkers(atMost: FleetStore.workersMax) }
        return report
    }

    private func text(_ ledger: LedgerSnapshot) -> [PrintableText] {
        let webs = ledger.present.filter(\.isRelay).map(\.name).joined(separator: ", ")
        return webs.isEmpty ? [] : ["gaia web: \(webs)"]
    }
}
