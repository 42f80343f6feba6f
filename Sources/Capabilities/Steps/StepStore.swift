import FleetModel
import FleetStore
import PostgresClient

/// What `gaia.write_step` answers.
package struct WrittenStep: Sendable {
    package let answer: String
    package let result: String?

    package init(answer: String, result: String?) { (self.answer, self.result) = (answer, result) }
}

/// Writes of steps that share a statement, with one array for each argument of `gaia.write_step`.
package struct StepWrites: Sendable {
    package var subsystems: [String] = [], keys: [String] = [], tokens: [Int64] = []
    package var verbs: [String] = [], names: [String] = [], values: [String?] = [], times: [Duration?] = []
    package var options: [String?] = []
    /// For each write, the `sender` of ``StepStore/send(_:step:options:of:sender:on:)``.
    package var senders: [[String]] = []
    /// Whether the statement skips locked jobs.
    package let isShared: Bool

    fileprivate mutating func append(
        _ write: StepWrite, step name: String, options given: StepOptions, of claim: ClaimID, sender: [String]
    ) {
        subsystems.append(claim.identity.subsystem)
        keys.append(claim.identity.key)
        tokens.append(claim.token)
        verbs.append(write.verb)
        names.append(name)
        values.append(write.value)
        times.append(write.time)
        options.append(given.json)
        senders.append(sender)
    }

    fileprivate var query: PostgresQuery<[WrittenStep]> {
        SQL.writeSteps(
            subsystems: subsystems, keys: keys, tokens: tokens, verbs: verbs, names: names, values: values,
            times: times, options: options, isShared: isShared)
    }
}

/// Reads and writes the steps of running attempts. The steps of many jobs share a statement.
package final class StepStore: Sendable {
    package typealias Statement = @Sendable (StepWrites) -> PostgresQuery<[WrittenStep]>
    private typealias Request = (
        claim: ClaimID, name: String, write: StepWrite, options: StepOptions, sender: [String], server: String?
    )

    private let store: FleetStore
    private let statement: Statement
    private let shared: SharedSettings
    private let merger = RequestMerger<Request, WrittenStep>()

    /// - Parameter statement: replaces `SQL.writeSteps`, to check the sender of each write too.
    package init(_ store: FleetStore, statement: Statement? = nil, shared: SharedSettings = SharedSettings()) {
        (self.store, self.statement, self.shared) = (store, statement ?? { $0.query }, shared)
    }

    /// All steps of a job, by the UTF-8 of their names.
    package func recordedSteps(of job: JobIdentity) async throws -> [[UInt8]: RecordedStep] {
        let rows = try await retryingOnce {
            try await store.pool.execute(SQL.recordedSteps(subsystem: job.subsystem, key: job.key))
        }
        var steps: [[UInt8]: RecordedStep] = [:]
        for row in rows {
            do {
                steps[Array(row.name.utf8)] = try RecordedStep(
                    kind: StepKind(stored: row.kind),
                    answer: StepAnswer(row.state, row.output, failures: row.failures, step: row.name),
                    number: row.number, undo: row.undo.map { try StepUndo(stored: $0) }, isGuarded: row.isGuarded,
                    isSkipped: row.isSkipped, branch: row.branch, within: row.within)
            } catch let unknown as UnknownState {
                // We cannot tell whether the step has had its effect, so the job waits for an operator.
                let message = "the step '\(row.name)' has the unknown kind, state or undo '\(unknown.name)'"
                throw JobFailure(
                    .unsafe, code: "step.undecodable", message: "\(message); upgrade this worker, and retry the job")
            }
        }
        return steps
    }

    /// A repeat of the call changes nothing. The write goes on if the task is cancelled, so that no result of a step is lost.
    ///
    /// - Parameter server: nothing is written if the ledger is on another one: see `EnqueuedJobs`.
    /// - Throws: `PostgresError`.
    package func write(
        _ write: StepWrite, step name: String, options: StepOptions = StepOptions(), of claim: ClaimID,
        on server: String? = nil
    ) async throws
        -> StepAnswer
    {
        let row = try await send(write, step: name, options: options, of: claim, sender: [], on: server)
        var failures = 0
        if row.answer == "retrying", let count = RawJSON(unchecked: row.result ?? "{}")["failures"] {
            failures = Int(count.text) ?? 0
        }
        return try StepAnswer(row.answer, row.result, failures: failures, step: name)
    }

    /// The same for another statement.
    ///
    /// - Parameter sender: its further arguments.
    package func send(
        _ write: StepWrite, step name: String, options: StepOptions = StepOptions(), of claim: ClaimID,
        sender: [String], on server: String?
    )
        async throws -> WrittenStep
    {
        if let flaw = StepLimit.flaw(inName: name) { return WrittenStep(answer: "invalid", result: flaw) }
        let (limited, given) = write.limited(to: shared.outputBytesMax, options)
        do {
            return try await submit((claim, name, limited, given, sender, server))
        } catch let error as PostgresError where DatabaseFault.isData(error) {
            // The body has run, so the ledger must learn that, even if it does not take the result.
            let flaw = UnstorableOutput(refusal: error.message)
            guard let (bare, explained) = limited.withoutOutput(because: flaw, given) else { throw error }
            return try await submit((claim, name, bare, explained, sender, server))
        }
    }

    private func submit(_ request: Request) async throws -> WrittenStep {
        try await Task {
            if request.write.isSentAlone { return try await retryingOnce { try await self.writeAlone(request) } }
            return try await merger.send(request, together: writeTogether, alone: writeAlone)
        }.value
    }

    private func writeTogether(_ requests: [Request]) async throws -> [WrittenStep?] {
        try await execute(requests, isShared: true).map { $0.answer == "busy" ? nil : $0 }
    }

    /// The statement returns one row for each write.
    private func writeAlone(_ request: Request) async throws -> WrittenStep {
        try await execute([request], isShared: false)[0]
    }

    private func execute(_ requests: [Request], isShared: Bool) async throws -> [WrittenStep] {
        var writes = StepWrites(isShared: isShared)
        for request in requests {
            writes.append(
                request.write, step: request.name, options: request.options, of: request.claim, sender: request.sender)
        }
        let (query, servers) = (statement(writes), requests.compactMap(\.server))
        return try await store.pool.execute(
            servers.isEmpty ? query : query.after(FleetStore.requiring(servers: servers)))
    }
}

