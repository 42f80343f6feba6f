import BacklogCapability
import FleetBroker
import FleetModel
import FleetOperator
import FleetStore

/// A snapshot of the ledger.
package struct LedgerSnapshot: Sendable {
    package var overview: FleetOverview
    package var workers: [WorkerRecord]
    package var pauses: [PauseRecord]
    /// All subsystems that ever had a worker.
    package var subsystems: Set<String>
    package var backlogs: [BacklogRecord] = []
    package var roots: [RootRecord] = []
    package var rootWorkers: [RootWorkers] = []
    package var failures = RecentFailures()
    /// What the attempts of each type have come to in the last ``Thresholds/retryMinutes``.
    package var attempts: [String: OutcomeCounts] = [:]
    /// One for each feature that has a ``StatusPart``.
    package var reports: [StatusReport] = []
    package var parts = StatusParts()

    package init(
        overview: FleetOverview, workers: [WorkerRecord], pauses: [PauseRecord] = [], subsystems: Set<String> = []
    ) {
        (self.overview, self.workers, self.pauses, self.subsystems) = (overview, workers, pauses, subsystems)
    }

    /// - Throws: ``TableLock`` if maintenance keeps it from reading.
    package init(reading store: FleetStore, _ parts: StatusParts, isDetailed: Bool = false) async throws {
        self = try await store.namingTableLock { try await Self(store, parts, isDetailed: isDetailed) }
    }

    private init(_ store: FleetStore, _ parts: StatusParts, isDetailed: Bool) async throws {
        self.init(
            overview: try await store.overview(), workers: try await store.workers(), pauses: try await store.pauses(),
            subsystems: try await store.knownTypes().subsystems)
        backlogs = try await store.backlogs()
        roots = try await store.roots()
        if !roots.isEmpty { rootWorkers = try await store.rootWorkers() }
        failures = try await store.recentFailures()
        for total in try await store.historyTotals(lastMinutes: Thresholds.retryMinutes).types {
            attempts[total.type] = total.outcomes
        }
        self.parts = parts
        for part in parts.all { reports.append(try await part.report(store, self, isDetailed: isDetailed)) }
    }

    /// The workers that have neither stopped nor died. Their leases can have expired.
    package var present: [WorkerRecord] { workers.filter { $0.state != "gone" } }
    package var paused: Pauses { Pauses(pauses.map(\.scope)) }

    package func backlog(of subsystem: String) -> BacklogRecord? { backlogs.first { $0.subsystem.name == subsystem } }
    /// Whether remote workers serve a subsystem, so that `gaia web` consumes its queue.
    package func isRemote(_ subsystem: String) -> Bool { backlog(of: subsystem)?.subsystem.isRemote == true }

    /// The ``StatusReport/details`` of this type.
    package func details<Details>(_: Details.Type) -> Details? { reports.compactMap { $0.details as? Details }.first }
}

extension WorkerRecord {
    /// It consumes from the broker, and runs the jobs itself.
    package var isDirect: Bool { mode == .push }
    /// It gets its jobs from `gaia web`. Such workers come and go, and there can be hundreds.
    package var isRemote: Bool { mode == .remote }
    /// It is the part of `gaia web` that takes jobs from the broker for remote workers.
    package var isRelay: Bool { mode == .intake }
}

/// A snapshot of the broker.
package struct BrokerSnapshot: Sendable {
    package struct Queue: Sendable {
        package var name: String
        /// The number of ready messages; nil if the queue does not exist.
        package var ready: Int?
        package var consumers: Int?
        /// The number of unacknowledged deliveries; nil without the management plugin.
        package var unacknowledged: Int?

        /// The subsystem whose jobs it contains; nil for the other queues of the fleet.
        package var subsystem: String? {
            name.hasPrefix(FleetBroker.jobsQueue("")) ? FleetBroker.subsystem(ofQueue: name) : nil
        }

        package init(name: String, ready: Int?, consumers: Int?, unacknowledged: Int? = nil) {
            (self.name, self.ready, self.consumers) = (name, ready, consumers)
            self.unacknowledged = unacknowledged
        }
    }

    package var queues: [Queue]
    package var alarms: [ResourceAlarm]
    /// Why the configured management plugin did not answer; nil if it did, or if none is configured.
    package var managementFault: String?
    /// All queues of the virtual host, also those of subscribers. Empty without the management plugin.
    package var traits: [QueueTraits] = []
    /// Nil without the management plugin.
    package var wiring: BrokerWiring?
    /// Whether `gaia topology apply` has begun to move a queue, and has not finished.
    package var hasUnfinishedMove = false
    /// The queues that the broker hides from this user. They are not in ``queues``.
    package var hiddenQueues: [String] = []

    package init(queues: [Queue], alarms: [ResourceAlarm] = [], managementFault: String? = nil) {
        (self.queues, self.alarms, self.managementFault) = (queues, alarms, managementFault)
    }

    /// - Parameter alarm: the result of ``AMQPSession/alarm()``.
    package init(queues: [Queue], alarm: String?) {
        self.init(
            queues: queues, alarms: ResourceAlarm.all(memory: alarm?.contains("memory"), disk: alarm?.contains("disk")))
    }
}

/// The broker blocks all publishers, because a node lacks memory or disk space.
package struct ResourceAlarm: Sendable {
    enum Resource { case memory, disk }

    /// Nil without the management plugin: AMQP does not say which node has the alarm.
    let node: String?
    let resource: Resource

    package static func all(of node: String? = nil, memory: Bool?, disk: Bool?) -> [ResourceAlarm] {
        [memory == true ? Resource.memory : nil, disk == true ? .disk : nil].compactMap { resource in
            resource.map { ResourceAlarm(node: node, resource: $0) }
        }
    }
}

/// The last answer of a server. Times are seconds on a monotonic clock.
package struct LastAnswer<Content: Sendable>: Sendable {
    package var content: Content?
    package var seenAt: Double?
    /// Why the last poll failed; nil if it succeeded.
    package var fault: String?
    /// Set if that was because of a lock. Then the server itself works.
    var lock: TableLock?

    package init() {}

    package mutating func saw(_ content: Content, at now: Double) {
        (self.content, seenAt, fault, lock) = (content, now, nil, nil)
    }

    package mutating func failed(_ fault: String, lock: TableLock? = nil) { (self.fault, self.lock) = (fault, lock) }

    /// Seconds since the last answer; nil if there was none.
    package func age(at now: Double) -> Double? { seenAt.map { max(0, now - $0) } }
}

/// Everything that a ``StatusWatch`` knows about the fleet.
package struct FleetSnapshot: Sendable {
    package var ledger = LastAnswer<LedgerSnapshot>()
    package var broker = LastAnswer<BrokerSnapshot>()
    /// Subsystems that are shown even if no worker serves them.
    package var known: [String]

    /// What earlier answers have shown. If it is nil, the last answers count as proof.
    package var evidence: Evidence?

    package init(known: [String]) { self.known = known }

    /// Whether jobs are stuck, and a full disk of the database could be the cause.
    package var suspectsDisk: Bool { suspicions.contains { $0.level == .bad } }

    /// The alarms of the last answers, before ``evidence`` is applied.
    package var suspicions: [Alarm] {
        let overview = ledger.content?.overview ?? FleetOverview.empty
        return Rules(
            ledger.content, broker.content, isStandby: overview.isStandby, isReadOnly: overview.isReadOnly,
            connections: [(overview.sessions, overview.sessionsMax, "max_connections")]
        ).alarms
    }
}
