import BacklogCapability
import FleetBroker
import FleetModel
import FleetOperator
import FleetStore

/// The tables and alarms that `gaia top` and the pages show.
package struct FleetFrame: Sendable {
    package struct SubsystemRow: Sendable {
        package let name: String
        /// Ready messages in its queue; nil if the broker does not have it.
        package let ready: Int?
        package let consumers: Int?
        /// Unacknowledged deliveries, from the broker or else from the workers' last reports.
        package let unacknowledged: Int?
        /// If it has one, the three numbers above include its ready and running jobs, and remote workers.
        package let backlog: BacklogRecord?
        package let rates: SubsystemRates?
        package let isPaused: Bool

        /// Also counts the jobs of the backlog that no worker can take yet.
        package var waiting: Int? {
            guard let ready, let backlog else { return ready }
            return ready + backlog.waiting - backlog.ready
        }
    }

    package struct WorkerRow: Sendable {
        package let record: WorkerRecord
        /// See ``StatusReport/workerStates``.
        package let status: String?
        package let notices: [(subsystem: String, text: String)]

        package var isGone: Bool { record.state == "gone" }
        package var hasLapsed: Bool { !isGone && record.leaseMilliseconds <= 0 }

        /// Its state for people: `live`, `busy`, `waiting`, `draining`, `silent`, `lost` or `stopped`.
        package var word: String {
            if isGone { return record.lostSeconds == nil ? "stopped" : "lost" }
            if hasLapsed { return "silent" }
            return status.flatMap { $0 == "ready" ? nil : $0 } ?? record.state
        }
    }

    package let subsystems: [SubsystemRow]
    package let workers: [WorkerRow]
    package let overview: FleetOverview?
    package let alarms: [Alarm]
    package let ledgerAge: Double?
    package let brokerAge: Double?

    /// - Parameters:
    ///   - now: the current time in seconds, on the clock of the snapshot.
    ///   - interval: seconds between refreshes.
    ///   - isHidden: whether the reader must not see the content of a type or a subsystem.
    package init(
        _ snapshot: FleetSnapshot, _ history: History, now: Double, interval: Double,
        hiding isHidden: (String) -> Bool = { _ in false }
    ) {
        let ledger = snapshot.ledger.content
        let present = ledger?.present ?? []
        let pauses = Pauses(ledger?.pauses.map(\.scope) ?? [])
        let rates = history.rates
        let queues = snapshot.broker.content?.queues ?? []

        let names = Set(snapshot.known).union(ledger?.subsystems ?? []).union(present.flatMap(\.subsystems)).sorted()
        subsystems = names.map { name in
            let queue = queues.first { $0.subsystem == name }
            let loads = present.flatMap(\.load).filter { $0.name == name }
            let reported = ledger == nil ? nil : loads.reduce(0) { $0 + $1.busy + $1.waiting }
            let backlog = ledger?.backlog(of: name)
            let remote = backlog?.subsystem.isRemote == true ? backlog : nil
            // The broker does not know of picked jobs, nor of long ones. What workers report includes both, but can be seconds old.
            let unsettled = queue?.unacknowledged.map { max($0 + (backlog?.running ?? 0), reported ?? 0) }
            return SubsystemRow(
                name: name, ready: queue?.ready.map { $0 + (backlog?.ready ?? 0) } ?? backlog?.ready,
                consumers: remote?.workers ?? queue?.consumers,
                unacknowledged: remote?.running ?? unsettled ?? reported, backlog: backlog,
                rates: rates[name],
                isPaused: pauses.isPaused(subsystem: name))
        }
        workers = ledger?.workerRows(hiding: isHidden) ?? []
        overview = ledger?.overview
        alarms = Rules.alarms(snapshot, now: now, interval: interval).map { alarm in
            var shown = alarm
            shown.text = alarm.text(hiding: isHidden)
            return shown
        }
        (ledgerAge, brokerAge) = (snapshot.ledger.age(at: now), snapshot.broker.age(at: now))
    }

    /// Whether both servers have answered.
    package var isComplete: Bool { ledgerAge != nil && brokerAge != nil }

    /// Finished jobs per second in the whole fleet; nil if no worker reports it.
    package var ended: Double? {
        let known = subsystems.compactMap { $0.rates?.ended }
        return known.isEmpty ? nil : known.reduce(0, +)
    }
}

extension LedgerSnapshot {
    /// Workers with an expired lease come first, stopped workers last. Remote workers follow the others, because there can be hundreds.
    package func workerRows(hiding isHidden: (String) -> Bool) -> [FleetFrame.WorkerRow] {
        // gaia web registers again whenever the subsystems change.
        let rows = workers.filter { !$0.isRelay || $0.state != "gone" || $0.lostSeconds != nil }.map { worker in
            FleetFrame.WorkerRow(
                record: worker, status: reports.compactMap { $0.workerStates[worker.id] }.first,
                notices: worker.state == "gone"
                    ? []
                    : worker.load.filter { !isHidden($0.name) }.flatMap { load in
                        load.notices.map { (subsystem: load.name, text: $0.summary) }
                    })
        }
        func order(_ row: FleetFrame.WorkerRow) -> Int {
            if row.isGone { return 4 }
            if !row.record.isRemote { return row.hasLapsed ? 0 : 1 }
            return row.hasLapsed || row.status == "waiting" ? 2 : 3
        }
        return rows.sorted {
            if order($0) != order($1) { return order($0) < order($1) }
            if $0.record.name == $1.record.name { return $0.record.id < $1.record.id }
            return Format.precedes($0.record.name, $1.record.name)
        }
    }
}
