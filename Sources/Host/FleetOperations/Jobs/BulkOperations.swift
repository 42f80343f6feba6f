import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

/// A ``BulkAction`` for pages, commands and clients.
package struct BulkView: Codable, Sendable {
    package let id, actor, createdAt, changedAt: String
    package let verb: BulkAction.Verb
    package let state: BulkAction.State
    /// The filter in words, without a subject that the caller must not see.
    package let filter: String
    package let types: [String]
    package let states, leftAlone: [String: Int]
    /// Some of the jobs that a retry leaves alone, by the keys of ``leftAlone``.
    package let examples: [String: [String]]
    package let isCut, pastFailures: Bool
    package let jobs, longerSubjects, downstream, changed, skipped, failures, waves, waiting: Int
    /// As `SUBSYSTEM/KEY`: one of the ``waiting`` jobs of the wave, and the latest job that failed again.
    package let waitsFor, failedJob: String?
    /// What the count of a cancel waits for, while jobs may still be in the broker.
    package let reading: String?

    /// - Parameter isStored: whether it is the answer to a change. Erasing a person does not reach those.
    package init(_ action: BulkAction, in context: OperationContext, isStored: Bool = false) {
        (id, actor, createdAt, verb, state) = (action.id, action.actor, action.createdAt, action.verb, action.state)
        (types, states, leftAlone, isCut) = (action.types, action.states, action.leftAlone, action.isCut)
        (jobs, changed, skipped, failures) = (action.jobs, action.changed, action.skipped, action.failures)
        (pastFailures, waves, failedJob, changedAt) = (
            action.continues, action.waves, action.failedJob, action.changedAt
        )
        (longerSubjects, downstream, reading) = (action.longerSubjects, action.downstream, action.waitsFor)
        let wave = action.state == .running ? action.wave : []
        (waiting, waitsFor) = (wave.count, wave.first)
        // The names would show which jobs have a subject, also those of hidden types.
        let showsNames = context.seesAllNames && (context.caller == nil || action.filter?.subject.isEmpty == true)
        examples = showsNames && !isStored ? action.examples : [:]
        var shown = action.filter
        if shown?.subject.isEmpty == false, isStored || action.types.contains(where: context.access.hides) {
            shown?.subject = "(hidden)"
        }
        // Others could learn a secret from a text that was searched for.
        if shown?.error.isEmpty == false { shown?.error = "(hidden)" }
        if shown?.payload.isEmpty == false { shown?.payload = "(hidden)" }
        filter = shown?.description ?? "(erased)"
    }

    /// Such as "Retry 42 jobs".
    package var title: String {
        var word: String = verb.rawValue.prefix(1).uppercased() + verb.rawValue.dropFirst()
        if verb == .takeBack { word = "Take back the cancel of" }
        return "\(word) \(state == .counting ? "at least " : "")\(Format.jobs(jobs))"
    }

    /// The title of an action without jobs.
    package var emptyTitle: String { "No job to \(verbText)" }
    package var verbText: String { verb == .takeBack ? "take back" : verb.rawValue }

    /// Whether it is a cancel that has ended and has changed jobs.
    package var canTakeBack: Bool { verb == .cancel && changed > 0 && (state == .done || state == .stopped) }

    /// What was counted, in sentences.
    package var findings: [String] {
        let words: [String: String] = [
            "clean-up": "for clean-up", "run-cancelled": "in a cancelled run",
            "decided": verb == .takeBack ? "that somebody else has cancelled too" : "cancelled by a person",
            "caught": "whose caller has gone on", "compensated": "whose failure another job has handled",
            "upstream": "behind a cancelled or dropped job", "child": "whose called job cannot run again",
            "unpatchable": "whose payload or patch the database cannot read",
            "handled": "whose handler has dealt with the failure", "undone": "with steps that were undone",
            "undecodable-signal": "that would read a signal again that their handler cannot decode",
            "no-time": "not waiting for a time", "no-step": "not waiting in a step",
            "overlap": "that would overlap another tick of their schedule; retry them when it has ended",
            "unsearchable": "dead-lettered, whose payload cannot be searched; check them before you retry them",
            "shared": "that other jobs need", "withdrawn": "withdrawn by a corrected retry",
        ]
        func list(_ counts: [String: Int], _ names: [String: [String]] = [:]) -> [String] {
            counts.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.map { entry -> String in
                let text = "\(Format.count(entry.value)) \(words[entry.key] ?? entry.key)"
                guard let jobs = names[entry.key] else { return text }
                return "\(text) (\(jobs.joined(separator: ", "))\(entry.value > jobs.count ? ", …" : ""))"
            }
        }
        let counted = list(states).joined(separator: ", ")
        let left: [String?] = list(leftAlone, examples).map { "Left alone: \($0)." }
        let more = types.count > 5 ? " and \(types.count - 5) more" : ""
        let first: [String?] = [
            "Filter: \(filter).",
            states.isEmpty ? nil : "Counted: \(counted), of \(types.prefix(5).joined(separator: ", "))\(more).",
            longerSubjects == 0 ? nil : "This includes \(Format.jobs(longerSubjects)) with a longer subject.",
        ]
        let last: [String?] = [
            leavesDecisions ? "A retry of a filter leaves decisions alone. You can retry each such job by name." : nil,
            downstream == 0
                ? nil : "Acting on all of them also cancels at least \(Format.jobs(downstream)) downstream.",
            reading,
            isCut ? "More jobs match than one action takes. Repeat it for the rest." : nil,
        ]
        return (first + left + last).compactMap(\.self)
    }

    /// Whether a retry leaves jobs alone that a retry by name can run.
    package var leavesDecisions: Bool {
        let reasons = [
            "decided", "dropped", "indeterminate", "may-have-run", "caught", "compensated", "handled", "undone",
            "step-indeterminate", "undecodable-signal",
        ]
        return verb == .retry && reasons.contains { leftAlone[$0] != nil }
    }

    /// What a start does, in sentences.
    package var effect: String {
        switch verb {
        case .retry:
            "The jobs run again in waves of 1, 5, 25 and so on, and keep their succeeded steps. Jobs that fail after this count "
                + "are left alone. So are decisions of people and handlers, and indeterminate jobs unless a deploy has stopped them."
        case .cancel:
            "Waiting jobs will not run, and workers stop the running ones. Jobs that need them to succeed are cancelled too. "
                + "Jobs that arrive later are left alone. You can take the cancel back, except for jobs that have undone steps."
        case .drop:
            "The jobs leave the failures, and stay in the ledger as discarded. Their groups go on, "
                + "and jobs that need them to succeed are cancelled."
        case .run: "Delayed jobs, retries and sleeping jobs become due now. Pauses, limits and groups still apply."
        case .wake:
            "Jobs that wait in a step are replayed now, so that they meet the code of a deploy. Their waits do not end."
        case .takeBack:
            "The cancelled jobs run again, and keep their succeeded steps. Requests that have not taken effect are lifted. "
                + "The action waits for jobs that are still stopping. A job stays cancelled if it has undone a step."
        }
    }

    package var progress: String {
        let done: String =
            switch verb {
            case .retry: "retried"
            case .cancel: "cancelled or stopping"
            case .drop: "dropped"
            case .run: "made due"
            case .wake: "woken"
            case .takeBack: "taken back"
            }
        let rest = verb == .takeBack ? "could not be taken back" : "had changed since the count"
        return "\(Format.count(changed)) of \(Format.jobs(jobs)) \(done)."
            + (skipped == 0 ? "" : " \(Format.count(skipped)) \(rest).")
            + (failures == 0 ? "" : " \(Format.count(failures)) failed again.")
    }
}

