import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import WorkflowsCapability

/// What a retry runs, what it keeps, and what it leaves alone and why.
package struct RetryPlan: Codable, Sendable {
    package struct Line: Codable, Sendable {
        package let action: RetryLine.Action
        package let reason: String?
        /// `job` or `step`.
        package let of: String
        package let count: Int
        package let examples: [String]
        package let text: String
    }

    package let lines: [Line]
    package fileprivate(set) var notes: [String] = []
    /// How the payload changes. Nil in the answer to a retry, which is stored.
    package fileprivate(set) var changes: [PayloadChange]?
    /// Why the retry is not possible now.
    package fileprivate(set) var refusal: String?
    package let needsConfirmation: Bool
    /// The fencing token of the job that the plan is for.
    package fileprivate(set) var token: Int64?

    /// - Parameter showsNames: false for the answer to a change, because it is stored and an erasure does not reach it.
    fileprivate init(_ lines: [RetryLine], showsNames: Bool) {
        self.lines = lines.map { Line($0, showsNames: showsNames) }
        needsConfirmation = lines.repeatsEffects
    }

    package var sentences: [String] { lines.map(\.text) + differences + notes }

    /// The first ``changes``, as sentences.
    package var differences: [String] {
        guard let changes else { return [] }
        if changes.isEmpty { return ["The payload stays the same."] }
        let rest = changes.count - Self.differencesMax
        return changes.prefix(Self.differencesMax).map(\.sentence)
            + (rest > 0 ? ["Changes \(Format.count(rest)) more values of the payload."] : [])
    }

    private static let differencesMax = 50

    fileprivate func requireConfirmation(_ confirm: Bool?) throws {
        guard needsConfirmation, confirm != true else { return }
        throw Problem(
            .conflict, "the retry repeats something that may have had its effect; read its plan, then set 'confirm'")
    }
}

extension RetryPlan.Line {
    fileprivate init(_ line: RetryLine, showsNames: Bool) {
        let (noun, examples) = (line.isStep ? "step" : "job", showsNames ? line.examples : [])
        let more = line.count > examples.count ? ", …" : ""
        let names = examples.isEmpty ? "" : " (\(examples.joined(separator: ", "))\(more))"
        let what = "\(Format.count(line.count)) \(noun)\(line.count == 1 ? "" : "s")\(names)"
        let other = showsNames && line.count == 1 ? line.other : nil
        let (reason, each) = (line.reason ?? "", line.count == 1 ? "" : "each ")
        let cause = RetryAdvice.cause(reason, other: other)
        let text: String
        switch line.action {
        case .run where line.isStep && reason == "undone":
            text =
                "Runs again: \(what), which \(line.count == 1 ? "was" : "were") undone. Such a step gets a new idempotency key."
        case .run where line.isStep:
            text = "Goes on with: \(what), which \(line.count == 1 ? "has" : "have") no result yet."
        case .run where reason == "undoing":
            text = "Goes on undoing its steps: \(what). It still ends as was decided."
        case .run: text = "Runs again: \(what)\(reason.isEmpty ? "" : ", although \(cause)")."
        case .repeat:
            let keys =
                line.isStep && reason != "started"
                ? " A repeated step gets a new idempotency key, unless its effect is unknown." : ""
            text = "Repeats: \(what), \(each)with this risk: \(Self.risk(of: line, other: other)).\(keys)"
        case .keep where reason == "clean-up":
            text = "Keeps: \(what) for clean-up. A clean-up job runs again only if you name it to repeat."
        case .keep where reason == "old-payload":
            let step = other.map { "the step '\($0)'" } ?? "a step"
            text =
                "Keeps: \(what) that \(step) has enqueued with the old payload. Such a job still runs, unchanged. "
                + "To withdraw it, name its step to repeat."
        case .keep: text = "Keeps: \(what). What has succeeded does not run again."
        case .leave where reason == "old-payload":
            text =
                "Withdraws: \(what) that the old payload has enqueued. "
                + "Such a job runs only if the new attempt enqueues it again."
        case .leave where line.isStep:
            text = "Leaves alone: \(what), \(each)because the handler has gone on after its failure."
        case .leave:
            let remedy = RetryAdvice.remedy(reason, other: other).map { " \($0)" } ?? ""
            text = "Leaves alone: \(what), \(each)because \(cause).\(remedy)"
        }
        self.init(action: line.action, reason: line.reason, of: noun, count: line.count, examples: examples, text: text)
    }

