import FleetBroker
import FleetModel
import FleetStore

/// A problem in one sentence, and how to fix it.
package struct Alarm: Sendable, Equatable {
    /// In descending order of severity.
    package enum Level: String, Sendable, CaseIterable {
        /// Jobs are stuck, or the displayed data is out of date.
        case bad
        /// The fleet works, but somebody should look at this.
        case warning
        /// An operator did this on purpose, such as a pause.
        case note
    }

    package var level: Level
    package var text: String
    package var remedy: String

    init(_ level: Level, _ text: String, _ remedy: String) {
        (self.level, self.text, self.remedy) = (level, text, remedy)
    }
}

/// The values at which something becomes an alarm.
enum AlarmThresholds {
    /// A server counts as silent if its last answer is older than this many refreshes and this many seconds.
    static let silentRefreshes = 3.0
    static let silentSeconds = 3.0
    /// The same values as in `gaia doctor`.
    static let overdueSeconds = 60.0
    static let sessionShare = 0.8
    /// A lease is late if less than this share of it is left.
    static let leaseShare = 0.4
    /// How long a lost worker is reported, unless a new worker with its name has started.
    static let lostSeconds = 300.0
    /// The number of names in a list; the rest is only counted.
    static let namesMax = 3
}

/// Derives the alarms from a snapshot.
struct AlarmRules {
    let snapshot: FleetSnapshot
    let history: History
    let now: Double
    /// Seconds between refreshes.
    let interval: Double

    /// All alarms, the most severe first.
    var alarms: [Alarm] {
        // Without a writable database, processes that run look absent or dead.
        let processes = readOnly.map { [$0] } ?? Array([leadership, workers, queues, pullWorkers].joined())
        let all = [servers, processes, jobs, schedules, notices].joined()
        return Alarm.Level.allCases.flatMap { level in all.filter { $0.level == level } }
    }

    private func isSilent(_ age: Double?) -> Bool {
        (age ?? now - snapshot.startedAt)
            > max(AlarmThresholds.silentRefreshes * interval, AlarmThresholds.silentSeconds)
    }

    // MARK: Servers

    private var servers: [Alarm] {
        var alarms: [Alarm] = []
        func add(_ name: String, _ age: Double?, _ fault: String?, _ remedy: String) {
            guard fault != nil || isSilent(age) else { return }
            let since = age.map { "the data shown is \(Format.span($0)) old" } ?? "there is no data from it yet"
            alarms.append(Alarm(.bad, "The \(name) does not answer, \(since)\(fault.map { ": \($0)" } ?? "").", remedy))
        }
        add(
            "database", snapshot.ledger.age(at: now), snapshot.ledger.fault,
            "start it, or check database.url (GAIA_DATABASE_URL)")
        add(
            "broker", snapshot.broker.age(at: now), snapshot.broker.fault, "start it, or check amqp.url (GAIA_AMQP_URL)"
        )
        for alarm in snapshot.broker.content?.alarms ?? [] {
            alarms.append(
                Alarm(
                    .bad, "\(alarm): all publishers are blocked.",
                    "free memory or disk space on the node; see rabbitmq-diagnostics alarms"))
        }
        if let fault = snapshot.broker.content?.managementFault {
            alarms.append(
                Alarm(
                    .warning, "The management plugin does not answer, so alarms of the broker are not shown: \(fault).",
                    "check management.url (GAIA_MANAGEMENT_URL) and the permissions of its user"))
        }
        if let overview = snapshot.ledger.content?.overview, overview.sessionsMax > 0,
            Double(overview.sessions) >= AlarmThresholds.sessionShare * Double(overview.sessionsMax)
        {
            alarms.append(
                Alarm(
                    .warning, "The database has \(overview.sessions) of \(overview.sessionsMax) connections in use.",
                    "raise max_connections, or lower database.pool_size"))
        }
        if let change = snapshot.ledger.content?.overview.timelineChange {
            alarms.append(
                Alarm(
                    .warning, change.text,
                    "jobs that have run since then can run again; enqueue missing jobs again"))
        }
        if let lost = snapshot.ledger.content?.overview.lostMessages, lost > 0 {
            alarms.append(
                Alarm(
                    .warning,
                    "The leader has recently found \(Format.jobs(lost)) without a message, and published \(lost == 1 ? "it" : "them") again.",
                    "if the broker has lost a queue, jobs that no worker had received are lost: enqueue them again"))
        }
        return alarms
    }