extension OperationContext {
    fileprivate func bulkAction(_ id: String, isStored: Bool = false) async throws -> BulkView {
        guard id.utf8.count <= 100, !id.utf8.contains(0), let action = try await store.bulkAction(id) else {
            throw Problem(
                .notFound,
                "there is no bulk action '\(id.prefix(100))'; only your latest \(BulkAction.runningMax) counts are kept, "
                    + "for an hour, so count the jobs again")
        }
        return BulkView(action, in: self, isStored: isStored)
    }
}

/// Counts the jobs for a new bulk action. It changes no job: ``StartBulkAction`` does.
package struct CountBulkAction: FleetOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/bulk-actions", needs: .grant(.operate), .bulk,
        "Count the jobs for a new bulk action. It changes no job. If the state is `counting`, ask again until it is `ready`.",
        members: [
            "verb": .cases(of: BulkAction.Verb.self), "all": "Whether to cancel clean-up jobs too.",
            "action": .string("For `take-back`: the id of the cancel. Leave out `filter`.", length: 1...100),
            "patch": .object("For a retry with `cause` as its filter: a JSON Merge Patch (RFC 7396) for each payload."),
            "filter": .object(
                "The parameters of `GET /v1/jobs`.",
                optional: [
                    "key": .string(length: 1...Int.max), "subject": .string(length: 1...Int.max),
                    "type": .string(length: 1...Int.max), "run": .string(length: 1...Int.max),
                    "cause": .string(pattern: "^(d-)?[0-9a-f]{12}(-[0-9a-f]{8})?$"),
                    "worker": .string(length: 1...Int.max), "error": .string(length: 1...Int.max),
                    "payload": .string(length: 1...Int.max),
                    "from": .string(length: 1...Int.max), "until": .string(length: 1...Int.max),
                    "exact": .anyOf([.boolean().orNull, .choice(["true", "false"])]),
                    "state": .choice(JobState.allCases.map(\.rawValue) + JSONSchema.waits),
                ]
            ).closed.acceptingNull,
        ], returns: .bulkAction, errors: [404, 409])
    let verb: String
    let filter: [String: JSONValue]?
    let all: Bool?
    /// The cancel to take back.
    package var action: String?
    package var patch: RawJSON?
    /// Only for pages; see ``JobFilter/jobs``.
    package var selection: [String]?
    /// How many jobs are tried with a patch beforehand. Workers check the payloads of the others.
    private static let checkedMax = 25

    /// - Parameters:
    ///   - filter: ``JobFilter/fields``.
    ///   - all: whether to cancel clean-up jobs too.
    package init(_ verb: String, filter: [String: String], all: Bool = false) {
        (self.verb, self.all) = (verb, all)
        self.filter = filter.mapValues { JSONValue.string($0) }
    }

    package func run(in context: OperationContext) async throws -> BulkView {
        guard let verb = BulkAction.Verb(rawValue: verb) else {
            throw Problem(.unprocessableContent, "'verb' must be retry, cancel, drop, run, wake or take-back")
        }
        if verb == .takeBack { return try await countTakeBack(in: context) }
        if action != nil { throw Problem(.unprocessableContent, "'action' is only for take-back; remove it") }
        guard let conditions = self.filter else {
            throw Problem(.unprocessableContent, "'filter' is missing; to act on all jobs, give an empty object")
        }
        var fields: [String: String] = [:]
        for (name, value) in conditions {
            switch value {
            case .string(let text): fields[name] = text
            case .null where JobFilter.fieldNames.contains(name): continue
            case .bool(let isExact) where name == "exact": fields[name] = String(isExact)
            default:
                throw Problem(.unprocessableContent, "the values of a filter must be strings; 'exact' can be a Boolean")
            }
        }
        // A misspelt condition must not widen the action.
        guard fields.allSatisfy({ JobFilter.fieldNames.contains($0.key) && !$0.value.isEmpty }) else {
            let names = JobFilter.fieldNames.joined(separator: ", ")
            throw Problem(.unprocessableContent, "a filter can have only \(names), and none of them can be empty")
        }
        if all == true, verb != .cancel { throw Problem(.unprocessableContent, "'all' is only for cancel; remove it") }
        var filter = try context.filter(fields)
        // As for a single job, an operator needs no grant to read it.
        filter.access.seesAll = true
        filter.jobs = selection
        if let patch { try await check(patch, cause: verb == .retry ? fields["cause"] : nil, in: context) }
        let id = try await context.store.addBulkAction(
            verb, on: filter, by: context.actor, includesCleanup: all ?? false, patch: patch, sender: context.sender)
        return try await context.bulkAction(id)
    }

    private func countTakeBack(in context: OperationContext) async throws -> BulkView {
        guard let action, filter?.isEmpty != false, all != true, patch == nil, selection == nil else {
            throw Problem(
                .unprocessableContent,
                "a cancel is taken back as a whole; give its id as 'action', and no filter or option")
        }
        let cancel = try await context.bulkAction(action)
        guard cancel.verb == .cancel else {
            throw Problem(
                .unprocessableContent, "only a cancel can be taken back, and \(action) is a \(cancel.verb.rawValue)")
        }
        if cancel.state == .running {
            throw Problem.wrongState("the cancel is still running; stop it first: \(shell: "gaia bulk stop \(action)")")
        }
        guard cancel.state == .done || cancel.state == .stopped else {
            throw Problem.wrongState("the cancel \(action) was never started, so there is nothing to take back")
        }
        return try await context.bulkAction(context.store.addTakeBack(of: action, by: context.actor))
    }

    /// All jobs of a cause have one type, so a few of them show whether the caller has the grants for all.
    private func check(_ patch: RawJSON, cause: String?, in context: OperationContext) async throws {
        guard let cause else { throw Problem(.unprocessableContent, "'patch' is only for a retry with a 'cause'") }
        let group = DiscardedGroup.name(in: cause) ?? cause
        let jobs = try await context.store.discardedJobs(.group(group), atMost: Self.checkedMax, withPayloads: false)
        if jobs.isEmpty {
            throw Problem(.notFound, "there is no job to retry in 'd-\(group)'; to see all: gaia dead list")
        }
        let privateTypes = context.settings.features.all.flatMap(\.privateTypes)
        for job in jobs {
            // A feature decides about each of its private jobs, and we cannot ask it about all.
            if privateTypes.contains(job.type) || privateTypes.contains(job.identity.subsystem) {
                try context.require(.all)
            }
            _ = try await PlanJobRetry(job.identity, patch: patch).perform(in: context)
        }
    }
}

