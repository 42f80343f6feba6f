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
    /// If it is set, `gaia doctor` reports the alarm as this fault, in this place.
    package var fault: Fault?
    package var place: String

    package init(_ level: Level, _ text: String, _ remedy: String, fault: Fault? = nil, place: String = "fleet") {
        (self.level, self.text, self.remedy, self.fault, self.place) = (level, text, remedy, fault, place)
    }
}

/// The values at which something becomes an alarm.
package enum AlarmThresholds {
    /// A server counts as silent if its last answer is older than this many refreshes and this many seconds.
    static let silentRefreshes = 3.0
    static let silentSeconds = 3.0
    static let overdueSeconds = 60.0
    /// The share of the database's connections that are in use.
    package static let connectionShare = 0.8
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
        let processes =
            readOnly.map { [$0] } ?? ProcessRules(snapshot.ledger.content, snapshot.broker.content?.queues ?? []).alarms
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
            Double(overview.sessions) >= AlarmThresholds.connectionShare * Double(overview.sessionsMax)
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
            "see gaia cron show \($0), then correct it with gaia cron set"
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

    // MARK: Workers and jobs

    /// Problems that workers report. If several workers report the same text with different numbers, it is shown once, with the
    /// numbers of the first.
    private var notices: [Alarm] {
        var places: [String: [String]] = [:]
        var order: [(kind: String, text: String)] = []
        for worker in snapshot.ledger.content?.present ?? [] {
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
        for backlog in ledger.backlogs {
            guard let key = backlog.blockingKey else { continue }
            let (name, count) = (backlog.subsystem.name, backlog.blockedGroups)
            let what =
                count == 1
                ? "A group of \(name) is blocked, because \(name)/\(key) has failed."
                : "\(Format.capped(count)) groups of \(name) are blocked, because their first jobs have failed."
            alarms.append(Alarm(.warning, what, "replay or skip; to see the jobs: gaia backlog list \(name)"))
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