    private var readOnly: Alarm? {
        guard let overview = snapshot.ledger.content?.overview else { return nil }
        if overview.isStandby {
            return Alarm(
                .bad,
                "The database is a read-only standby: its data can be old, and it cannot tell which processes run.",
                "set database.url (GAIA_DATABASE_URL) to the primary, or to all hosts with target_session_attrs=read-write; "
                    + "if the primary is lost, promote a standby")
        }
        guard overview.isReadOnly else { return nil }
        return Alarm(
            .bad, "The database is read-only: new connections of workers and dispatchers cannot write.",
            "switch default_transaction_read_only off, or set database.url (GAIA_DATABASE_URL) to the primary")
    }

    // MARK: Dispatchers

    private var leadership: [Alarm] {
        guard let overview = snapshot.ledger.content?.overview else { return [] }
        var alarms: [Alarm] = []
        if overview.leader == nil {
            alarms.append(
                Alarm(
                    .bad, "There is no leader: retries and scheduled jobs are stuck.",
                    "start a dispatcher: gaia dispatcher"))
        }
        if overview.overdueSeconds >= AlarmThresholds.overdueSeconds {
            alarms.append(
                Alarm(
                    .bad,
                    "\(Format.capped(overview.overdue)) jobs are overdue, the first by \(Format.span(overview.overdueSeconds)).",
                    "check the dispatcher's log and gaia doctor"))
        }
        return alarms
    }

    // MARK: Schedules

    private var schedules: [Alarm] {
        guard let overview = snapshot.ledger.content?.overview else { return [] }
        var alarms: [Alarm] = []
        /// - Parameter what: the rest of the sentence, for one schedule and for several.
        func add(
            _ level: Alarm.Level, _ problems: [CronProblem], _ what: (String, String), _ remedy: (String) -> String
        ) {
            let names = problems.map(\.name)
            if names.count == 1 {
                alarms.append(Alarm(level, "The schedule \(names[0]) \(what.0).", remedy(names[0])))
            } else if names.count > 1 {
                alarms.append(Alarm(level, "The schedules \(Format.list(names)) \(what.1).", remedy("NAME")))
            }
        }
        let overdue = overview.schedules.filter { $0.overdueSeconds != nil }
        let late = Format.span(overdue.compactMap(\.overdueSeconds).max() ?? 0)
        add(.bad, overdue, ("is overdue by \(late)", "are overdue by up to \(late)")) { _ in
            overview.leader == nil ? "start a dispatcher: gaia dispatcher" : "check the dispatcher's log"
        }
        add(.bad, overview.schedules.filter(\.isInvalid), ("is invalid and was paused", "are invalid and were paused"))
        {
            "see gaia cron show \($0), then correct it with gaia cron put"
        }
        let waits = "waited for an earlier job for over an hour"
        add(.warning, overview.schedules.filter(\.isBehind), ("has \(waits)", "have \(waits)")) {
            "to see that job: gaia cron show \($0)"
        }
        add(.warning, overview.schedules.filter(\.isSkipping), ("has skipped a tick", "have skipped ticks")) {
            "to see why: gaia cron show \($0)"
        }
        return alarms
    }

    // MARK: Workers

    private var present: [WorkerRecord] { snapshot.ledger.content?.workers.filter { $0.state != "gone" } ?? [] }

    /// The remaining time of a worker's lease, in seconds.
    private func left(_ worker: WorkerRecord) -> Double { Double(worker.leaseMilliseconds) / 1_000 }

    private var recentlyLost: [WorkerRecord] {
        let names = Set(present.map(\.name))
        return (snapshot.ledger.content?.workers ?? []).filter {
            $0.lostSeconds.map { $0 < AlarmThresholds.lostSeconds } ?? false && !names.contains($0.name)
        }
    }