package struct ShowBulkAction: FleetOperation {
    package static let endpoint = Endpoint(
        .get, "/v1/bulk-actions/{id}", needs: .scoped("view", "operate"), .bulk,
        "Show the count and the progress. A count that nobody starts is kept for an hour.",
        members: ["id": .string(length: 1...Int.max)], returns: .bulkAction, errors: [404])
    let id: String

    package init(_ id: String) { self.id = id }

    package func run(in context: OperationContext) async throws -> BulkView { try await context.bulkAction(id) }
}

package struct ListBulkActions: FleetOperation {
    package struct Answer: Codable, Sendable { package let actions: [BulkView] }

    package static let endpoint = Endpoint(
        .get, "/v1/bulk-actions", needs: .scoped("view", "operate"), .bulk,
        "List bulk actions. Those that run or have failed, then the latest 30 that have ended.",
        notes: ["actions": .array(of: .bulkAction)])
    private static let endedMax = 30

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        Answer(actions: try await context.store.bulkActions(ended: Self.endedMax).map { BulkView($0, in: context) })
    }
}

/// Hands a counted action to the leading dispatcher.
package struct StartBulkAction: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/bulk-actions/{id}/start", needs: .grant(.operate), .bulk,
        "Act on the jobs that were counted. A cancel also needs `cancel:TYPE` for each type.",
        members: [
            "id": .string(length: 1...Int.max), "limit": .integer("The most jobs to act on.", in: 1...1_000_000_000),
            "past_failures": "Whether a retry goes on if jobs fail again.", "reason": .reason,
        ], returns: .bulkAction, errors: [404, 409])
    let id: String
    let limit: Int?
    let pastFailures: Bool?
    let reason: String?

    package init(_ id: String, limit: Int? = nil, pastFailures: Bool = false, reason: String? = nil) {
        (self.id, self.limit, self.pastFailures, self.reason) = (id, limit, pastFailures, reason)
    }

    package var change: Change { Change("start bulk action", on: id) { $0.targetKind = .bulkAction } }

    package func check(in context: OperationContext) async throws {
        guard limit ?? 1 > 0 else { throw Problem(.unprocessableContent, "'limit' must be at least 1") }
        try checkReason(reason)
        let action = try await context.bulkAction(id)
        guard pastFailures != true || action.verb == .retry, reason == nil || action.verb == .cancel else {
            throw Problem(.unprocessableContent, "only a retry can go past failures, and only a cancel has a reason")
        }
        if limit != nil, action.verb == .takeBack {
            throw Problem(.unprocessableContent, "a cancel is taken back as a whole; remove 'limit'")
        }
        // The types are known only at the end of the count.
        if action.state == .counting { throw Problem(.conflict, "the jobs are still being counted; try again soon") }
        if action.jobs == 0 {
            let advice = action.leavesDecisions ? "retry each of its matches by name" : "change its filter"
            throw Problem(.conflict, "the action has no jobs; \(advice)")
        }
        if action.verb == .cancel { for type in action.types { try context.require(Grant("cancel", type)) } }
        if action.verb == .retry || action.verb == .takeBack {
            try context.settings.features.require(subsystems: action.types.map { String($0.prefix { $0 != "." }) })
        }
    }

    package func run(in context: OperationContext) async throws -> BulkView {
        let isStarted = try await context.store.startBulkAction(
            id, by: context.actor, atMost: limit, continues: pastFailures ?? false, reason: reason)
        let action = try await context.bulkAction(id, isStored: true)
        if isStarted { return action }
        if action.state != .ready { throw Problem.wrongState("the bulk action \(id) has already been started") }
        throw Problem(
            .conflict,
            "the count is over an hour old, or \(BulkAction.runningMax) bulk actions are running; count again, or stop one"
        )
    }

    package func outcome(of action: BulkView) -> String? {
        "Started to \(action.verbText) \(Format.jobs(action.jobs))\(action.pastFailures ? ", past failures" : "")."
    }
}

