import FleetBroker
import FleetModel
import FleetOperator
import FleetStore
import WorkflowsCapability

/// The state of a job and the reason for it.
package struct JobExplanation: Codable, Sendable {
    package struct Event: Codable, Sendable {
        package let at: String
        package let what: String
    }

    let job: String
    /// One word, for scripts.
    package let cause: String
    package let sentence: String
    package let timeline: [Event]

    package init(job: String, cause: String, sentence: String, timeline: [Event]) {
        (self.job, self.cause, self.sentence, self.timeline) = (job, cause, sentence, timeline)
    }

    package var text: PrintableText {
        var lines: [PrintableText] = ["  \(sentence)"]
        if ["waiting-for-jobs", "blocked"].contains(cause) {
            lines.append("  To see its workflow: \(shell: "gaia job tree \(job)")")
        }
        lines += timeline.map { "    \($0.at)  \($0.what)" }
        // The timeline has the job's errors, steps and signals. A command in them is our advice only if it is about this job.
        let quoted = timeline.flatMap { SuggestedCommands.parts(of: PrintableText.escaped($0.what)) }
        let own: ShellCommand = "\(job)"
        let details = lines.joined(separator: "\n").withCommandsApart { command in
            let start = SuggestedCommands.unquotedStart(of: command)
            let values = command.dropFirst("gaia job ".count).drop { $0 != " " }
            let isAboutJob = command.hasPrefix("gaia job ") && "\(values) ".hasPrefix(" \(own) ")
            if isAboutJob { return false }
            return start == command ? quoted.contains(.command(command)) : timeline.contains { $0.what.contains(start) }
        }
        return "\(job)\n\(details)"
    }
}

