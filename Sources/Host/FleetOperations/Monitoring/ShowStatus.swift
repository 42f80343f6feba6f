import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

/// The state of the fleet.
package struct ShowStatus: FleetOperation {
    package static let endpoint = Endpoint(
        .get, "/v1/status", needs: .grant(.view), .control,
        "Show queues, jobs by state, workers, the leader and current problems.",
        members: ["quick": "Whether to skip the counts of jobs by state, which read the whole ledger."],
        returns: .fleetStatus, statuses: [200: "What `gaia status --json` prints."], share: share)
    /// Each opens a connection to the broker, and can read the whole ledger.
    private static let share = Share("requests for the status", total: 16, perPrincipal: 2)
    /// Whether to skip the counts of jobs by state.
    let quick: Bool?

    package init(quick: Bool) { self.quick = quick }

    package func run(in context: OperationContext) async throws -> StatusView {
        let (sample, evidence) = try await Evidence.gather(
            { try await Self.sample(context) }, alarms: \.snapshot.suspicions)
        var snapshot = sample.snapshot
        snapshot.evidence = evidence
        return try await context.store.namingTableLock {
            try await StatusView(sample.ledger, snapshot, in: context, countsJobs: quick != true)
        }
    }

    private static func sample(_ context: OperationContext) async throws -> (
        ledger: LedgerSnapshot, snapshot: FleetSnapshot
    ) {
        var ledger = try await LedgerSnapshot(reading: context.store, context.settings.statusParts())
        var snapshot = FleetSnapshot(known: ledger.subsystems.union(context.settings.features.subsystems).sorted())
        let names =
            snapshot.known.map(FleetBroker.jobsQueue) + [
                FleetBroker.enqueueQueue, FleetBroker.orderedQueue, FleetBroker.deadQueue, FleetBroker.unroutableQueue,
            ]
        let amqp = try context.amqp()
        let management = try context.settings.management(fallback: amqp)
        var broker = try await AMQPSession.withConnection(amqp) { session in
            let view = BrokerView(session, amqp, management)
            var queues: [BrokerSnapshot.Queue] = []
            var hidden: [String] = []
            for name in names {
                if let queue = try await view.snapshot(of: name) { queues.append(queue) } else { hidden.append(name) }
            }
            let isMoving = try await view.sees(exchange: QueueMove.mark) == true
            var broker = BrokerSnapshot(queues: queues, alarm: try await session.alarm())
            (broker.hasUnfinishedMove, broker.hiddenQueues) = (isMoving, hidden)
            return broker
        }
        if let management {
            let stats = await BrokerStats.read(amqp, management)
            (broker.traits, broker.wiring, broker.managementFault) = (stats.queues, stats.wiring, stats.managementFault)
        }
        snapshot.ledger.saw(ledger, at: 0)
        snapshot.broker.saw(broker, at: 0)
        if snapshot.suspectsDisk, try await context.store.isDiskFull() {
            ledger.overview.isDiskFull = true
            snapshot.ledger.saw(ledger, at: 0)
        }
        return (ledger, snapshot)
    }
}

