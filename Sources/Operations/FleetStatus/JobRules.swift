import FleetBroker
import FleetModel
import FleetStore
import SchedulesCapability

/// The rules for schedules, failures and jobs that wait.
extension Rules {
    // MARK: Schedules

    func schedules() {
        guard let overview = ledger?.overview else { return }
        /// - Parameter what: the rest of the sentence, for one schedule and for several.
        func report(
            _ level: Alarm.Level, _ problems: [CronProblem], _ what: (String, String), _ advice: String = "",
            fix: String? = nil
        ) {
            let names = problems.map(\.name)
            guard let first = names.first else { return }
            let isOne = names.count == 1
            add(
                level,
                isOne ? "The schedule \(first) \(what.0)." : "The schedules \(Format.list(names)) \(what.1).",
                advice, command: fix ?? "see \(shell: "gaia cron show \(first)")", isFix: fix != nil,
                link: isOne
                    ? .init("Show the schedule", "/schedules", ["name": first])
                    : .init("Show schedules", "/schedules"),
                size: problems.map(\.failures).reduce(0, +))
        }
        let overdue = overview.schedules.filter { $0.overdueSeconds != nil }
        let late = Format.span(overdue.compactMap(\.overdueSeconds).max() ?? 0)
        report(
            .bad, overdue, ("is overdue by \(late)", "are overdue by up to \(late)"),
            overview.leader == nil ? "start a dispatcher" : "check the dispatcher's log",
            fix: overview.leader == nil ? "gaia dispatcher" : nil)
        report(
            .bad, overview.schedules.filter(\.isInvalid), ("is invalid and was paused", "are invalid and were paused"),
            "correct it")
        let failing = overview.schedules.filter { $0.failures > 0 }
        let runs = failing.first.map { $0.failures == 1 ? "run" : "\(Format.count($0.failures)) runs" } ?? ""
        report(
            .warning, failing,
            ("is failing: its last \(runs) did not succeed", "are failing: their last runs did not succeed"))
        let waits = "waited for an earlier run for over an hour"
        report(.warning, overview.schedules.filter(\.isBehind), ("has \(waits)", "have \(waits)"))
        report(.warning, overview.schedules.filter(\.isSkipping), ("has skipped a tick", "have skipped ticks"))
        let undeclared = overview.schedules.filter(\.isUndeclared)
        report(
            .warning, undeclared,
            ("still runs, but no live worker declares it", "still run, but no live worker declares them"),
            "declare it again, or remove it", fix: undeclared.first.map { "\(shell: "gaia cron remove \($0.name)")" })
        report(
            .warning, overview.schedules.filter(\.hasLostToken),
            (
                "still runs, but its token has expired or is gone",
                "still run, but their tokens have expired or are gone"
            ),
            "set it again with a valid token, or remove it")
    }

    // MARK: Failures

    /// An alarm for each type whose jobs are discarded or mostly retried.
    func failures() {
        guard let ledger else { return }
        found += ledger.failures.jobsByType.sorted { $0.key < $1.key }.map { type, count -> Alarm in
            let jobs = "\(ledger.failures.isComplete ? "" : "At least ")\(Format.jobs(count))"
            var alarm = Alarm(
                .warning, "\(jobs) of \(type) \(count == 1 ? "was" : "were") discarded in the last hour.",
                command: "to see the causes: \(shell: "gaia dead list \(type)")",
                link: .init("Show the causes", "/failures", ["type": type]), size: count,
                summary: .init(
                    "Jobs of # types were discarded in the last hour",
                    "\(type) (\(Format.count(count))\(ledger.failures.isComplete ? "" : "+"))",
                    command: "to see the causes: gaia dead list", link: .init("Show the causes", "/failures")))
            let hosts = failingHosts(of: type).prefix(Thresholds.namesMax).joined(separator: ", ")
            if hosts.isEmpty { return alarm }
            alarm.content = .init(types: [type], textWithout: "\(alarm.text) Calls to (hidden) have failed.")
            alarm.summary?.detail = " with calls to \(hosts)"
            alarm.text += " Calls to \(hosts) have failed."
            return alarm
        }
        for (type, counts) in ledger.attempts.sorted(by: { $0.key < $1.key })
        where counts.retried >= max(Thresholds.failuresMany, counts.ended) {
            add(
                .warning,
                "\(Format.count(counts.retried)) of \(Format.count(counts.retried + counts.ended)) attempts of \(type) "
                    + "led to a retry in the last \(Thresholds.retryMinutes) minutes.",
                // In any state: they may have succeeded or been discarded since.
                command: "to see its latest jobs: \(shell: "gaia job list --type \(type)")",
                link: .init("Show its latest jobs", "/jobs", ["type": type]), size: counts.retried,
                summary: .init(
                    "Most attempts of # types led to a retry in the last \(Thresholds.retryMinutes) minutes",
                    "\(type) (\(Format.count(counts.retried)))",
                    link: .init("Show the types", "/type", ["period": "hour"])))
        }
    }

