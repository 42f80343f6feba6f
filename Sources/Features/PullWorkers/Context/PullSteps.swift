import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import PostgresClient
import StepsCapability

/// The member `action` of `/v1/workers/ID/step`.
private enum StepAction: String, CaseIterable {
    case record, start, forget, fail, sleep, signal, call, declare, skip, stop, resume, first

    static let bodies = Dictionary(uniqueKeysWithValues: allCases.map { ($0, $0.body) })

    /// The index of a branch.
    static let branches = 0...Int(Int32.max)
    /// How many steps a group can name.
    var stepCounts: ClosedRange<Int> { (self == .first ? 1 : 0)...StepLimit.steps }

    private var body: JSONSchema {
        let within = JSONSchema.stepOrUndoName.described("The step in whose body this step runs.")
        let step = JSONSchema.fenced.adding(required: ["name": .stepOrUndoName, "action": .choice([rawValue])])
        return switch self {
        case .record:
            step.described("Records the result of a step.").adding(optional: [
                "output": .returnedValue, "output_error": .outputError,
                "took_ms": .integer("How long the step took.", in: 0...Int(JobDocument.delayMax.milliseconds)),
                "enqueued_on": .enqueuedOn, "undo": .undo, "within": within,
            ]).acceptingNull
        case .start:
            step.described("Records the intent of a step that must not be repeated, or has an undo.").adding(optional: [
                "use": .useNumber, "undo": .undo, "within": within,
                "repeatable": .boolean("True: the step runs again after an interruption. The default is false."),
            ]).acceptingNull
        case .forget:
            step.described("Withdraws that intent: the step has had no effect.").adding(optional: ["use": .useNumber])
                .acceptingNull
        case .fail:
            step.described("Reports that the body of a step has failed. The answer says whether it runs again.").adding(
                required: ["message": .string()],
                optional: [
                    "kind": .choice(["transient", "permanent", "unsafe"], "The default is `transient`."),
                    "code": .string("It is cut to 200 characters."),
                    "attempts": .integer(
                        "How often the body can fail. The default is the job's `max_attempts`.",
                        in: 1...RetryPolicy.attemptsCeiling),
                    "backoff": .string("Such as `exponential 1s 10m`. The default is the job's."),
                    "had_no_effect": .boolean("True: the body has certainly changed nothing. The default is false."),
                    "within": within, "enqueued_on": .enqueuedOn,
                ]
            ).acceptingNull
        case .sleep:
            step.described("Waits for a duration, or until a time. Give either `for_ms` or `until`.").adding(optional: [
                "for_ms": .integer("Counts from the first request.", in: 0...Int(JobDocument.delayMax.milliseconds)),
                "until": .time(description: "On the database's clock. A time in the past does not wait."),
            ]).acceptingNull
        case .signal:
            step.described("Waits for a signal.").adding(optional: [
                "signal": .stepName.described("The default is the name of the step."),
                "within_ms": .integer("The longest wait.", in: 0...Int(JobDocument.delayMax.milliseconds)),
            ]).acceptingNull
        case .call:
            step.described("Runs a child job, and waits for its end.").adding(required: [
                "job": .object(
                    "As for `POST /v1/jobs`, without `delay_ms`, `cron` and `after`. `key` is optional.",
                    required: ["type": .any(), "payload": .any()])
            ]).adding(optional: ["undo": .undo]).acceptingNull
        case .declare:
            step.described("Says that a recorded step or call has an undo now.").adding(required: ["undo": .undo])
        case .skip: step.described("Says that the handler no longer has this step, so that a replay need not reach it.")
        case .stop:
            step.described("Stops a group of the kind `all`, because one of its branches has failed.").adding(
                required: [
                    "branch": .integer("The index of that branch, from 0.", in: Self.branches),
                    "steps": .array(
                        of: .stepName, "All steps and waits that the other branches have reached.", count: stepCounts),
                ])
        case .resume: step.described("Reopens a stopped group, because the branch that had failed has returned now.")
        case .first:
            step.described("Asks which wait was over first, and withdraws the others.").adding(required: [
                "steps": .array(
                    of: .stepName, "The wait of each branch, in the order of the branches.", count: stepCounts)
            ])
        }
    }
}

extension RouteDescription {
    static let writeStep = ofWorker(
        "writeStep", .handlers,
        "Record a step or its failure, sleep, wait for a signal, call a job, or decide a group of branches.",
        body: .anyOf(StepAction.allCases.compactMap { StepAction.bodies[$0] }).named("StepRequest"),
        returns: .stepResult,
        statuses: [
            200: "The step. A repeat changes nothing.",
            422:
                "Nothing has changed. `code` is `step.invalid` or `step.repeated`, or `invalid` for a member that is missing or unknown.",
        ])
}

