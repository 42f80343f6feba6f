import AMQPClient
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore

/// `gaia status`
struct StatusCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status",
        abstract: "Show queues, jobs by state, workers, their releases, the leader and current problems.",
        discussion: """
            Exit status 0 if the status could be read; with --check, 1 if there is an alarm of level "bad", which means that \
            some jobs are stuck; 69 if the broker or the database cannot be reached. For a live view: gaia top.
            """)

    @OptionGroup var settings: SettingsOptions
    @Flag(name: .long, help: "Print JSON.")
    var json = false
    @Flag(name: .long, help: "Skip the counts of jobs by state, which read the whole ledger.")
    var quick = false
    @Flag(name: .long, help: "Exit with status 1 if there is an alarm of level \"bad\".")
    var check = false

    func run() async throws {
        try await report {
            let status = try await StatusView(settings.load(), countsJobs: !quick)
            Terminal.print(json ? try Terminal.json(status.json) : status.text)
            guard check, status.alarms.contains(where: { $0.level == Alarm.Level.bad.rawValue }) else { return }
            throw ExitCode(ProcessFailure.Status.workFailed.rawValue)
        }
    }
}

/// What `gaia status` prints.
struct StatusView: Encodable {
    struct Queue: Encodable {
        let name: String
        /// Nil when the queue does not exist.
        let messages: Int?
        let consumers: Int?
    }
    struct Jobs: Encodable {
        let subsystem: String
        let states: [String: Int]
    }
    struct Worker: Encodable {
        struct Load: Encodable {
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
        let processID: Int32
        let subsystems: [String]
        let busy, slots: Int
        let epoch: Int32
        let leaseMilliseconds: Int64
        enum CodingKeys: String, CodingKey {
            case id, name, host, state, version, subsystems, busy, slots, epoch, load, mode
            case processID = "process_id"
            case leaseMilliseconds = "lease_ms"
        }
    }
    struct Leader: Encodable {
        let name: String
        let term: Int64
        let since: String
        let leads: Bool
    }
    struct Alarm: Encodable {
        let level, text, remedy: String
    }

    let queues: [Queue]
    let jobs: [Jobs]
    let workers: [Worker]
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
    /// The alarms of `gaia top`, except those that need several samples.
    let alarms: [Alarm]
    /// Those of the features. ``json`` adds their members.
    private var reports: [StatusReport] = []

    private enum CodingKeys: CodingKey {
        case queues, jobs, workers, releases, leader, standby, pauses, scheduled, overdue, waiting, blocked, alarms
    }

    var json: some Encodable { Merged(parts: [self] + reports.map { $0.json.mapValues { Merged(parts: [$0]) } }) }

    /// Encodes all parts into the same value.
    private struct Merged: Encodable {
        let parts: [any Encodable]

        func encode(to encoder: any Encoder) throws {
            for part in parts { try part.encode(to: encoder) }
        }
    }

    init(_ configuration: FleetConfiguration, countsJobs: Bool) async throws {
        let subsystems = try await FleetTypes(configuration, "gaia status").subsystems
        let alarm: String?
        (queues, alarm) = try await AMQPSession.withConnection(try configuration.amqp("gaia status")) { session in
            var queues: [Queue] = []
            let names =
                subsystems.flatMap { [FleetBroker.jobsQueue($0), FleetBroker.urgentQueue($0)] } + [
                    FleetBroker.enqueueQueue, FleetBroker.deadQueue,
                    FleetBroker.unroutableQueue,
                ]
            let parked = subsystems.map(FleetBroker.parkedQueue)
            for name in names + parked {
                let status = try await session.queueStatus(name)
                // These have jobs only during a deploy.
                if parked.contains(name), status?.messages ?? 0 == 0 { continue }
                queues.append(
                    Queue(
                        name: name, messages: status.map { Int($0.messages) },
                        consumers: status.map { Int($0.consumers) }))
            }
            return (queues, try await session.alarm())
        }
        let parts = try configuration.statusParts()
        let (counts, ledger, leading, running, state) = try await configuration.withStore(
            "gaia status"
        ) { store in
            try await store.requireSchema(parts.schemas)
            return (
                countsJobs ? try await store.jobCounts() : [], try await LedgerSnapshot(reading: store, parts),
                try await store.leader(),
                try await store.releases(),
                try await store.fleetState()
            )
        }
        (releases, reports) = (running, ledger.reports)
        jobs = Dictionary(grouping: counts, by: \.subsystem).sorted { $0.key < $1.key }.map { subsystem, counts in
            Jobs(
                subsystem: subsystem,
                states: Dictionary(counts.map { ($0.state, $0.jobs) }, uniquingKeysWith: { $0 + $1 }))
        }
        workers = ledger.workers.map {
            Worker(
                load: Dictionary(
                    uniqueKeysWithValues: $0.load.map {
                        (
                            $0.name,
                            Worker.Load(
                                busy: $0.busy, slots: $0.slots, waiting: $0.waiting, notices: $0.notices,
                                holdings: $0.holdings)
                        )
                    }), mode: $0.mode, id: $0.id, name: $0.name, host: $0.host, state: $0.state, version: $0.version,
                processID: $0.processID, subsystems: $0.subsystems, busy: $0.busy, slots: $0.slots, epoch: $0.epoch,
                leaseMilliseconds: $0.leaseMilliseconds)
        }
        standby = ledger.overview.isStandby
        leader = (standby ? nil : leading).map {
            Leader(name: $0.name, term: $0.term, since: $0.since, leads: $0.leads)
        }
        pauses = ledger.pauses.map { Pauses.text($0.scope) }
        scheduled = leading?.scheduledJobs ?? 0
        overdue = leading?.overdue ?? 0
        (waiting, blocked) = (state.waitingJobs, state.blockedJobs)
        var snapshot = FleetSnapshot(known: subsystems, startedAt: 0)
        snapshot.ledger.saw(ledger, at: 0)
        snapshot.broker.saw(
            BrokerSnapshot(
                queues: queues.map { .init(name: $0.name, ready: $0.messages, consumers: $0.consumers) }, alarm: alarm),
            at: 0)
        alarms = FleetFrame(snapshot, History(), now: 0, interval: 1).alarms.map {
            Alarm(level: $0.level.rawValue, text: $0.text, remedy: $0.remedy)
        }
    }