    /// These jobs have succeeded, so no list of failures has them. But whoever reads their outputs gets an error.
    func missingOutputs() {
        for missing in ledger?.overview.missingOutputs ?? [] {
            let (type, job) = (missing.type, missing.latest)
            add(
                .warning,
                "\(Format.jobs(missing.jobs)) of \(type) succeeded in the last hour with an output that could not be stored.",
                command: "to see why: \(shell: "gaia job show \(job)")", link: .job("\(job)"), size: missing.jobs,
                summary: .init(
                    "Jobs of # types succeeded in the last hour with outputs that could not be stored",
                    "\(type) (\(Format.count(missing.jobs)))"))
        }
    }

    /// Hosts with many discarded jobs, the worst first. Workers report open circuits as ``notices()``.
    private func failingHosts(of type: String) -> [String] {
        var seen: Set<String> = []
        return (ledger?.failures.causes ?? [])
            .filter { $0.type == type && $0.lastHour >= Thresholds.failuresMany }
            .map(\.host).filter { !$0.isEmpty && seen.insert($0).inserted }
    }

    // MARK: Workers and jobs

    /// Problems that workers report. If several workers report the same problem, it is shown once, with the text of the first.
    func notices() {
        var places: [[String]: [String]] = [:]
        var order: [(problem: [String], subsystem: String, notice: SubsystemNotice)] = []
        for worker in ledger?.present ?? [] {
            for load in worker.load {
                for notice in load.notices {
                    let problem = [load.name] + notice.problem
                    if places[problem] == nil { order.append((problem, load.name, notice)) }
                    places[problem, default: []].append(worker.name)
                }
            }
        }
        for (problem, subsystem, notice) in order {
            report(notice, of: subsystem, on: Format.list(places[problem] ?? []))
        }
    }