    private var workers: [Alarm] {
        guard snapshot.ledger.content != nil else { return [] }
        let shown = present.count { $0.mode != .intake }
        if shown == 0 { return [Alarm(.bad, "There are no workers: no jobs run.", "start one: gaia worker")] }
        var alarms: [Alarm] = []
        if let all = snapshot.ledger.content?.overview.workers, all > shown,
            present.count >= FleetStore.workersMax
        {
            alarms.append(
                Alarm(
                    .note,
                    "Only \(Format.count(shown)) of \(Format.count(all)) workers are shown; totals leave out the rest.",
                    "use the dashboards to see all"))
        }
        let lapsed = present.filter { $0.mode != .pull && left($0) <= 0 }
        if let longest = lapsed.map({ -left($0) }).max() {
            let whose = "The lease\(lapsed.count == 1 ? "" : "s") of \(Format.list(lapsed.map(\.name)))"
            alarms.append(
                Alarm(
                    .bad, "\(whose) expired \(Format.span(longest)) ago: other workers take over the jobs.",
                    "check the process and its host, then restart it"))
        }
        let lost = recentlyLost.filter { $0.mode != .pull }
        if let latest = lost.compactMap(\.lostSeconds).min() {
            alarms.append(
                Alarm(
                    .warning,
                    "\(Format.list(lost.map(\.name))) died \(Format.span(latest)) ago; other workers take over the jobs.",
                    "check its log and the kernel log, then restart it"))
        }
        let stalls = present.compactMap { worker in
            worker.load.compactMap(\.stalledSeconds).max().map { (name: worker.name, seconds: $0) }
        }
        if let longest = stalls.map(\.seconds).max() {
            alarms.append(
                Alarm(
                    .bad,
                    "\(Format.list(stalls.map(\.name))) received jobs but claimed none for \(Format.span(Double(longest))).",
                    "look for the reason in its log or its /health/claims, then restart it"))
        }
        let late = present.filter { $0.mode != .pull }.filter {
            left($0) > 0 && left($0) < AlarmThresholds.leaseShare * Double($0.leaseWholeMilliseconds) / 1_000
        }
        if let longest = late.map({ $0.now - $0.reported }).max() {
            alarms.append(
                Alarm(
                    .warning, "No lease renewal from \(Format.list(late.map(\.name))) for \(Format.span(longest)).",
                    "check its log and its connection to the database"))
        }
        return alarms
    }

    private var pullWorkers: [Alarm] {
        guard let ledger = snapshot.ledger.content else { return [] }
        let pauses = Pauses(ledger.pauses.map(\.scope))
        let web = present.contains { $0.mode == .intake } ? "" : "gaia web and "
        var alarms = ledger.overview.stuck.filter { !pauses.isPaused(subsystem: $0.subsystem) }.map { stuck in
            let jobs = stuck.jobs == 1 ? "1 job" : "\(Format.capped(stuck.jobs)) jobs"
            return Alarm(
                .bad,
                "Nobody can take \(jobs) of \(stuck.subsystem), up to \(Format.span(stuck.oldest / .seconds(1))) old: \(stuck.reason).",
                "start \(web)such a worker; see gaia session list")
        }
        let asking = present.filter { $0.pullStatus == "waiting" }.map(\.name)
        if !asking.isEmpty {
            let (verb, name) = asking.count == 1 ? ("waits", asking[0]) : ("wait", "NAME")
            alarms.append(
                Alarm(
                    .warning, "\(Format.list(asking)) \(verb) for a person.",
                    "gaia session show \(name), then gaia session answer \(name) TEXT"))
        }
        // Pull workers come and go, and their jobs are offered again. So this is never worse than a warning.
        let silent = (present.filter { left($0) <= 0 } + recentlyLost).filter { $0.mode == .pull }
        if !silent.isEmpty {
            alarms.append(
                Alarm(
                    .warning, "\(Format.list(silent.map(\.name))) stopped sending heartbeats; others get the jobs.",
                    "check the process and its connection to gaia web"))
        }
        return alarms
    }

    /// Problems that workers report. If several workers report the same text with different numbers, it is shown once, with the
    /// numbers of the first.
    private var notices: [Alarm] {
        var places: [String: [String]] = [:]
        var order: [(kind: String, text: String)] = []
        for worker in present {
            for load in worker.load {
                for notice in load.notices {
                    let kind = "\(load.name): \(notice.filter { !$0.isNumber })"
                    if places[kind] == nil { order.append((kind, "\(load.name): \(notice)")) }
                    places[kind, default: []].append(worker.name)
                }
            }
        }
        return order.map { Alarm(.warning, "\(Format.list(places[$0.kind] ?? [])), \($0.text)", "") }
    }