/// What `gaia status` prints.
package struct StatusView: Codable, Sendable {
    struct Queue: Codable {
        let name: String
        /// Nil when the queue does not exist.
        let messages: Int?
        let consumers: Int?
    }
    struct Jobs: Codable {
        let subsystem: String
        let states: [String: Int]
    }
    struct Leader: Codable {
        let name: String
        let term: Int64
        let since: String
        let leads: Bool
    }
    struct Warning: Codable {
        let level, text, remedy: String

        var line: PrintableText {
            let marks = [Alarm.Level.bad.rawValue: "✗", Alarm.Level.warning.rawValue: "!"]
            let advice: PrintableText = remedy.isEmpty ? "" : " → \(remedy)"
            return "\(marks[level] ?? "·") \(text)\(advice.withCommandsApart())"
        }
    }

    let queues: [Queue]
    /// The queues that the broker hides from this user. Nil if there are none.
    let hiddenQueues: [String]?
    /// Those that have jobs or remote workers.
    let backlogs: [BacklogView]
    let jobs: [Jobs]
    let workers: [WorkerView]
    /// The subsystems for Swift workers that no worker serves, each with what to do.
    package let unserved: [String: String]
    let releases: [ReleaseRecord]
    let leader: Leader?
    /// Whether the database is a standby, which cannot tell if there is a leader. Then `leader` is nil.
    let standby: Bool
    /// Paused types and subsystems, or the whole fleet.
    let pauses: [String]
    let scheduled: Int
    let overdue: Int
    /// Jobs that wait for other jobs, and how many of them are blocked.
    let waiting, blocked: Int
    /// The alarms of `gaia top`, the worst first.
    let alarms: [Warning]
    /// What the features have to say, as paragraphs for people.
    let details: [String]

    /// Whether some jobs are stuck.
    package var isBad: Bool { alarms.contains { $0.level == Alarm.Level.bad.rawValue } }

    fileprivate init(
        _ ledger: LedgerSnapshot, _ snapshot: FleetSnapshot, in context: OperationContext, countsJobs: Bool
    ) async throws {
        let (store, subsystems) = (context.store, snapshot.known)
        queues = (snapshot.broker.content?.queues ?? []).map {
            Queue(name: $0.name, messages: $0.ready, consumers: $0.consumers)
        }
        let hidden = snapshot.broker.content?.hiddenQueues ?? []
        hiddenQueues = hidden.isEmpty ? nil : hidden
        let counts = countsJobs ? try await store.jobCounts() : []
        let (leading, state) = (try await store.leader(), try await store.fleetState())
        releases = try await store.releases()
        var views: [BacklogView] = []
        for backlog in ledger.backlogs where !backlog.isEmpty || backlog.subsystem.isRemote && backlog.workers > 0 {
            views.append(try await BacklogView(backlog, rowsMax: 5, in: context))
        }
        backlogs = views
        details = ledger.reports.flatMap(\.text).map(\.description)
        jobs = Dictionary(grouping: counts, by: \.subsystem).sorted { $0.key < $1.key }.map { subsystem, counts in
            Jobs(
                subsystem: subsystem,
                states: Dictionary(counts.map { ($0.state, $0.jobs) }, uniquingKeysWith: { $0 + $1 }))
        }
        workers = ledger.workerRows(hiding: context.access.hides).map { WorkerView($0, context.access) }
        let served = Set(ledger.present.flatMap(\.subsystems)).union(try await ledger.parts.takers(store).keys)
        standby = ledger.overview.isStandby
        // A standby cannot tell which workers run.
        unserved = (standby ? [] : subsystems).filter { !served.contains($0) }.reduce(into: [:]) {
            $0[$1] = ledger.parts.remedy(forUnserved: $1, ledger.workers).description
        }
        leader = (standby ? nil : leading).map {
            Leader(name: $0.name, term: $0.term, since: $0.since, leads: $0.leads)
        }
        pauses = ledger.pauses.map { Pauses.text($0.scope) }
        (scheduled, overdue) = (state.scheduledJobs, state.overdue)
        (waiting, blocked) = (state.waitingJobs, state.blockedJobs)
        alarms = FleetFrame(snapshot, History(), now: 0, interval: 1).alarms.map {
            Warning(
                level: $0.level.rawValue,
                text: $0.text(hiding: context.access.hides, quotes: context.access.hidesTexts), remedy: $0.remedy)
        }
    }

    /// During a deploy, one row for each release of a subsystem. A release lacks the types that only others have.
    private var releaseRows: [[String]] {
        func subsystem(_ type: String) -> String { String(type.prefix { $0 != "." }) }
        func list(_ types: [String]) -> String {
            types.map { String($0.drop { $0 != "." }.dropFirst()) }.joined(separator: ", ")
        }
        let all = Dictionary(grouping: Set(releases.flatMap(\.types)).sorted(), by: subsystem)
        var rows: [[String]] = []
        for release in releases {
            let head: [String] = [release.release ?? release.version, "\(release.workers.count)"]
            for (name, types) in Dictionary(grouping: release.types, by: subsystem).sorted(by: { $0.key < $1.key }) {
                let lacking = all[name, default: []].filter { !types.contains($0) }
                rows.append(head + [name, lacking.isEmpty ? "-" : list(lacking), list(types)])
            }
        }
        let counts = Dictionary(grouping: rows) { $0[2] }.mapValues(\.count)
        return rows.filter { counts[$0[2]] != 1 }
    }

    /// One row for each subsystem. It leaves out the states that no job has.
    private func subsystemTable(_ live: [WorkerView]) -> PrintableText {
        let states = JobState.allCases.map(\.rawValue).filter { state in jobs.contains { $0.states[state] != nil } }
        let hidden = hiddenQueues ?? []
        let all = queues + hidden.map { Queue(name: $0, messages: nil, consumers: nil) }
        let rows = all.filter { $0.name.hasPrefix(FleetBroker.jobsQueue("")) }.map { queue -> [String] in
            let name = FleetBroker.subsystem(ofQueue: queue.name)
            let backlog = backlogs.first { $0.subsystem == name }
            let more = (backlog?.waiting ?? 0) >= FleetStore.countMax ? "+" : ""
            let uncounted = hidden.contains(queue.name) ? "unknown" : "no queue"
            let ready = queue.messages.map { Format.count($0 + (backlog?.ready ?? 0)) + more } ?? uncounted
            let serving = live.count { $0.subsystems.contains(name) }
            let counts: [String: Int] = jobs.first { $0.subsystem == name }?.states ?? [:]
            return [name, "\(serving)", ready] + states.map { Terminal.grouped(counts[$0] ?? 0) }
        }
        return Terminal.table(["subsystem", "workers", "ready"] + states, rows)
    }

    /// With so many, a healthy fleet with the built-in subsystems fills 24 lines.
    private static let workersMax = 5

    package var text: PrintableText {
        let problems: [PrintableText] = alarms.map(\.line)
        let live = workers.filter { $0.mode != .intake && $0.state != "gone" }
        var parts: [PrintableText] = [
            problems.isEmpty ? "✓ no problems" : problems.joined(separator: "\n"), subsystemTable(live),
        ]
        if !live.isEmpty {
            var table = WorkerView.table(Array(live.prefix(Self.workersMax)), isBrief: true)
            if live.count > Self.workersMax { table += "\nand \(live.count - Self.workersMax) more: gaia worker list" }
            parts.append(table)
        }
        if !releaseRows.isEmpty {
            parts.append(Terminal.table(["release", "workers", "subsystem", "lacks", "runs"], releaseRows))
        }
        var lines = details.map { PrintableText(lines: $0).withCommandsApart() }
        if let leader, leader.leads {
            lines.append("leader: \(leader.name), term \(leader.term), since \(leader.since)")
        } else {
            lines.append(standby ? "leader: unknown on a standby" : "leader: none")
        }
        let others = waiting == 0 ? "" : "; jobs that wait for other jobs: \(waiting), \(blocked) of them blocked"
        lines.append("scheduled jobs: \(scheduled), \(overdue) of them due now\(others)")
        return (parts + [lines.joined(separator: "\n")]).joined(separator: "\n\n")
    }

    package var deadLetters: Int {
        queues.filter { DeadLetters.queues.contains($0.name) }.compactMap(\.messages).reduce(0, +)
    }
}

extension JSONSchema {
    static let fleetStatus = JSONSchema.of(
        StatusView.self,
        [
            "backlogs": .array(of: .backlog),
            "unserved": "The subsystems for Swift workers that no worker serves, each with what to do.",
            "alarms.level": "`bad` means that some jobs are stuck.", "details": "Paragraphs for people.",
        ]
    ).named("Status")
}