extension StepWrite {
    /// A call must lock its child. Large results would make a batch huge, and hold up the steps of other jobs.
    var isSentAlone: Bool { kind == .call || outputBytes > 256 << 10 }

    /// Whether later attempts skip the step's body, and so do not enqueue its jobs again.
    var endsBody: Bool {
        switch self {
        case .record, .fail: true
        case .start, .forget, .sleep, .sleepUntil, .signal, .call, .declare, .skip, .stop, .resume, .first: false
        }
    }
}

extension StepAnswer {
    /// From the columns of `gaia.write_step`.
    fileprivate init(_ answer: String, _ result: String?, failures: Int, step name: String) throws {
        switch answer {
        case "succeeded": self = .succeeded(output: result ?? "null")
        case "failed": self = .failed(error: result ?? "{}")
        case "timed-out": self = .timedOut
        case "withdrawn": self = .withdrawn
        case "running": self = .running
        case "retrying": self = .retrying(failures: failures)
        case "again": self = .again
        case "skipped": self = .skipped
        case "started": self = .started
        case "forgotten": self = .forgotten
        case "waiting": self = .waiting
        case "repeated": self = .repeated(output: result ?? "null")
        case "stale": self = .stale
        case "invalid": self = .invalid(result ?? "")
        case "erased": self = .invalid("the result of the step '\(name)' was erased; repeat the step")
        case "removed":
            self = .invalid(
                "the step '\(name)' has called a job whose output retention has removed; call one with another key, "
                    + "then repeat the step")
        case "unstorable": self = .unstorable(reason: RawJSON(unchecked: result ?? "{}")["message"]?.string ?? "")
        default: throw UnknownState(name: answer)
        }
    }
}