    // MARK: Queues and jobs

    private var queues: [Alarm] {
        guard let queues = snapshot.broker.content?.queues else { return [] }
        let pauses = Pauses(snapshot.ledger.content?.pauses.map(\.scope) ?? [])
        let live = present.filter { left($0) > 0 }
        let served = Set(live.flatMap(\.subsystems))
        let consumed = Set(live.filter { $0.mode != .pull }.flatMap(\.subsystems))
        var missing: [String] = []
        var alarms: [Alarm] = []
        for queue in queues {
            let subsystem = queue.subsystem
            let isServed = subsystem.map(served.contains) ?? true
            guard let ready = queue.ready, let consumers = queue.consumers else {
                if isServed { missing.append(queue.name) }
                continue
            }
            if consumers > 0 || subsystem.map(pauses.isPaused(subsystem:)) ?? false { continue }
            if queue.name == FleetBroker.enqueueQueue {
                if ready > 0 {
                    alarms.append(
                        Alarm(
                            .bad,
                            "\(queue.name) has \(Format.count(ready)) requests, but no dispatcher consumes from it.",
                            "start one: gaia dispatcher"))
                }
            } else if let subsystem, snapshot.ledger.content?.overview.pulled[subsystem] != nil {
                if ready > 0 {
                    alarms.append(
                        Alarm(
                            .bad, "\(queue.name) has \(Format.jobs(ready)), but no gaia web consumes from it.",
                            "start gaia web; if it runs, check its log"))
                }
            } else if let subsystem {
                if consumed.contains(subsystem) {
                    alarms.append(
                        Alarm(
                            .bad, "\(queue.name) has no consumer, although there are workers for \(subsystem).",
                            "check /health/broker of the workers, then restart them"))
                } else if ready > 0 {
                    let jobs = ready == 1 ? "1 job" : "\(Format.count(ready)) jobs"
                    alarms.append(
                        Alarm(
                            .bad, "\(queue.name) has \(jobs), but no worker serves \(subsystem).",
                            "start one: gaia worker, or your own service that handles these jobs"))
                }
            }
        }
        if !missing.isEmpty {
            let what = missing.count == 1 ? "Missing queue" : "Missing queues"
            alarms.append(Alarm(.bad, "\(what): \(Format.list(missing)).", "run gaia topology apply"))
        }
        if let lost = queues.first(where: { $0.name == FleetBroker.unroutableQueue })?.ready, lost > 0 {
            alarms.append(
                Alarm(
                    .warning, "gaia.unroutable has \(Format.count(lost)) jobs of subsystems without a queue.",
                    "see gaia dead list; a dispatcher handles them if its user can read the queue"))
        }
        return alarms
    }

    private var jobs: [Alarm] {
        guard let ledger = snapshot.ledger.content else { return [] }
        var alarms: [Alarm] = []
        let failing = history.rates.filter { $0.value.failed ?? 0 > 0 }.keys.sorted()
        let growth = history.recentFailures
        if growth > 0 || !failing.isEmpty {
            let what = growth > 0 ? "\(Format.jobs(growth)) failed in the last minute" : "Jobs are failing"
            let whose = failing.isEmpty ? "" : " (\(failing.joined(separator: ", ")))"
            alarms.append(Alarm(.warning, "\(what)\(whose).", "to see the causes: gaia dead list"))
        }
        if let example = ledger.overview.blockedJob {
            let count = ledger.overview.blockedJobs
            let what = count == 1 ? "\(example) is" : "\(Format.capped(count)) jobs are"
            alarms.append(
                Alarm(
                    .warning, "\(what) blocked, because an upstream job has failed.",
                    "to see why: gaia job explain \(example)"))
        }
        for pause in ledger.pauses {
            let reason = pause.reason.isEmpty ? "" : ": \(pause.reason)"
            let isFleet = pause.scope == Pauses.fleet
            alarms.append(
                Alarm(
                    .note, "\(isFleet ? "The whole fleet" : pause.scope) is paused\(reason).",
                    "to resume: gaia resume \(isFleet ? "all" : pause.scope)"))
        }
        return alarms
    }
}
