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

    /// The page that shows more, or has the button that helps.
    package struct Link: Sendable, Equatable {
        package let title, path: String
        package let query: [String: String]

        package init(_ title: String, _ path: String, _ query: [String: String] = [:]) {
            (self.title, self.path, self.query) = (title, path, query)
        }

        package static let workers = Link("Show workers", "/workers")
        package static let checks = Link("Show the checks of the deployment", "/problems")
        static let messages = Link("Show the messages", "/messages")
        static let scheduled = Link("Show scheduled jobs", "/jobs", ["state": "scheduled"])
        static func job(_ identity: String) -> Link { Link("Show the job", "/job", ["id": identity]) }
    }

    package var level: Level
    package var text: String
    /// What to do, in words. It can be empty.
    package var advice: String
    /// Terminals show the command, and pages the link.
    package var command: String
    package var link: Link
    /// If it is set, `gaia doctor` reports the alarm as this fault, in this place.
    package var fault: Fault?
    package var place: String
    /// How many jobs it is about. Within a level, larger alarms come first.
    var size = 0
    /// Set if a part of the text comes from the jobs of a type or subsystem, such as a host.
    var content: Content?

    struct Content: Equatable {
        let type, textWithout: String
    }

    package init(
        _ level: Level, _ text: String, _ advice: String = "", command: String = "", link: Link, fault: Fault? = nil,
        place: String = "fleet", size: Int = 0
    ) {
        (self.level, self.text, self.advice, self.command, self.link) = (level, text, advice, command, link)
        (self.fault, self.place, self.size) = (fault, place, size)
    }

    /// For a terminal.
    package var remedy: String { Remedy(advice, command: command).description }

    /// The text for a reader from whom some types are hidden.
    package func text(hiding isHidden: (String) -> Bool) -> String {
        guard let content, isHidden(content.type) else { return text }
        return content.textWithout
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
    /// A host is failing if this many of its jobs were discarded in the last hour. A type is failing if this many attempts, and
    /// at least half of all, were retried in the last `retryMinutes`.
    static let failuresMany = 10
    static let retryMinutes = 5
    /// The number of names in a list; the rest is only counted.
    static let namesMax = 3
}

/// Derives the alarms from a snapshot.
struct AlarmRules {
    let snapshot: FleetSnapshot
    let now: Double
    /// Seconds between refreshes.
    let interval: Double