    private static func risk(of line: RetryLine, other: String?) -> String {
        switch line.reason ?? "" {
        case "indeterminate", "started", "may-have-run": "if it took effect, that happens twice"
        case "compensated":
            "\(other ?? "another job") has already handled its failure, for example with a refund, and that is not undone"
        case "caught":
            "its caller\(other.map { " \($0)" } ?? "") has gone on without it, and may have done the work in another way"
        case "undecodable-signal":
            "it reads the same signal again, and fails again unless a deploy has made that readable. "
                + "To drop the signal, repeat the step\(other.map { " '\($0)'" } ?? "") with --repeat"
        case "clean-up":
            "it has run, and that is not undone; it waits again, and runs again with new keys if it is needed. "
                + "If it undid other jobs, name those too"
        case "not-needed": "it was skipped; it waits again, and runs if it is needed"
        case "discarded" where !line.isStep, "cancelled" where !line.isStep:
            "it starts over with new idempotency keys, and keeps none of its steps"
        case "failed", "timed-out", "withdrawn":
            "if the handler went on after it, for example with a refund, the steps after it are kept and not undone. "
                + "If they undid earlier steps, name those too"
        default: "its effect happens a second time"
        }
    }
}

extension JSONSchema {
    fileprivate static let retryPlan = JSONSchema.of(
        RetryPlan.self,
        [
            "lines.examples": "The first names. Empty in the answer to a retry, and without the grant `view`.",
            "changes": "How the payload changes. Absent in the answer to a retry.",
            "changes.path": "A JSON Pointer.", "changes.before": "The start of the JSON text. Absent for a new member.",
            "changes.after": "The start of the JSON text. Absent for a removed member.",
            "lines.of": .choice(["job", "step"]), "refusal": "Why the retry is not possible now.",
            "needs_confirmation": "Whether the retry needs `confirm`.", "token": "The `token` of the job's record.",
        ]
    ).named("RetryPlan")
    fileprivate static let confirm: JSONSchema = "Must be true if the plan repeats something."
    fileprivate static let repeatedJobs = JSONSchema.array(
        of: .upstreamJob,
        "Ended jobs of the run that run again with new idempotency keys. No called child, and none with a group.",
        count: 0...repeatsMax)
}

/// The most names in `repeat`.
private let repeatsMax = 1_000

private func checkRepeats(_ names: [String], flaw: (String) -> String?) throws {
    let found = names.count > repeatsMax ? "it can have at most \(repeatsMax) names" : names.compactMap(flaw).first
    if let found { throw Problem(.unprocessableContent, "'repeat': \(found)") }
}

extension OperationContext {
    /// A plan can name jobs of any type and subject.
    var seesAllNames: Bool { user == nil && has(.view) }
}

// MARK: Jobs

/// Shows what ``RetryJob`` would do.
package struct PlanJobRetry: FleetOperation {
    fileprivate static let members: APIMembers = [
        "payload": .object("A new payload."),
        "patch": .object(
            "Instead of `payload`: a JSON Merge Patch (RFC 7396). Objects are merged, and null removes a member."),
        "repeat": .array(
            of: .string(length: 1...205, pattern: #"^[^\u0000-\u001f\u007f/]+$"#),
            "Steps that run again, each with a new idempotency key unless its effect is unknown. If a name does not fit, the answer is 409.",
            count: 0...repeatsMax),
        "token": .integer(
            "The `token` of the record. If the job has run since, the answer is 409.", in: 0...(1 << 53) - 1),
    ]
    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/retry-plan", needs: .grant(.operate), .jobs,
        "Show what the retry of a job would do. It changes nothing.", members: members, returns: .retryPlan,
        errors: [404, 409])
    let subsystem, key: String
    let payload, patch: RawJSON?
    let `repeat`: [String]?
    let token: Int64?

    /// - Parameters:
    ///   - patch: a JSON Merge Patch for the payload.
    ///   - token: the job's fencing token. If the job has run since, nothing happens.
    package init(
        _ job: JobIdentity, payload: RawJSON? = nil, patch: RawJSON? = nil, repeating steps: [String] = [],
        token: Int64? = nil
    ) {
        (subsystem, key, self.payload, self.patch, self.token) = (job.subsystem, job.key, payload, patch, token)
        self.repeat = steps
    }

    package func run(in context: OperationContext) async throws -> RetryPlan {
        let (record, changed, prepared) = try await prepare(in: context, showsNames: context.seesAllNames)
        var plan = prepared
        // Only a caller who can read the payload can change it.
        if let changed, plan.refusal == nil {
            plan.changes = PayloadChange.between(RawJSON(unchecked: record.payload), RawJSON(unchecked: changed))
        }
        return plan
    }

    fileprivate func prepare(in context: OperationContext, showsNames: Bool) async throws
        -> (record: JobRecord, payload: String?, plan: RetryPlan)
    {
        let steps = self.repeat ?? []
        try checkRepeats(steps) { StepLimit.flaw(inName: $0) }
        let record = try await context.existingJob(subsystem, key)
        try context.settings.features.require(subsystems: [subsystem])
        let changed = try await changedPayload(of: record, context)
        if let token, token != record.token { throw hasChanged(record.identity) }
        let lines = try await explainingRefusal(ofStep: nil) {
            try await context.store.retryPlan(record.identity, payload: changed, repeating: steps)
        }
        var plan = RetryPlan(lines, showsNames: showsNames)
        plan.token = record.token
        if !lines.runsJobs {
            let line = lines.first { !$0.isStep && $0.action == .leave }
            // For other reasons, `other` can name a job that the caller may not see.
            let step = line?.reason == "handled" ? line?.other : nil
            let cause = RetryAdvice.cause(line?.reason ?? record.state, other: step)
            plan.refusal = "\(record.identity) cannot be retried, because \(cause)"
        } else if changed != nil {
            plan.notes = [
                "If the job has never run, or it or a step has failed with a permanent error, that one gets a new idempotency key. "
                    + "Otherwise the key stays, because the first request may have taken effect."
            ]
        }
        return (record, changed, plan)
    }

    private func changedPayload(of record: JobRecord, _ context: OperationContext) async throws -> String? {
        guard let given = payload ?? patch else { return nil }
        guard payload == nil || patch == nil, given.members != nil else {
            throw Problem(.unprocessableContent, "give either 'payload' or 'patch', as a JSON object")
        }
        // Another payload makes it another job.
        let type = try JobType(validating: record.type)
        try context.require(Grant("enqueue", type.name))
        try context.require(.whole, of: record)
        try context.settings.features.refuseInternal(type)
        let json: RawJSON
        do { json = try RawJSON((payload ?? RawJSON(given.text).merged(into: RawJSON(record.payload))).text) } catch {
            throw Problem(.unprocessableContent, "the payload cannot be changed: \(error)")
        }
        try await context.store.refresh(context.settings.shared)
        let bytesMax = context.settings.shared.payloadBytesMax
        guard json.text.utf8.count <= bytesMax else {
            throw Problem(.unprocessableContent, "a payload can have at most \(bytesMax) bytes (limits.payload_bytes)")
        }
        let job = Job(type: type, key: key, payload: Array(json.text.utf8), subject: record.subject)
        let document = JobDocument(job: job, payload: json.text, delay: nil)
        try await context.admit(payloadOf: document)
        try await context.checkPayload(of: document)
        return json.text
    }
}