/// The steps, sleeps, signals and calls of pull workers. One statement checks the worker and writes the step, and many requests share it.
extension ContextAPI {
    func step(worker: Int64, _ call: HTTPCall, _ credential: PullCredential) async throws -> Response {
        let json = try RawJSON(repairing: call.body)
        guard let action = json["action"]?.string.flatMap(StepAction.init) else {
            let actions = StepAction.allCases.map(\.rawValue).joined(separator: ", ")
            throw InvalidJobDocument("the body of 'step' must be an object whose 'action' is one of \(actions)")
        }
        let body = try DocumentFields(
            json, of: "the action '\(action)'", known: StepAction.bodies[action]?.memberNames ?? [])
        let epoch = try body.required("epoch") { try body.integer($0, 1...Int(Int32.max)) }
        let caller = PullCaller(credential, owner: WorkerEpoch(worker: worker, epoch: epoch))
        let (claim, name) = try (body.claim(), body.required("name") { try body.string($0) })
        if let flaw = StepLimit.flaw(inName: name) { throw Self.invalid(flaw) }
        func time(_ member: String) throws -> Duration? {
            try body.integer(member, 0...Int(JobDocument.delayMax.milliseconds)).map { .milliseconds($0) }
        }
        let options = try body.stepOptions()
        let write: StepWrite
        switch action {
        case .record: write = .record(output: body.json("output")?.text ?? "null", took: try time("took_ms") ?? .zero)
        case .start: write = .start(use: try body.use())
        case .forget: write = .forget(use: try body.use())
        case .fail:
            let failure = try body.failure()
            if case .throttled = failure.kind {
                throw Self.invalid(
                    "the step '\(name)' is throttled, and has not failed; 'forget' it if it has begun, and fail the job as throttled"
                )
            }
            if failure.kind == .unsafe, options.hadNoEffect {
                throw InvalidJobDocument("the kind 'unsafe' says that the effect is unknown; remove 'had_no_effect'")
            }
            write = .fail(failure)
        case .sleep:
            switch (try time("for_ms"), try body.string("until")) {
            case (let duration?, nil): write = .sleep(duration)
            case (nil, let text?):
                guard let date = RFC3339.date(text), let end = WallClock.milliseconds(at: date) else {
                    throw InvalidJobDocument("'until' must be an RFC 3339 time such as 2026-01-31T08:00:00Z")
                }
                write = .sleepUntil(milliseconds: end)
            default: throw InvalidJobDocument("the action 'sleep' needs either 'for_ms' or 'until'")
            }
        case .signal:
            let signal = try body.string("signal") ?? name
            if let flaw = StepLimit.flaw(inName: signal) { throw Self.invalid(flaw) }
            write = .signal(signal, within: try time("within_ms"))
        case .call:
            let job = try body.required("job", body.json)
            return Self.response(try await self.call(job, step: name, options, of: claim, caller, call.caller))
        case .declare:
            if options.undo == nil { throw InvalidJobDocument("'undo' is missing") }
            write = .declare
        case .skip: write = .skip
        case .stop:
            let branch = try body.required("branch") { try body.integer($0, StepAction.branches) }
            write = .stop(branch: branch, steps: try body.stepNames(action.stepCounts))
        case .resume: write = .resume
        case .first: write = .first(steps: try body.stepNames(action.stepCounts))
        }
        if action != .forget { try web.unfinished.requireRoom(for: call.caller, toCancel: true) }
        let answer = try await send(write, step: name, options, of: claim, caller, on: body.enqueuedOn())
        web.unfinished.add(written: answer.step.utf8.count, to: claim.identity, for: call.caller)
        return Self.response(answer)
    }

    /// - Returns: the state of the step, and the step as JSON.
    private func send(
        _ write: StepWrite, step name: String, _ options: StepOptions, of claim: ClaimID, _ caller: PullCaller,
        on server: String? = nil
    ) async throws
        -> (state: String, step: String)
    {
        let written = try await steps.send(
            write, step: name, options: options, of: claim, sender: caller.texts, on: server)
        switch written.answer {
        case "stale":
            try await retryingOnce { try await web.store.check(caller) }
            throw Self.stale(claim)
        case "invalid": throw Self.invalid(written.result ?? "")
        case "repeated":
            throw Problem(
                .unprocessableContent, code: "step.repeated",
                "this attempt has recorded the step '\(name)' already, with another output; give each step its own name, "
                    + "in a loop with a number")
        default: return (written.answer, written.result ?? "{}")
        }
    }

