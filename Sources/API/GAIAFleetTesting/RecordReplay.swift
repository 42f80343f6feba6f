import FleetJobs
import GAIAFleetJobs

extension JobRunner {
    /// Checks that a real job can go on with these handlers, so that you find a breaking change before you deploy it.
    ///
    /// ```swift
    /// import Foundation
    ///
    /// let record = try String(contentsOfFile: "Tests/order-17.json", encoding: .utf8)
    /// #expect(try await JobRunner([order]).replay(record) == "approved")
    /// ```
    ///
    /// The handler runs through the recorded steps. No body of a step runs, and no job is sent. If the job has undos, the handler then
    /// runs again as it would after a cancellation.
    ///
    /// - Parameters:
    ///   - record: what `gaia job steps KEY --record` has printed.
    ///   - upstream: the results that the handler can read with `context.upstream`.
    /// - Returns: the name of the next step or wait, or nil if the handler ends without one.
    /// - Throws: `FleetClientError` if the handler skips a guarded step, cannot decode the payload or a result, has changed the kind of
    ///   a step, or would miss an undo.
    @discardableResult
    public func replay(_ record: String, upstream: [UpstreamResult] = []) async throws -> String? {
        let record = try JobRecord(record)
        // The job has run, so a member that the new code lacks was removed.
        let (job, (definition, prepared)) = (record.job, try prepare(record.job, ignoringStrays: true))
        func attempt(undoReason: String?) async throws -> (steps: AttemptSteps, next: String?) {
            let ledger = RecordLedger(rows: record.rows)
            let steps = AttemptSteps(ledger, hasSteps: true, undoReason: undoReason, isDryRun: true)
            let context = JobContext(
                type: job.type, key: job.key, attempt: 1, token: 1, subject: nil, traceparent: nil, locks: locks,
                limits: limits, workflows: RecordedWorkflows(upstream: upstream, payloadBytesMax: payloadBytesMax),
                steps: steps)
            let outcome = try await call(
                prepared, context, steps, timeout: timeout ?? definition.timeout, remaining: nil)
            if case .failed(let failure) = outcome, !Self.isHandlersDecision(failure) {
                throw FleetClientError.invalid("\(job.identity) cannot go on with this handler: \(failure)")
            }
            return (steps, ledger.next)
        }
        let next = try await attempt(undoReason: nil).next
        let missed = try await attempt(undoReason: "a test replays it").steps.missedUndos
        guard missed.isEmpty else {
            throw FleetClientError.invalid(
                "if \(job.identity) is cancelled, this handler misses the undo of '\(missed.joined(separator: "', '"))'; keep "
                    + "each recorded step with its undo, and before the steps that the job has not recorded")
        }
        return next
    }

    /// A job can fail for good with any release, for example because a recorded call has failed. That is no fault of a deploy.
    private static func isHandlersDecision(_ failure: JobFailure) -> Bool {
        failure.kind == .permanent
            && !["step.undecodable", "step.invalid", "step.repeated", "workflow.invalid"].contains(failure.code)
    }
}

/// What `gaia job steps KEY --record` prints.
private struct JobRecord {
    let job: Job
    private(set) var rows: [[UInt8]: RecordedStep] = [:]

    init(_ text: String) throws {
        func invalid(_ flaw: String) -> FleetClientError {
            .invalid("the record \(flaw); pass the output of 'gaia job steps KEY --record'")
        }
        let json: RawJSON
        do { json = try RawJSON(text) } catch { throw invalid("is not JSON (\(error))") }
        guard let identity = json["id"]?.string.flatMap({ JobIdentity($0) }),
            let type = json["type"]?.string, let payload = json["payload"],
            let steps = json["steps"]?.members
        else { throw invalid("needs a valid 'id', 'type', 'payload' and 'steps'") }
        job = Job(type: try JobType(validating: type), key: identity.key, payload: Array(payload.text.utf8))
        for (name, step) in steps {
            guard let kind = step["kind"]?.string.flatMap(StepKind.init(rawValue:)),
                let number = step["number"].flatMap({ Int($0.text) }), let answer = Self.answer(of: step, kind: kind)
            else { throw invalid("has no valid 'kind', 'number' or 'state' for the step '\(name)'") }
            rows[Array(name.utf8)] = RecordedStep(
                kind: kind, answer: answer, number: number,
                undo: step["undo"]?.string.flatMap(StepUndo.init(rawValue:)),
                isGuarded: step["guarded"]?.text == "true", isSkipped: step["skipped"]?.text == "true",
                branch: kind == .all || kind == .first ? step["output"]?["branch"].flatMap { Int($0.text) } : nil,
                within: step["within"]?.string)
        }
    }

    private static func answer(of step: RawJSON, kind: StepKind) -> StepAnswer? {
        switch step["state"]?.string {
        case "succeeded": .succeeded(output: step["output"]?.text ?? "null")
        case "failed": .failed(error: (kind == .call ? step["error"]?["cause"] : step["error"])?.text ?? "{}")
        case "timed-out": .timedOut
        case "withdrawn": .withdrawn
        case "running": .running
        case "started": .started
        case "retrying": .retrying(failures: step["failures"].flatMap { Int($0.text) } ?? 1)
        case "waiting": .waiting
        case "again": .again
        case "skipped": .skipped
        case "unstorable": .unstorable(reason: step["error"]?["cause"]?["message"]?.string ?? "")
        case "erased", "removed": .invalid(step["error"]?["message"]?.string ?? "its result is gone")
        default: nil
        }
    }
}

/// Writes nothing, and lets each step without a recorded end wait.
private struct RecordLedger: StepLedger {
    let rows: [[UInt8]: RecordedStep]
    private let reached = Shared<[(number: Int, name: ExactText)]>([])

    init(rows: [[UInt8]: RecordedStep]) { self.rows = rows }

    /// Branches reach their steps in any order, so we take the oldest, and among new ones the first by name.
    var next: String? { reached.value.withLock { $0.min { $0 < $1 }?.name.text } }

    func recordedSteps() -> [[UInt8]: RecordedStep] { rows }

    func write(_ write: StepWrite, step name: String, options _: StepOptions) -> StepAnswer {
        let number = rows[Array(name.utf8)]?.number
        // A group that has no row is not decided, and then its waits are next.
        if write != .declare, write != .skip, write.kind != .first || number != nil {
            reached.value.withLock { $0.append((number ?? .max, ExactText(name))) }
        }
        return .waiting
    }
}