private func hasChanged(_ job: JobIdentity) -> Problem {
    Problem.wrongState("\(job) has run again since; see: \(shell: "gaia job explain \(job)")")
}

/// Runs a discarded, cancelled or indeterminate job again.
package struct RetryJob: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let subsystem, key, state: String
        package let plan: RetryPlan
    }

    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/retry", needs: .grant(.operate), .jobs,
        "Run a discarded, cancelled or indeterminate job again. It keeps its key, its errors and its succeeded steps, and starts at attempt 1. To change the payload, you also need `enqueue:TYPE`, `read:TYPE`, and the grants for the names in the new payload.",
        id: "retry", members: PlanJobRetry.members.adding(["confirm": .confirm]),
        notes: ["state": .jobState, "plan": .retryPlan], errors: [404, 409])
    let subsystem, key: String
    let payload, patch: RawJSON?
    let `repeat`: [String]?
    let confirm: Bool?
    let token: Int64?

    /// - Parameter token: that of the plan, if the request has none.
    package init(_ request: PlanJobRetry, confirm: Bool, token: Int64? = nil) {
        (subsystem, key, payload, patch) = (request.subsystem, request.key, request.payload, request.patch)
        (self.repeat, self.confirm, self.token) = (request.repeat, confirm, request.token ?? token)
    }

    private var job: JobIdentity { JobIdentity(subsystem: subsystem, key: key) }
    package var change: Change { Change("retry", on: "\(subsystem)/\(key)") }
    package var changedJob: JobIdentity? { job }

    package func run(in context: OperationContext) async throws -> Answer {
        let steps = self.repeat ?? []
        let request = PlanJobRetry(job, payload: payload, patch: patch, repeating: steps, token: token)
        let (record, changed, plan) = try await request.prepare(in: context, showsNames: false)
        if let refusal = plan.refusal {
            throw Problem.wrongState("\(refusal); see: \(shell: "gaia job explain \(record.identity)")")
        }
        try plan.requireConfirmation(confirm)
        let answer = try await explainingRefusal(ofStep: nil) {
            try await context.store.retry(record.identity, payload: changed, repeating: steps, token: record.token)
        }
        guard answer == "retried" else { throw hasChanged(record.identity) }
        if changed != nil { try await context.store.setSender(of: record.identity, to: context.sender) }
        let now = try await ChangedJob(record, in: context)
        return Answer(subsystem: now.subsystem, key: now.key, state: now.state, plan: plan)
    }

    package func outcome(of _: Answer) -> String? {
        payload ?? patch == nil ? "The job was retried." : "The job was retried with a new payload."
    }
}