/// Says in one sentence what a job waits for, and lists what happened to it.
package struct JobExplainer: Sendable {
    let store: FleetStore
    let parts: StatusParts
    private let level: JobAccess.Level
    /// False for pages, which have links and buttons instead.
    package var namesCommands = true
    private let queueStatus: @Sendable (String) async throws -> BrokerSnapshot.Queue?

    /// - Parameters:
    ///   - level: what the reader sees of the texts that come from the job or its producer, such as error messages and progress notes.
    ///   - queueStatus: returns nil if the broker does not answer.
    package init(
        store: FleetStore, parts: StatusParts, level: JobAccess.Level = .whole,
        queueStatus: @escaping @Sendable (String) async throws -> BrokerSnapshot.Queue?
    ) {
        (self.store, self.parts) = (store, parts)
        (self.level, self.queueStatus) = (level, queueStatus)
    }

    /// - Parameter listsSteps: whether the timeline has the job's steps and signals.
    package func explain(_ record: JobRecord, _ job: JobDiagnostics, listsSteps: Bool = true) async throws
        -> JobExplanation
    {
        let (cause, sentence) = try await verdict(record, job)
        let removal = record.areDetailsRemoved ? "Retention has removed its payload, output, steps and log." : ""
        var progress = ""
        if job.state == .scheduled || job.state == .retrying, let fraction = job.progressFraction {
            let note = job.progressNote.flatMap(level.shown).map { " (\($0.defused))" } ?? ""
            progress = "Its last progress was \(Format.percent(Double(fraction) ?? 0))\(note)."
        }
        let hasStopped = ["discarded", "cancelled", "indeterminate"].contains(cause)
        let next = try await hasStopped ? advice.text(for: record.identity) : ""
        let all = timeline(record, job) + (listsSteps ? events(of: record) : [])
        return JobExplanation(
            job: "\(record.identity)", cause: cause,
            sentence: Self.joined([
                sentence, progress, job.state.isFinal ? undone(record) : "", next, removal,
                blockedGroup(record.identity, job),
            ]),
            timeline: all.sorted { $0.at < $1.at })
    }

    private func verdict(_ record: JobRecord, _ job: JobDiagnostics) async throws -> Verdict {
        if let key = job.replacedBy, job.state.isFinal {
            return (
                "replaced",
                "It was replaced by \(record.identity.subsystem)/\(key.defused), and has the result of that job: \(job.state.rawValue)."
            )
        }
        switch job.state {
        case .succeeded:
            let lack = record.outputError.map { " Its output was not stored: \(quoted($0)).".defused } ?? ""
            return ("succeeded", "It succeeded\(by(job)) in attempt \(job.attempt).\(lack)")
        case .discarded where job.attempt == 0 && errors(record).last?["code"]?.string == "expired":
            return ("discarded", "It expired before a worker started it.")
        case .discarded where job.claimedAt == nil:
            return ("discarded", "No worker could run it: \(closed(lastError(record)))")
        case .discarded:
            let count = job.attempt == 0 ? "" : " after \(Format.attempt(job.attempt, of: job.attemptsMax)) attempts"
            return ("discarded", "It was discarded\(count): \(closed(lastError(record)))")
        case .cancelled:
            let reason = lastError(record)
            // Whoever cancels a job can give any reason. We look at it only to avoid saying "cancelled" twice.
            return ("cancelled", "It was \(reason.hasPrefix("cancelled ") ? "" : "cancelled: ")\(closed(reason))")
        case .indeterminate:
            if let stopped = try await store.stoppedJob(record.identity), let obstacle = StepObstacle(stopped) {
                // Its error is long, and the timeline has it.
                if case .undecodable = obstacle {
                    return ("indeterminate", "It has stopped, because \(obstacle.text.defused).")
                }
                let start = stopped.isWindingDown ? "It cannot finish winding down" : "It has stopped before a new step"
                return ("indeterminate", "\(start), because \(obstacle.text.defused): \(closed(lastError(record)))")
            }
            let step = record.summary.steps.first(where: \.isStarted).map {
                "Its step '\($0.name.defused)' began at \($0.startedAt), has no result, and must not be repeated."
            }
            return (
                "indeterminate",
                step ?? "It may have taken effect, and it is not safe to retry: \(closed(lastError(record)))"
            )
        case _ where try await store.overview().isStandby:
            return (
                "standby",
                "Its state is \(job.state.rawValue) on a read-only standby, which cannot tell why. Connect to the primary."
            )
        case _ where record.endsAs != nil || job.isUndoing: return try await windingDown(record, job)
        case .running:
            if let owner = job.owner, owner.isOwner { return try await running(record.identity, job, on: owner) }
            let next = job.isRepeatable ? "runs again" : "becomes indeterminate"
            return (
                "worker-lost",
                "Attempt \(job.attempt)\(by(job)) was lost with its worker. The job \(next) when another worker takes it. "
                    + (try await waiting(record, job)).sentence
            )
        case .scheduled where job.waitsForJobs: return try await upstream(of: record.identity)
        case .scheduled, .retrying, .queued: return try await waiting(record, job)
        }
    }

    var advice: RetryAdvice { RetryAdvice(store: store, namesCommands: namesCommands) }

    /// The part of a sentence that gives a command.
    func command(_ text: String, else other: String = "") -> String { namesCommands ? text : other }

    /// Joins sentences. A period after a command would be pasted with it, so a semicolon follows a sentence that has none.
    static func joined(_ sentences: [String]) -> String {
        sentences.filter { !$0.isEmpty }.reduce("") { text, next in
            if text.isEmpty { return next }
            return text.hasSuffix(".")
                ? "\(text) \(next)" : "\(text); \(next.prefix(1).lowercased())\(next.dropFirst())"
        }
    }

    func shown(_ name: String) -> String { level >= .masked ? name.defused : ViewerMask.hidden }

    /// The same for a free text, which viewers do not see.
    func quoted(_ text: String) -> String { level.shown(text) ?? ViewerMask.hidden }

    private func by(_ job: JobDiagnostics) -> String { job.owner.map { " on \($0.name)" } ?? "" }

    func running(_ identity: JobIdentity, _ job: JobDiagnostics, on owner: JobDiagnostics.Owner) async throws
        -> Verdict
    {
        if owner.isNotStopping {
            return (
                "not-stopping",
                "Its handler on \(owner.name) was asked to stop, and still runs. The job keeps its slot and its group "
                    + "until the handler ends. To end it, restart \(owner.name)."
            )
        }
        if let request = job.cancelRequest {
            return (
                "cancelling",
                "It is running on \(owner.name) and was cancelled at \(request.at): \(quoted(request.reason))."
            )
        }
        if !owner.isConnected {
            return (
                "worker-silent",
                "It is running on \(owner.name), which has lost its connection to the fleet. If it does not reconnect "
                    + "soon, \(job.isRepeatable ? "another worker runs the job" : "the job becomes indeterminate")."
            )
        }
        if let verdict = try await verdictOfFeature(identity, job) { return verdict }
        if let lock = job.awaitedLock {
            let holder =
                lock.holder.map { "held by \($0)\(lock.worker.map { " on \($0)" } ?? "")".defused } ?? "just released"
            return (
                "waiting-for-lock",
                "It is running on \(owner.name) and waits for the lock '\(shown(lock.name))', \(holder)."
            )
        }
        var sentence = "It is running on \(owner.name), attempt \(Format.attempt(job.attempt, of: job.attemptsMax))"
        if let fraction = job.progressFraction {
            let note = job.progressNote.flatMap(level.shown).map { " (\($0.defused))" } ?? ""
            sentence += ", \(Format.percent(Double(fraction) ?? 0)) done\(note)"
        }
        if let locks = job.heldLocks { sentence += ", holding \(shown(locks))" }
        if job.waiters > 0 { sentence += "; \(job.waiters) duplicates wait for its result" }
        return ("running", sentence + ".")
    }

    func waiting(_ record: JobRecord, _ job: JobDiagnostics) async throws -> Verdict {
        if let verdict = try await stepWait(record, job) { return verdict }
        if let pause = job.pause, job.place?.state != .replaced {
            let reason = pause.reason.isEmpty ? "" : " (\(pause.reason.defused))"
            let scope = pause.scope == Pauses.fleet ? "all" : pause.scope
            return (
                "paused",
                "\(Pauses.text(pause.scope)) has been paused since \(pause.since)\(reason).\(command(" To resume: \(shell: "gaia resume \(scope)")"))"
            )
        }
        if let place = job.place, let verdict = try await backlog(record.identity, job, place) { return verdict }
        let leads = try await store.leader()?.leads == true
        let orphan = leads ? "" : " There is no leader to publish it: start gaia dispatcher"
        if let wait = job.wait, wait > .zero, let time = job.notBefore {
            let pause =
                wait < .seconds(100) ? "\(Format.tenths(wait / .seconds(1))) s" : Format.span(wait / .seconds(1))
            // Only the state tells why the job waits. Its last error can be older than a snooze, or an operator's note.
            guard job.state == .retrying else {
                return ("scheduled", "It is scheduled to run in \(pause), at \(time).\(orphan)")
            }
            let isThrottled = errors(record).last?["kind"]?.string == "throttled"
            let next =
                "\(nextAttempt(record, job)) is in \(pause), at \(time), because "
                + "\(isThrottled ? "it was rate limited" : "it failed"): \(closed(lastError(record)))"
            return (isThrottled ? "rate-limited" : "retrying", Self.joined([next, String(orphan.dropFirst())]))
        }
        if job.scheduledReason != nil, !leads { return ("no-leader", "It is due.\(orphan)") }
        if job.scheduledReason != nil, try await isFair(record.identity.subsystem) {
            return (
                "due", "It is due. The leader adds it to the backlog now, unless an open transaction has locked it."
            )
        }
        let queue = try await queue(record.identity.subsystem)
        if job.scheduledReason != nil, queue.cause == "queued" {
            return (
                "due",
                job.state == .running
                    ? "The leader will publish it."
                    : "It is due. The leader publishes it now, unless an open transaction has locked it."
            )
        }
        guard job.scheduledReason == nil else { return (queue.cause, "It is due. \(queue.sentence)") }
        if job.isMessageLost {
            return ("message-lost", "Its message is lost.\(leads ? " The leader will publish it again." : orphan)")
        }
        let seen =
            job.messageSeenAt.map { "It has waited for its message since \($0) or earlier." }
            ?? "It waits for its message."
        let check =
            leads
            ? "If its message is lost, the leader publishes it again."
            : "No dispatcher leads, so a lost message is not replaced: start gaia dispatcher"
        return (queue.cause, Self.joined([seen, queue.sentence, check]))
    }

    private func isFair(_ subsystem: String) async throws -> Bool {
        try await store.subsystemRecords().contains { $0.name == subsystem && $0.mode == .fair }
    }

    /// What a job waits for that names other jobs in `after`.
    private func upstream(of job: JobIdentity) async throws -> Verdict {
        let (groups, total) = try await store.related(to: job, upstream: true)
        let orphan =
            try await store.leader()?.leads == true ? "" : "There is no leader to release it: start gaia dispatcher"
        func verdict(_ cause: String, _ sentence: String) -> Verdict { (cause, Self.joined([sentence, orphan])) }
        if let reason = try await blockage(groups.first) {
            return verdict("blocked", "It is blocked, because \(reason)")
        }
        if let (cause, next) = try await store.holdingUpstream(of: job, isBlocking: true) {
            let reason =
                try await blockage(store.related(to: next, upstream: true).groups.first)
                ?? "\(cause.defused) cannot go on without an operator.\(command(" See: \(shell: "gaia job explain \(cause)")"))"
            return verdict("blocked", "It is blocked\(next == job ? "" : " behind \(next.defused)"), because \(reason)")
        }
        let open = groups.filter { group in
            let hasStopped =
                ["dead-lettered", "blocked"].contains(group.state) || JobState(rawValue: group.state)?.isFinal == true
            return group.state != "succeeded" && !(group.always && hasStopped)
        }
        guard let first = open.first, let example = first.examples.first else {
            if let (cause, next) = try await store.holdingUpstream(of: job, isBlocking: false), next != job {
                return verdict(
                    "waiting-for-jobs",
                    "It runs last, and \(cause.defused) can still run before it.\(command(" See: \(shell: "gaia job explain \(cause)")"))"
                )
            }
            return verdict("due", "The jobs that it waited for have ended; the dispatcher will release it.")
        }
        let state =
            first.state == "absent"
            ? "not in the ledger: it may be in a queue. "
                + "If it does not arrive within a week\(example.key.hasPrefix("cron/") ? " of its tick" : ""), "
                + (first.always ? "this job no longer waits for it" : "this job is cancelled")
            : first.state
        let count = Format.count(open.map(\.count).reduce(0, +))
        let advice = first.state == "absent" ? command(" See: \(shell: "gaia job explain \(example)")") : ""
        return verdict(
            "waiting-for-jobs",
            "It waits for \(count) of \(Format.jobs(total)). \(example.defused) is \(state).\(advice)")
    }

    /// Why these upstream jobs block a job, and what an operator can do. Nil if they do not block it.
    private func blockage(_ group: RelatedJobs?) async throws -> String? {
        guard let group, !group.always, let example = group.examples.first else { return nil }
        let jobs = "\(example.defused)\(group.count > 1 ? " (and \(Format.count(group.count - 1)) more)" : "")"
        let drop = command("To cancel the jobs that need it: \(shell: "gaia dead drop \(example) --yes")")
        switch group.state {
        case "discarded", "indeterminate":
            let listed = try await store.discardedJobs(
                .job(key: example.key, subsystem: example.subsystem), atMost: 1, withPayloads: false)
            let next = try await advice.text(for: example, as: "that job")
            let what = group.state == "discarded" ? "failed" : "is indeterminate"
            return Self.joined(["\(jobs) \(what).", next, listed.isEmpty ? "" : drop])
        case "dead-lettered":
            return Self.joined([
                "\(jobs) was dead-lettered. To go on, retry it or send a corrected job with the same key.",
                command("To see why: \(shell: "gaia dead show \(example)")"), drop,
            ])
        default: return nil
        }
    }

    func verdictOfFeature(_ identity: JobIdentity, _ job: JobDiagnostics) async throws -> Verdict? {
        for part in parts.all where level >= .masked {
            guard let verdict = try await part.explain(identity, job, store) else { continue }
            // A feature gives its command in the last sentence.
            guard !namesCommands, let last = verdict.sentence.ranges(of: " To ").last?.lowerBound,
                verdict.sentence[last...].contains(": gaia ")
            else { return verdict }
            return (verdict.cause, String(verdict.sentence[..<last]))
        }
        return nil
    }

    /// Ends a sentence whose last part is a stored text. That can have its own period, or end with a command.
    private func closed(_ text: String) -> String {
        let last = text.split(separator: ". ").last ?? ""
        return text.hasSuffix(".") || last.contains(": gaia ") ? text : "\(text)."
    }

    private func lastError(_ record: JobRecord) -> String {
        guard let error = errors(record).last else { return "the reason is not known" }
        let (code, message) = (error["code"]?.plain ?? "", error["message"]?.plain ?? "")
        return code == "cancelled" ? message : "\(code), \(message)"
    }

    /// Empty if the ledger's JSON is damaged; `gaia job show` prints the raw text.
    func errors(_ record: JobRecord) -> [RawJSON] { (try? RawJSON(record.errors))?.elements ?? [] }

    private func timeline(_ record: JobRecord, _ job: JobDiagnostics) -> [JobExplanation.Event] {
        var events: [JobExplanation.Event] = []
        func add(_ what: String, at time: String?) {
            if let time { events.append(JobExplanation.Event(at: time, what: what)) }
        }
        func release(_ name: String?) -> String { name.map { " (release \($0))" } ?? "" }
        let producer = record.producer.map { " by \(shown($0))" } ?? ""
        if let at = record.queuedAt, at < record.createdAt {
            add("published\(producer)", at: at)
        } else if record.lacksPublishTime {
            add(
                "received; its message\(producer.isEmpty ? "" : ", sent\(producer),") does not say when it was published",
                at: record.createdAt)
        } else {
            add("created\(producer)", at: record.createdAt)
        }
        let waited = record.waited.map {
            "\(record.lacksPublishTime ? "at least " : "")\(Format.time($0 / .seconds(1)))"
        }
        let wait = " after \(waited ?? "an unknown time") in the queue"
        if record.startedAt != job.claimedAt { add("first claimed\(wait)", at: record.startedAt) }
        for error in errors(record) {
            func text(_ name: String) -> String { error[name]?.plain ?? "" }
            let (kind, worker) = (text("kind"), text("worker"))
            let attempt =
                "attempt \(text("attempt"))\(worker.isEmpty ? "" : " on \(worker)")\(release(error["release"]?.string)): \(kind)"
            let subject = ["retried", "resolved", "cancelled"].contains(kind) ? kind : attempt
            let code = error["code"].map { $0.plain == kind ? "" : " \($0.plain)" } ?? ""
            add("\(subject)\(code): \(text("message"))", at: text("at"))
        }
        add(
            "claimed\(by(job))\(release(record.release))\(job.claimedAt == record.startedAt ? wait : "")",
            at: job.claimedAt)
        if let request = job.cancelRequest, !job.state.isFinal {
            add("cancelled: \(quoted(request.reason))", at: request.at)
        }
        add(job.state.rawValue, at: job.finishedAt)
        if job.finishedAt == nil, job.stepWait == nil { add("can run", at: job.notBefore) }
        if job.isLate || !job.state.isFinal { add(job.isLate ? "deadline passed" : "deadline", at: job.deadlineAt) }
        return events
    }

    /// Why no Swift worker takes the jobs of a subsystem, and what to do.
    func unserved(_ subsystem: String) async throws -> String {
        let workers = try await store.workers().filter { $0.state != "gone" }
        if workers.contains(where: { $0.subsystems.contains(subsystem) }) {
            return "its workers take no jobs now: check their logs"
        }
        let remedy = parts.remedy(forUnserved: subsystem, workers)
        return "no worker serves \(subsystem): \(namesCommands ? remedy.description : remedy.advice)"
    }

    /// The state of a queue. A queue cannot be searched, so this does not say that a job is in it.
    package func queue(_ subsystem: String) async throws -> Verdict {
        let name = FleetBroker.jobsQueue(subsystem)
        let takers = try await parts.takers(store)[subsystem]
        guard let status = try await queueStatus(name) else {
            return ("broker-silent", "The broker has not answered about \(name), or hides it from this user.")
        }
        let off = parts.offSubsystems[subsystem].map { "the feature \($0) is off: remove it from features.off" }
        guard let messages = status.ready, let consumers = status.consumers else {
            if let off { return ("no-queue", "There is no queue \(name), and \(off).") }
            if takers != nil {
                return ("no-queue", "There is no queue \(name): start gaia web, or run gaia topology apply")
            }
            return ("no-queue", "There is no queue \(name), and \(try await unserved(subsystem)).")
        }
        let pauses = try await store.pauses()
        if let pause = pauses.first(where: { $0.scope == Pauses.fleet || $0.scope == subsystem }) {
            return (
                "paused",
                "\(Pauses.text(pause.scope)) has been paused since \(pause.since); \(name) has \(messages) messages."
            )
        }
        let content = messages == 0 ? "is empty" : "has \(messages) message\(messages == 1 ? "" : "s")"
        guard consumers > 0 else {
            let known = off ?? takers.map { "nothing offers its jobs to \($0): start gaia web" }
            let remedy = if let known { known } else { try await unserved(subsystem) }
            return ("no-consumer", "\(name) \(content), and \(remedy).")
        }
        let direct =
            try await isFair(subsystem)
            ? "Workers move jobs from there to the backlog" : "Workers also hold messages until a slot is free"
        let held = takers.map { "gaia web takes jobs from there for \($0)" } ?? direct
        return ("queued", "\(name) \(content). \(held).")
    }
}

extension RawJSON {
    /// A string without its quotes, any other value as JSON.
    package var plain: String { string ?? text }
}