    private func report(_ notice: SubsystemNotice, of subsystem: String, on workers: String) {
        let place = "\(workers), \(subsystem)"
        switch notice.kind {
        case .noQueue:
            let queue = FleetBroker.jobsQueue(subsystem)
            add(
                .bad, "\(workers) cannot consume from \(queue): \(notice.detail ?? notice.text)",
                "check that the queue exists, that most of its nodes run, and that the worker's user can read it",
                command: "see \(shell: "rabbitmq-queues quorum_status \(queue)")", link: .checks,
                fault: .queueUnavailable, place: "queue \(queue)")
        case .blockedThreads:
            add(
                .bad, "\(workers): \(notice.text), so its sleeps, its timers and a shutdown wait.",
                "cancel its job that does this in Task or Task.detached, and do that work in the handler itself",
                link: .workers)
        case .stuckDecoding:
            var alarm = Alarm(
                .bad, "\(place): \(notice.text). The jobs behind it wait.",
                "kill and restart that worker; when this payload has stopped four workers, it is rejected",
                link: .workers)
            alarm.content = .init(types: [subsystem], textWithout: "\(place): decoding a payload does not end.")
            found.append(alarm)
        case .undecodableJob:
            var alarm = Alarm(
                .bad, "\(place): \(notice.text). They wait.",
                "deploy workers that accept their payloads, or cancel these jobs", link: .workers)
            alarm.content = .init(
                types: [subsystem], textWithout: "\(place): no worker can decode some jobs. They wait.", isQuote: true)
            found.append(alarm)
        case .lockedJob, .refusedJob:
            let isLock = notice.kind == .lockedJob
            let suspect = isLock ? ledger?.overview.oldestJobWriter : nil
            let cause = suspect.map { " The oldest transaction that has touched jobs is in \($0)." } ?? ""
            var alarm = Alarm(
                .bad, "\(place): \(notice.text).\(cause)",
                isLock
                    ? "wait for that transaction, or look it up in pg_stat_activity and end it"
                    : "find its cause in the database's log, such as a trigger of yours; keep the fleet's own triggers",
                link: .workers)
            // The error of a trigger can quote a payload.
            let what = isLock ? "another transaction keeps jobs locked" : "the database refuses jobs"
            alarm.content = .init(
                types: [subsystem], textWithout: "\(place): \(what), such as (hidden).\(cause)", isQuote: !isLock)
            found.append(alarm)
        case .sharedUser:
            add(
                .warning, "\(place): \(notice.text).",
                "start the worker as root with process.user = separate, or run process jobs on a separate worker",
                link: .workers, fault: .programUserShared, place: "worker \(workers)")
        case .unconfined:
            add(
                .warning, "\(place): \(notice.text).", "use Linux 5.19 or later, with Landlock on", link: .workers,
                fault: .programUnconfined, place: "worker \(workers)")
        case .freeArguments:
            add(
                .note,
                "\(place): \(notice.text). Many programs can then run any code, with the job's files and all that the command allows.",
                "give each a template of its arguments, or let only trusted producers use it: docs/security.md",
                link: .workers, fault: .programArgumentsFree, place: "worker \(workers)")
        case .plain, .circuitOpen, .circuitHalfOpen, .failingCalls:
            var alarm = Alarm(
                .warning, "\(place): \(notice.text)", link: .init("Show \(subsystem)", "/type", ["name": subsystem]),
                size: Thresholds.failuresMany,
                summary: .init("Workers report # similar problems of \(subsystem)", workers))
            alarm.summary?.detail = " (\(notice.text))"
            alarm.summary?.kind = notice.family
            alarm.content = .init(types: [subsystem], textWithout: "\(place): (hidden)")
            found.append(alarm)
        }
    }

    func jobs() {
        guard let ledger else { return }
        for worker in ledger.present {
            guard let example = worker.notStopping.first else { continue }
            let count = worker.notStopping.count
            let what =
                count == 1
                ? "The handler of \(example) does not stop" : "The handlers of \(Format.jobs(count)) do not stop"
            add(
                .warning, "\(what) on \(worker.name).", "restart that worker",
                command: "see \(shell: "gaia job explain \(example)")", link: .job(example), size: count,
                summary: .init("Handlers do not stop on # workers", "\(worker.name) (\(example))", link: .workers))
        }
        for pause in ledger.pauses {
            let reason = pause.reason.isEmpty ? "" : ": \(pause.reason)"
            let isFleet = pause.scope == Pauses.fleet
            add(
                .note, "\(isFleet ? "The whole fleet" : pause.scope) is paused\(reason).",
                command: "to resume: \(shell: "gaia resume \(isFleet ? "all" : pause.scope)")",
                link: .init("Show pauses", "/types"),
                summary: isFleet
                    ? nil
                    : .init(
                        "# types or subsystems are paused", pause.scope + (reason.isEmpty ? "" : " (\(pause.reason))")))
        }
    }
}

// A user's subsystem gives us only text. So for plain notices, the wording is the only way to avoid showing one problem many times.
extension SubsystemNotice {
    /// Equal for notices that report the same problem. Plain ones can differ in numbers.
    fileprivate var problem: [String] {
        guard kind == .plain else { return [kind.rawValue, subject ?? ""] }
        let words: [Substring] = text.split(separator: " ").filter { !$0.allSatisfy(\.isNumber) }
        return [kind.rawValue, words.joined(separator: " ")]
    }

    /// Equal for notices that say the same about different subjects. Plain ones can differ in words such as `api.example.org:443`.
    fileprivate var family: String {
        guard kind == .plain else { return kind.rawValue }
        let words: [Substring] = text.split(separator: " ").filter { $0.allSatisfy(\.isLetter) }
        return "\(kind.rawValue) \(words.joined())"
    }
}
