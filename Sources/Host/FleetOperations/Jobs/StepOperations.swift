import FleetModel
import FleetOperator
import FleetStore
import FleetWeb
import HTTPTypes
import PostgresClient

extension OperationContext {
    /// The job that an operator wants to change.
    func existingJob(_ subsystem: String, _ key: String) async throws -> JobRecord {
        if let record = try await job(subsystem, key).record { return record }
        throw Problem(.notFound, "the ledger has no job \(subsystem)/\(key); to search for it: gaia job list")
    }
}

/// Runs a request about the steps of a job. If they do not allow it, the ledger says why and what to do.
func explainingRefusal<Value>(ofStep name: String?, _ body: () async throws -> Value) async throws -> Value {
    if let flaw = name.flatMap({ StepLimit.flaw(inName: $0) }) { throw Problem(.unprocessableContent, flaw) }
    do { return try await body() } catch let error as PostgresError where error.sqlState == "22023" {
        throw Problem(.conflict, error.message)
    }
}

/// One page of the steps of a job, with their whole results.
package struct ListSteps: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let steps: [RawJSON]
        /// The value of `after` for the next page. Nil after the last one.
        package let next: Int?
        /// With `record`: the steps of this page by name. `steps` is empty then.
        package var recorded: RawJSON?
    }

    package static let endpoint = Endpoint(
        .get, "/v1/jobs/{subsystem}/{key}/steps", needs: .scoped("read", "view"), .control,
        "List the steps of a job, with their whole results. A page has at most 500 steps, and ends after about 1 MB of results.",
        members: [
            "name": .string("Only the step with this name.", length: 1...205, pattern: #"^[^\u0000-\u001f\u007f/]+$"#),
            "after": .integer("The `next` of the last page.", in: 0...Int(Int32.max)),
            "record": .boolean(
                "Return the steps in `recorded`, for a replay in a test. You need `read:TYPE` for the job and for the jobs that it has called."
            ),
        ],
        notes: [
            "steps": .array(of: .step),
            "recorded": .object(
                "With `record`: the steps by name, as the test kits read them. `steps` is empty then."),
        ], statuses: [410: "`details_removed`: retention has removed them."],
        errors: [404])
    let subsystem, key: String
    let name: String?
    package var after: Int?
    let record: Bool?

    package init(_ job: JobIdentity, name: String? = nil, asRecord: Bool = false) {
        (subsystem, key, self.name) = (job.subsystem, job.key, name)
        record = asRecord ? true : nil
    }

    package func check(in context: OperationContext) throws {
        if !context.has(.view) { try context.require("read", within: subsystem) }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        if let flaw = name.flatMap({ StepLimit.flaw(inName: $0) }) { throw Problem.badRequest(flaw) }
        guard after ?? 0 >= 0 else { throw Problem.badRequest("'after' must be the 'next' of the last page") }
        let record = try await context.existingJob(subsystem, key)
        try context.require(.outline, of: record)
        try record.requireDetails()
        if self.record == true { return try await replayPage(of: record, in: context) }
        let page = try await context.store.steps(of: record, for: context.access, named: name, after: after ?? 0)
        if let name, page.steps.isEmpty {
            throw Problem(
                .notFound,
                "\(record.identity) has no step '\(name)'; to see all: \(shell: "gaia job steps \(record.identity)")")
        }
        return Answer(steps: page.steps.map { RawJSON(unchecked: $0.document) }, next: page.next)
    }

    /// A replay with masked or missing results would test something else, so we return all or nothing.
    private func replayPage(of job: JobRecord, in context: OperationContext) async throws -> Answer {
        guard name == nil else { throw Problem.badRequest("a record has all steps; leave out 'name'") }
        try context.require(.whole, of: job)
        let page = try await context.store.replaySteps(of: job, for: context.access, after: after ?? 0)
        if let type = page.unreadableType, let caller = context.caller {
            throw caller.missing([Grant("read", type).description])
        }
        return Answer(steps: [], next: page.next, recorded: RawJSON(unchecked: page.steps))
    }
}