    /// Checks the child like one that is enqueued, and then calls it.
    private func call(
        _ job: RawJSON, step name: String, _ options: StepOptions, of claim: ClaimID, _ worker: PullCaller,
        _ caller: Caller
    )
        async throws -> (state: String, step: String)
    {
        func refused(_ reason: String) -> Problem { Self.invalid("the step '\(name)' cannot call its job: \(reason)") }
        // The ledger makes the key of a child that has none. The checks need one before that.
        let hasKey = job.option("key") != nil
        let parent = try await claimed(claim, by: worker).job
        let document: JobDocument
        do {
            let given = try child(hasKey ? job : job.addingKey(), after: [])
            document = try await web.admit([given], from: caller, parent: parent)[0]
        } catch let error as InvalidJobDocument {
            throw refused(error.description)
        }
        let type = document.job.type
        // The caller gets the result. The ledger refuses the job's own key.
        let isOwn = type.subsystem == claim.identity.subsystem && !isBuiltIn(type.subsystem)
        let mayBeForeign = hasKey && document.job.identity != claim.identity
        if !isOwn || mayBeForeign { try caller.require(Grant("read", type.name)) }
        try web.unfinished.requireRoom(for: caller)
        if let reason = try await retryingOnce({ try await web.enqueuer.refusals(of: [document]) })[0] {
            throw refused(reason)
        }
        let line = document.line(hasKey: hasKey, hasPriority: job.option("priority") != nil, hasSender: true)
        do {
            let answer = try await send(.call(document: line), step: name, options, of: claim, worker)
            web.unfinished.add(written: answer.step.utf8.count, to: claim.identity, for: caller)
            if let child = RawJSON(unchecked: answer.step)["job"]?.string.flatMap({ JobIdentity($0) }) {
                // An earlier request can have called another job in this step.
                if answer.state != "waiting",
                    let type = try await web.store.unreadableTypes(
                        of: [child], for: claim.identity, step: name, worker.credential)[
                            0]
                {
                    throw caller.missing(["read:\(type)"])
                }
                web.unfinished.add(document.with { $0.key = child.key }, for: caller)
            }
            return answer
        } catch let error as PostgresError where DatabaseFault.isData(error) {
            throw refused(error.message)
        }
    }

    private static func invalid(_ reason: String) -> Problem {
        Problem(.unprocessableContent, code: "step.invalid", reason)
    }

    private static func response(_ answer: (state: String, step: String)) -> Response {
        guard answer.state == "waiting" || answer.state == "retrying" else {
            return .json(.ok, Array(answer.step.utf8))
        }
        let time = answer.state == "waiting" ? "when the wait is over" : "after the step's backoff"
        let next = #","next":"end this attempt with 'suspend'; the job is claimed again \#(time)"}"#
        return .json(.ok, Array(answer.step.utf8.dropLast()) + Array(next.utf8))
    }
}

extension DocumentFields {
    /// The schema of each action says which of these members it can have.
    fileprivate func stepOptions() throws -> StepOptions {
        var options = StepOptions()
        if let text = try string("undo") {
            options.undo = StepUndo(rawValue: text)
            if options.undo == nil { throw InvalidJobDocument("'undo' must be on-cancel or on-failure") }
        }
        if let text = try string("backoff") {
            do { options.backoff = try Backoff(parsing: text) } catch { throw InvalidJobDocument(error.description) }
        }
        options.isRepeatable = try flag("repeatable") ?? false
        options.hadNoEffect = try flag("had_no_effect") ?? false
        options.attemptsMax = try integer("attempts", 1...RetryPolicy.attemptsCeiling)
        options.outputError = try outputError()?.reason
        options.within = try string("within")
        if let within = options.within, let flaw = StepLimit.flaw(inName: within) {
            throw InvalidJobDocument("'within': \(flaw)")
        }
        return options
    }

    /// The member `steps`.
    fileprivate func stepNames(_ counts: ClosedRange<Int>) throws -> [String] {
        let elements = json("steps")?.elements
        let names: [String] = elements?.compactMap { $0.string } ?? []
        guard names.count == elements?.count, counts.contains(names.count) else {
            throw InvalidJobDocument(
                "'steps' must be a list of \(counts.lowerBound) to \(counts.upperBound) names of steps")
        }
        for name in names {
            if let flaw = StepLimit.flaw(inName: name) { throw InvalidJobDocument("'steps': \(flaw)") }
        }
        return names
    }
}

extension PullCaller {
    /// The caller as a sender of ``StepStore``.
    fileprivate var texts: [String] { [credential.hash, credential.scopeLines, "\(owner.worker)", "\(owner.epoch)"] }

    /// The statement for writes whose senders are ``texts``.
    @Sendable static func writing(_ writes: StepWrites) -> PostgresQuery<[WrittenStep]> {
        let senders = writes.senders
        return SQL.pullSteps(
            subsystems: writes.subsystems, keys: writes.keys, tokens: writes.tokens, verbs: writes.verbs,
            names: writes.names, values: writes.values, times: writes.times, options: writes.options,
            principals: senders.map { $0[0] },
            scopes: senders.map { $0[1] }, workers: senders.map { $0[2] }, epochs: senders.map { $0[3] },
            isShared: writes.isShared)
    }
}

extension RawJSON {
    /// A job document with the key `call`. Anything but an object stays as it is.
    fileprivate func addingKey() -> RawJSON {
        guard let members else { return self }
        let json = JSONWriter.object { json in
            for (name, value) in members where name != "key" { json.member(named: name, json: value.text) }
            // A key of this form needs no grant.
            json.member("key", String(repeating: "0", count: 32))
        }
        return RawJSON(unchecked: json.text)
    }
}