    /// All alarms, the most severe first.
    var alarms: [Alarm] {
        // Without a writable database, processes that run look absent or dead.
        let processes =
            readOnly.map { [$0] } ?? ProcessRules(snapshot.ledger.content, snapshot.broker.content?.queues ?? []).alarms
        let all = [servers, processes, failures, deadLetters, jobs, schedules, notices].joined()
        return Alarm.Level.allCases.flatMap { level in all.filter { $0.level == level }.sorted { $0.size > $1.size } }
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
            let text = "The \(name) does not answer, \(since)\(fault.map { ": \($0)" } ?? "")."
            alarms.append(Alarm(.bad, text, remedy, link: .checks))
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
                    "free memory or disk space on the node", command: "see rabbitmq-diagnostics alarms", link: .checks))
        }
        if let fault = snapshot.broker.content?.managementFault {
            alarms.append(
                Alarm(
                    .warning, "The management plugin does not answer, so alarms of the broker are not shown: \(fault).",
                    "check management.url (GAIA_MANAGEMENT_URL) and the permissions of its user", link: .checks))
        }
        if let overview = snapshot.ledger.content?.overview, overview.sessionsMax > 0,
            Double(overview.sessions) >= AlarmThresholds.connectionShare * Double(overview.sessionsMax)
        {
            alarms.append(
                Alarm(
                    .warning, "The database has \(overview.sessions) of \(overview.sessionsMax) connections in use.",
                    "raise max_connections, or lower database.pool_size", link: .checks))
        }
        if let change = snapshot.ledger.content?.overview.timelineChange {
            alarms.append(
                Alarm(
                    .warning, change.text,
                    "jobs that have run since then can run again; enqueue missing jobs again",
                    link: Alarm.Link("Show jobs", "/jobs")))
        }
        if let lost = snapshot.ledger.content?.overview.lostMessages, lost > 0 {
            alarms.append(
                Alarm(
                    .warning,
                    "The leader has recently found \(Format.jobs(lost)) without a message, and published \(lost == 1 ? "it" : "them") again.",
                    "if the broker has lost a queue, jobs that no worker had received are lost: enqueue them again",
                    link: .checks))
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
                    + "if the primary is lost, promote a standby", link: .checks)
        }
        guard overview.isReadOnly else { return nil }
        return Alarm(
            .bad, "The database is read-only: new connections of workers and dispatchers cannot write.",
            "switch default_transaction_read_only off, or set database.url (GAIA_DATABASE_URL) to the primary",
            link: .checks)
    }

    // MARK: Schedules

    private var schedules: [Alarm] {
        guard let overview = snapshot.ledger.content?.overview else { return [] }
        var alarms: [Alarm] = []
        /// - Parameter what: the rest of the sentence, for one schedule and for several.
        func add(_ level: Alarm.Level, _ problems: [CronProblem], _ what: (String, String), _ advice: String = "") {
            let names = problems.map(\.name)
            guard let first = names.first else { return }
            let isOne = names.count == 1
            alarms.append(
                Alarm(
                    level,
                    isOne ? "The schedule \(first) \(what.0)." : "The schedules \(Format.list(names)) \(what.1).",
                    advice, command: "see gaia cron show \(isOne ? first : "NAME")",
                    link: isOne
                        ? .init("Show the schedule", "/schedules", ["name": first])
                        : .init("Show schedules", "/schedules"),
                    size: problems.map(\.failures).reduce(0, +)))
        }
        let overdue = overview.schedules.filter { $0.overdueSeconds != nil }
        let late = Format.span(overdue.compactMap(\.overdueSeconds).max() ?? 0)
        add(
            .bad, overdue, ("is overdue by \(late)", "are overdue by up to \(late)"),
            overview.leader == nil ? "start a dispatcher" : "check the dispatcher's log")
        add(
            .bad, overview.schedules.filter(\.isInvalid), ("is invalid and was paused", "are invalid and were paused"),
            "correct it")
        let failing = overview.schedules.filter { $0.failures > 0 }
        let runs = failing.first.map { $0.failures == 1 ? "run" : "\(Format.count($0.failures)) runs" } ?? ""
        add(
            .warning, failing,
            ("is failing: its last \(runs) did not succeed", "are failing: their last runs did not succeed"))
        let waits = "waited for an earlier job for over an hour"
        add(.warning, overview.schedules.filter(\.isBehind), ("has \(waits)", "have \(waits)"))
        add(.warning, overview.schedules.filter(\.isSkipping), ("has skipped a tick", "have skipped ticks"))
        return alarms
    }

    // MARK: Failures

    /// One alarm for each type whose jobs are discarded or mostly retried.
    private var failures: [Alarm] {
        guard let ledger = snapshot.ledger.content else { return [] }
        let discarded = ledger.failures.jobsByType.sorted { $0.key < $1.key }.map { type, count -> Alarm in
            let jobs = "\(ledger.failures.isComplete ? "" : "At least ")\(Format.jobs(count))"
            var alarm = Alarm(
                .warning, "\(jobs) of \(type) \(count == 1 ? "was" : "were") discarded in the last hour.",
                command: "to see the causes: gaia dead list \(type)",
                link: .init("Show the causes", "/failures", ["type": type]), size: count)
            let hosts = failingHosts(of: type).prefix(AlarmThresholds.namesMax).joined(separator: ", ")
            if hosts.isEmpty { return alarm }
            alarm.content = .init(type: type, textWithout: "\(alarm.text) Calls to (hidden) have failed.")
            alarm.text += " Calls to \(hosts) have failed."
            return alarm
        }
        let retried = ledger.attempts.sorted { $0.key < $1.key }.compactMap { type, counts -> Alarm? in
            guard counts.retried >= max(AlarmThresholds.failuresMany, counts.ended) else { return nil }
            return Alarm(
                .warning,
                "\(Format.count(counts.retried)) of \(Format.count(counts.retried + counts.ended)) attempts of \(type) "
                    + "led to a retry in the last \(AlarmThresholds.retryMinutes) minutes.",
                // In any state: they may have succeeded or been discarded since.
                command: "to see its latest jobs: gaia job list --type \(type)",
                link: .init("Show its latest jobs", "/jobs", ["type": type]), size: counts.retried)
        }
        return discarded + retried
    }

    /// Hosts with many discarded jobs, the worst first. Workers report open circuits as ``notices``.
    private func failingHosts(of type: String) -> [String] {
        var seen: Set<String> = []
        return (snapshot.ledger.content?.failures.causes ?? [])
            .filter { $0.type == type && $0.lastHour >= AlarmThresholds.failuresMany }
            .map(\.host).filter { !$0.isEmpty && seen.insert($0).inserted }
    }

    private var deadLetters: [Alarm] {
        let queue = snapshot.broker.content?.queues.first { $0.name == FleetBroker.deadQueue }
        guard let count = queue?.ready, count > 0 else { return [] }
        return [
            Alarm(
                .warning, "\(count == 1 ? "1 message is" : "\(Format.count(count)) messages are") dead-lettered.",
                "replay or drop \(count == 1 ? "it" : "them")", command: "see gaia dead list", link: .messages,
                size: count)
        ]
    }

    // MARK: Workers and jobs

    /// Problems that workers report. If several workers report the same text with different numbers, it is shown once, with the
    /// numbers of the first.
    private var notices: [Alarm] {
        var places: [String: [String]] = [:]
        var order: [(kind: String, subsystem: String, notice: String)] = []
        for worker in snapshot.ledger.content?.present ?? [] {
            for load in worker.load {
                for notice in load.notices {
                    let kind = "\(load.name): \(notice.split(separator: " ").filter { !$0.allSatisfy(\.isNumber) })"
                    if places[kind] == nil { order.append((kind, load.name, notice)) }
                    places[kind, default: []].append(worker.name)
                }
            }
        }
        return order.map { kind, subsystem, notice in
            let place = "\(Format.list(places[kind] ?? [])), \(subsystem)"
            var alarm = Alarm(.warning, "\(place): \(notice)", link: .workers)
            if notice != SubsystemNotice.sharedUser {
                alarm.link = .init("Show \(subsystem)", "/type", ["name": subsystem])
                alarm.size = AlarmThresholds.failuresMany
                alarm.content = .init(type: subsystem, textWithout: "\(place): (hidden)")
            }
            return alarm
        }
    }

    private var jobs: [Alarm] {
        guard let ledger = snapshot.ledger.content else { return [] }
        var alarms: [Alarm] = []
        if let example = ledger.overview.indeterminateJob {
            let count = ledger.overview.indeterminateJobs
            alarms.append(
                Alarm(
                    .warning, "\(count == 1 ? "\(example) is" : "\(Format.capped(count)) jobs are") indeterminate.",
                    "find out whether \(count == 1 ? "it" : "each") took effect, then resolve it",
                    command: "see gaia job explain \(example)",
                    link: count == 1 ? .job(example) : .init("Show the jobs", "/failures"), size: count))
        }
        if let example = ledger.overview.blockedJob {
            let count = ledger.overview.blockedJobs
            let what = count == 1 ? "\(example) is" : "\(Format.capped(count)) jobs are"
            alarms.append(
                Alarm(
                    .warning, "\(what) blocked, because an upstream job has not succeeded.",
                    command: "to see why: gaia job explain \(example)", link: .job(example), size: count))
        }
        for backlog in ledger.backlogs {
            guard let key = backlog.blockingKey else { continue }
            let (name, count) = (backlog.subsystem.name, backlog.blockedGroups)
            let what =
                count == 1
                ? "A group of \(name) is blocked, because \(name)/\(key) has not succeeded."
                : "\(Format.capped(count)) groups of \(name) are blocked, because their first jobs have not succeeded."
            alarms.append(
                Alarm(
                    .warning, what, "replay or skip", command: "see gaia backlog list \(name)",
                    link: .init("Show the backlog", "/backlog"), size: count))
        }
        for pause in ledger.pauses {
            let reason = pause.reason.isEmpty ? "" : ": \(pause.reason)"
            let isFleet = pause.scope == Pauses.fleet
            alarms.append(
                Alarm(
                    .note, "\(isFleet ? "The whole fleet" : pause.scope) is paused\(reason).",
                    command: "to resume: gaia resume \(isFleet ? "all" : pause.scope)",
                    link: .init("Show pauses", "/types")))
        }
        return alarms
    }
}