// MARK: Runs

/// Shows what ``RetryRun`` would do.
package struct PlanRunRetry: FleetOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/runs/{name}/retry-plan", needs: .grant(.operate), .runs,
        "Show what the retry of a run would do. It changes nothing.",
        members: ["name": .runName, "repeat": .repeatedJobs], returns: .retryPlan, errors: [404, 409],
        share: runRequests)
    let name: String
    let `repeat`: [String]?

    package init(_ name: String, repeating jobs: [String] = []) { (self.name, self.repeat) = (name, jobs) }

    package func check(in _: OperationContext) throws { try checkRun(name) }

    package func run(in context: OperationContext) async throws -> RetryPlan {
        try await plan(in: context, showsNames: context.seesAllNames)
    }

    fileprivate func plan(in context: OperationContext, showsNames: Bool) async throws -> RetryPlan {
        let jobs = self.repeat ?? []
        try checkRepeats(jobs) { text in
            guard let job = JobIdentity(text), JobType.isSubsystem(job.subsystem) else {
                return "name each job as SUBSYSTEM/KEY"
            }
            return Job.flaw(inKey: job.key)
        }
        guard let details = try await context.store.run(named: name) else { throw unknownRun(name) }
        let stopped = (details.failures + details.jobs).filter {
            !$0.isDeadLetter && ["discarded", "cancelled"].contains($0.state)
        }
        try context.settings.features.require(subsystems: Set(stopped.map(\.identity.subsystem)).sorted())
        let lines = try await explainingRefusal(ofStep: nil) {
            try await context.store.retryPlan(ofRun: name, repeating: jobs)
        }
        var plan = RetryPlan(lines, showsNames: showsNames)
        if let busy = try await context.store.busyJob(ofRun: name) {
            let overlaps = lines.contains { $0.reason == "overlap" }
            plan.refusal = overlaps ? isOverlapping(showsNames ? busy : nil) : isBusy(showsNames ? busy : nil)
        } else if details.summary.cancellation != nil {
            plan.notes = ["Lifts the cancellation of the run."]
        } else if !lines.runsJobs {
            plan.refusal = "the run has no job that can be retried, for the reasons in its plan"
        }
        return plan
    }
}

private func isOverlapping(_ job: String?) -> String {
    "the ticks of its schedule must not overlap, and \(job ?? "another tick") has not ended; retry the run when it has, "
        + "and pause the schedule first if its ticks leave no gap"
}

private func isBusy(_ job: String?) -> String {
    "\(job ?? "a job of the run") is still stopping or cleaning up; retry the run when it has ended"
}

/// Runs the failed and the cancelled jobs of a run again.
package struct RetryRun: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let name: String
        /// Jobs that run again.
        package let retried: Int
        package let wasCancelled: Bool
        package let plan: RetryPlan

        package var text: String {
            "Retried \(Format.jobs(retried)).\(wasCancelled ? " The run is no longer cancelled." : "")"
        }
    }

    package static let endpoint = Endpoint(
        .post, "/v1/runs/{name}/retry", needs: .grant(.operate), .runs,
        "Run the failed and the cancelled jobs of a run again. It leaves decisions alone. The answer is 409 if there is nothing to retry, a job is still stopping or cleaning up, or the run would overlap another tick of its schedule.",
        members: ["name": .runName, "repeat": .repeatedJobs, "confirm": .confirm], notes: ["plan": .retryPlan],
        errors: [404, 409], share: runRequests)
    let name: String
    let `repeat`: [String]?
    let confirm: Bool?

    package init(_ request: PlanRunRetry, confirm: Bool) {
        (name, self.repeat, self.confirm) = (request.name, request.repeat, confirm)
    }

    package var change: Change { Change("retry run", on: name) { $0.targetKind = .run } }

    package func check(in _: OperationContext) throws { try checkRun(name) }

    package func run(in context: OperationContext) async throws -> Answer {
        let jobs = self.repeat ?? []
        let plan = try await PlanRunRetry(name, repeating: jobs).plan(in: context, showsNames: false)
        if let refusal = plan.refusal { throw Problem(.conflict, "\(refusal); see: \(shell: "gaia run show \(name)")") }
        try plan.requireConfirmation(confirm)
        let answer = try await explainingRefusal(ofStep: nil) {
            try await context.store.retryRun(name, repeating: jobs)
        }
        switch answer.outcome {
        case .unknown: throw unknownRun(name)
        case .busy: throw Problem(.conflict, isBusy(nil))
        case .retried: return Answer(name: name, retried: answer.retried, wasCancelled: answer.wasCancelled, plan: plan)
        }
    }

    package func outcome(of answer: Answer) -> String? { answer.text }
}
