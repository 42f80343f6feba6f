import FleetModel
import FleetStore

@testable import FleetOperator
@testable import FleetStatus

/// A worker's record in the ledger.
func worker(
    _ name: String = "w", id: Int64 = 1, state: String = "live", host: String = "host", leaseSeconds: Double = 29,
    started: Double = 0, reported: Double = 100, now: Double? = nil, lostSeconds: Double? = nil,
    load: [WorkerLoad.Subsystem] = [counters("api", ended: 0)], mode: WorkerMode = .push
) -> WorkerRecord {
    WorkerRecord(
        id: id, name: name, host: host, processID: 1, version: "1", state: state, subsystems: load.map(\.name),
        epoch: 1, mode: mode, slots: load.reduce(0) { $0 + $1.slots }, busy: load.reduce(0) { $0 + $1.busy },
        leaseMilliseconds: Int64(leaseSeconds * 1_000), leaseWholeMilliseconds: 30_000, started: started,
        reported: reported, now: now ?? reported,
        loadByName: Dictionary(uniqueKeysWithValues: load.map { ($0.name, $0) }), lostSeconds: lostSeconds)
}

/// A subsystem's part of a worker's report.
func counters(
    _ name: String, ended: Int, failed: Int = 0, retried: Int = 0, runs: [Duration] = [],
    notices: [SubsystemNotice] = []
) -> WorkerLoad.Subsystem {
    var counters = SubsystemCounters()
    (counters.ended, counters.failed, counters.retried) = (ended, failed, retried)
    for run in runs { counters.run.add(run) }
    return WorkerLoad.Subsystem(name: name, busy: 3, slots: 20, waiting: 1, notices: notices, counters: counters)
}

func ledger(_ workers: [WorkerRecord], _ change: (inout FleetOverview) -> Void = { _ in }) -> LedgerSnapshot {
    var overview = FleetOverview.empty
    overview.leader = .init(name: "dispatcher-1", term: 4)
    (overview.workers, overview.sessions, overview.sessionsMax) = (workers.count, 12, 100)
    change(&overview)
    return LedgerSnapshot(overview: overview, workers: workers)
}

let queues = [
    BrokerSnapshot.Queue(name: "gaia.jobs.api", ready: 1_204, consumers: 1),
    BrokerSnapshot.Queue(name: "gaia.enqueue", ready: 0, consumers: 1),
    BrokerSnapshot.Queue(name: "gaia.dead", ready: 0, consumers: 0),
    BrokerSnapshot.Queue(name: "gaia.unroutable", ready: 0, consumers: 0),
]

/// A snapshot in which both servers have answered at this time.
func snapshot(_ ledger: LedgerSnapshot, queues: [BrokerSnapshot.Queue] = queues, at now: Double = 0) -> FleetSnapshot {
    var snapshot = FleetSnapshot(known: ["api"])
    snapshot.ledger.saw(ledger, at: now)
    snapshot.broker.saw(BrokerSnapshot(queues: queues), at: now)
    return snapshot
}

func frame(_ snapshot: FleetSnapshot, _ history: History = History(), now: Double = 0) -> FleetFrame {
    FleetFrame(snapshot, history, now: now, interval: 1)
}