/// Lets a retry that has stopped at a failure go on, also past further failures.
package struct ContinueBulkAction: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/bulk-actions/{id}/continue", needs: .grant(.operate), .bulk,
        "Go on with a failed retry. It then goes past further failures too.",
        members: ["id": .string(length: 1...Int.max)], returns: .bulkAction, errors: [404, 409])
    let id: String

    package init(_ id: String) { self.id = id }

    package var change: Change { Change("continue bulk action", on: id) { $0.targetKind = .bulkAction } }

    package func check(in context: OperationContext) async throws { _ = try await context.bulkAction(id) }

    package func run(in context: OperationContext) async throws -> BulkView {
        let isStarted = try await context.store.startBulkAction(
            id, from: .failed, by: context.actor, continues: true)
        let action = try await context.bulkAction(id, isStored: true)
        if isStarted { return action }
        guard action.state == .failed else {
            throw Problem.wrongState("the bulk action \(id) is \(action.state), and only a failed retry can continue")
        }
        throw Problem(.conflict, "\(BulkAction.runningMax) bulk actions are running; wait for one, or stop it")
    }

    package func outcome(of _: BulkView) -> String? { "The retry continues past failures." }
}

package struct StopBulkAction: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/bulk-actions/{id}/stop", needs: .grant(.operate), .bulk,
        "Stop an action for good. Jobs that it has retried still run.", members: ["id": .string(length: 1...Int.max)],
        returns: .bulkAction, errors: [404, 409])
    let id: String

    package init(_ id: String) { self.id = id }

    package var change: Change { Change("stop bulk action", on: id) { $0.targetKind = .bulkAction } }

    package func check(in context: OperationContext) async throws { _ = try await context.bulkAction(id) }

    package func run(in context: OperationContext) async throws -> BulkView {
        guard try await context.store.stopBulkAction(id) else {
            throw Problem.wrongState("the bulk action \(id) has ended, or was never started")
        }
        return try await context.bulkAction(id, isStored: true)
    }

    package func outcome(of action: BulkView) -> String? { "Stopped. \(action.progress)" }
}

extension JSONSchema {
    static let bulkAction = JSONSchema.of(
        BulkView.self,
        [
            "filter": "In words.", "jobs": "The jobs that it acts on.",
            "states": "The counted jobs by state, or as `dead-lettered`.",
            "left_alone":
                "The other matches: by state, by a reason of a retry's plan, or as `clean-up`, `unpatchable`, `no-time`, `no-step`, `undone` or `unsearchable`.",
            "examples":
                "For a retry and a take-back: up to 5 jobs for each member of `left_alone`. Empty without `view`, for a filter with a subject, and in the answer to a change.",
            "longer_subjects": "Counted jobs whose subject is longer than that of the filter.",
            "downstream": "At least this many other jobs are cancelled with them. Not counted for over 10,000 jobs.",
            "is_cut": "Whether more jobs match than one action takes.", "changed": "Jobs that it has acted on.",
            "skipped": "Jobs that had changed since the count.",
            "failures": "Retried jobs that were discarded again, or became indeterminate.",
            "reading": "What the count of a cancel waits for, while it moves jobs from the broker into the ledger.",
            "waiting": "Jobs that the wave waits for.",
        ]
    ).named("BulkAction")
}