/// An operator's decision about an indeterminate job, or about one of its steps.
package struct ResolveJob: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/resolve", needs: .grant(.operate), .control,
        "Decide about an indeterminate job or step. While a step is `started`, name it, or discard the job. The job goes on when no such step is left. If it had no effect, retry the job instead. `skipped` lets the job go on without a step: it has had no effect, or was removed by a deploy. It gives up the step's undo only if the job winds down. While such a job is stuck, `succeeded` with `output` replaces the result of a step that is not undone. The step `undo:NAME` with `succeeded` says that NAME was undone by hand. `discarded` ends a job that is stuck while it winds down, without more undos.",
        id: "resolve",
        members: [
            "decision": .choice(["succeeded", "discarded", "skipped"]), "step": "The step that the decision is about.",
            "output": "Only for `succeeded`: the result of the job or the step.",
            "reason": "How you found out. It is kept with the job's errors.",
            "token": .integer(
                "The `token` of the record. If the job has run since, the answer is 409.", in: 0...(1 << 53) - 1),
        ], returns: .changedJob, errors: [404, 409])
    let subsystem, key, decision: String
    let step, reason: String?
    let output: GivenJSON?
    let token: Int64?

    /// - Parameters:
    ///   - decision: `succeeded`, `discarded`, or for a step `skipped`.
    ///   - token: the job's fencing token. If the job has run since, nothing happens.
    package init(
        _ job: JobIdentity, as decision: String, step: String?, output: RawJSON?, reason: String, token: Int64? = nil
    ) {
        (subsystem, key, self.decision, self.step) = (job.subsystem, job.key, decision, step)
        (self.output, self.reason, self.token) = (output.map(GivenJSON.init), reason, token)
    }

    package var change: Change { Change("resolve", on: "\(subsystem)/\(key)") }
    package var changedJob: JobIdentity? { JobIdentity(subsystem: subsystem, key: key) }

    package func run(in context: OperationContext) async throws -> ChangedJob {
        let resolution = try self.resolution()
        let record = try await context.existingJob(subsystem, key)
        let state = try await explainingRefusal(ofStep: step) {
            try await context.store.resolve(
                record.identity, as: resolution, reason: reason ?? "", step: step, token: token ?? record.token)
        }
        if let state {
            let what = state == "changed" ? "has run again since" : "is \(state), not indeterminate"
            throw Problem.wrongState("\(record.identity) \(what); nothing was changed")
        }
        return try await ChangedJob(record, in: context)
    }

    private func resolution() throws -> Resolution {
        func invalid(_ text: String) -> Problem { Problem(.unprocessableContent, text) }
        if reason?.utf8.contains(0) == true { throw invalid("a reason cannot contain a NUL character") }
        let hasOutput = output?.json.text ?? "null" != "null"
        switch decision {
        case "succeeded":
            do { return .succeeded(output: try output.map { try RawJSON($0.json.text).text }) } catch {
                throw invalid("the output cannot be stored: \(error)")
            }
        case "discarded":
            guard !hasOutput else { throw invalid("an output needs the decision succeeded; leave it out") }
            return .discarded
        case "skipped":
            guard !hasOutput else { throw invalid("an output needs the decision succeeded; leave it out") }
            guard step != nil else { throw invalid("only a step can be skipped; name it") }
            return .skipped
        default: throw invalid("the decision must be succeeded, discarded or skipped; to run the job again, retry it")
        }
    }

    package func outcome(of job: ChangedJob) -> String? {
        let rest = job.endsAs != nil && job.state != JobState.indeterminate.rawValue ? " The job winds down." : ""
        return "\(step == nil ? "The job" : "A step") was resolved: \(decision).\(rest)"
    }
}

/// Ends the wait of a delayed job or a retry, or the sleep of a job.
package struct RunJobNow: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/run-now", needs: .grant(.operate), .control,
        "End the wait of a delayed job or a retry, or the sleep of a job. For a job that waits only for signals, calls or other jobs, the answer is 409.",
        id: "runNow",
        members: [
            "wake": "Whether to replay a job that waits in any step instead. Its waits stay open, also a sleep."
        ], returns: .changedJob, errors: [404, 409])
    let subsystem, key: String
    let wake: Bool?

    /// - Parameter wake: whether to replay a job that waits in steps, without ending its waits.
    package init(_ job: JobIdentity, wake: Bool = false) {
        (subsystem, key) = (job.subsystem, job.key)
        self.wake = wake ? true : nil
    }

    package var change: Change { Change(wake == true ? "wake" : "run now", on: "\(subsystem)/\(key)") }
    package var changedJob: JobIdentity? { JobIdentity(subsystem: subsystem, key: key) }

    package func run(in context: OperationContext) async throws -> ChangedJob {
        let record = try await context.existingJob(subsystem, key)
        if wake == true {
            guard try await context.store.wakeNow(record.identity) else {
                throw Problem.wrongState(
                    "\(record.identity) does not wait in a step; see: \(shell: "gaia job explain \(record.identity)")")
            }
            return try await ChangedJob(record, in: context)
        }
        guard try await explainingRefusal(ofStep: nil, { try await context.store.runNow(record.identity) }) else {
            throw Problem.wrongState(
                "\(record.identity) does not wait for a time; see: \(shell: "gaia job explain \(record.identity)")")
        }
        return try await ChangedJob(record, in: context)
    }

    package func outcome(of _: ChangedJob) -> String? { "The job was made due." }
}

/// An optional member of a request whose value can be `null`. For example, that is the result of a step that returns nothing.
/// With `RawJSON?`, a `null` would be read as a missing member.
struct GivenJSON: Codable, Sendable {
    let json: RawJSON

    init(_ json: RawJSON) { self.json = json }
    init(from decoder: any Decoder) throws { json = try decoder.singleValueContainer().decode(RawJSON.self) }

    func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(json)
    }
}

extension KeyedDecodingContainer {
    func decodeIfPresent(_: GivenJSON.Type, forKey key: Key) throws -> GivenJSON? {
        contains(key) ? GivenJSON(try decodeIfPresent(RawJSON.self, forKey: key) ?? RawJSON(unchecked: "null")) : nil
    }
}