    /// One row for each release and subsystem. A release lacks the types that only others have.
    private var releaseRows: [[String]] {
        func subsystem(_ type: String) -> String { String(type.prefix { $0 != "." }) }
        func list(_ types: [String]) -> String {
            types.map { String($0.drop { $0 != "." }.dropFirst()) }.joined(separator: ", ")
        }
        let all = Dictionary(grouping: Set(releases.flatMap(\.types)).sorted(), by: subsystem)
        var rows: [[String]] = []
        for release in releases {
            let head: [String] = [release.release ?? "gaia \(release.version)", "\(release.workers.count)"]
            if release.types.isEmpty { rows.append(head + ["-", "-", "not reported"]) }
            for (name, types) in Dictionary(grouping: release.types, by: subsystem).sorted(by: { $0.key < $1.key }) {
                let lacking = all[name, default: []].filter { !types.contains($0) }
                rows.append(head + [name, lacking.isEmpty ? "-" : list(lacking), list(types)])
            }
        }
        return rows
    }

    var text: PrintableText {
        var parts: [PrintableText] = []
        parts.append(
            Terminal.table(
                ["queue", "messages", "consumers"],
                queues.map {
                    [
                        $0.name, $0.messages.map(Terminal.grouped) ?? "missing",
                        $0.consumers.map { "\($0)" } ?? "missing",
                    ]
                }))
        let states = JobState.allCases.map(\.rawValue)
        if !jobs.isEmpty {
            parts.append(
                Terminal.table(
                    ["jobs"] + states,
                    jobs.map { jobs in [jobs.subsystem] + states.map { Terminal.grouped(jobs.states[$0] ?? 0) } }))
        }
        parts.append(
            Terminal.table(
                ["worker", "state", "busy", "slots", "serves", "lease ends in", "epoch"],
                workers.filter { $0.mode == .push }.map { worker in
                    [
                        worker.name, worker.state, "\(worker.busy)", "\(worker.slots)",
                        worker.subsystems.map { name in
                            worker.load[name].map { "\(name) \($0.busy)/\($0.slots)" } ?? name
                        }.joined(separator: ", "),
                        worker.state == "gone" ? "-" : "\(worker.leaseMilliseconds / 1_000) s", "\(worker.epoch)",
                    ]
                }))
        if !releases.isEmpty {
            parts.append(Terminal.table(["release", "workers", "subsystem", "lacks", "runs"], releaseRows))
        }
        parts += reports.flatMap(\.text)
        if let leader, leader.leads {
            parts.append("leader: \(leader.name), term \(leader.term), since \(leader.since)")
        } else {
            parts.append(standby ? "leader: unknown on a standby" : "leader: none")
        }
        parts.append("scheduled jobs: \(scheduled), \(overdue) of them due now")
        if waiting > 0 { parts.append("jobs that wait for other jobs: \(waiting), \(blocked) of them blocked") }
        let holdings = workers.filter { $0.state != "gone" }.flatMap { worker in
            worker.load.sorted { $0.key < $1.key }.compactMap { name, load -> PrintableText? in
                load.holdings.map { "\(worker.name), \(name): \($0)" }
            }
        }
        if !holdings.isEmpty { parts.append(holdings.joined(separator: "\n")) }
        if !alarms.isEmpty {
            parts.append(
                alarms.map { "\($0.text)" + ($0.remedy.isEmpty ? "" : " → \($0.remedy)") }.joined(separator: "\n"))
        }
        return parts.joined(separator: "\n\n")
    }
}
