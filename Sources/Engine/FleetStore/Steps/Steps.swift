import FleetModel
import PostgresClient

/// Reads and writes the steps of running attempts. The steps of many jobs share a statement.
package final class StepStore: Sendable {
    /// The columns of `gaia.write_step`.
    package typealias Row = (answer: String, result: String?)
    private typealias Request = (claim: ClaimID, name: String, write: StepWrite, sender: [String], server: String?)

    private let store: FleetStore
    private let statement: PostgresStatement
    private let outputBytesMax: Int
    private let merger = RequestMerger<Request, Row>()

    /// - Parameter statement: replaces `SQL.writeSteps`, to check the sender of each write too.
    package init(_ store: FleetStore, statement: PostgresStatement? = nil, shared: SharedSettings = SharedSettings()) {
        (self.store, self.statement, outputBytesMax) = (store, statement ?? SQL.writeSteps, shared.outputBytesMax)
    }

    /// The steps of a job that have ended, by the UTF-8 of their names.
    package func finishedSteps(of job: JobIdentity) async throws -> [[UInt8]: (kind: StepKind, answer: StepAnswer)] {
        let rows = try await retryingOnce { try await store.pool.execute(SQL.finishedSteps, job.values) }
        return try rows.reduce(into: [:]) { steps, row in
            let kind = try StepKind(stored: row.get(1))
            let name: String = try row.get(0)
            steps[Array(name.utf8)] = try (kind, StepAnswer(row.get(2), row.get(3), step: name, of: job))
        }
    }

    /// A repeat of the call changes nothing. The write goes on if the task is cancelled, so that no result of a step is lost.
    ///
    /// - Parameter server: nothing is written if the ledger is on another one: see ``EnqueuedJobs``.
    /// - Throws: `PostgresError`.
    package func write(_ write: StepWrite, step name: String, of claim: ClaimID, on server: String? = nil) async throws
        -> StepAnswer
    {
        let row = try await send(write, step: name, of: claim, sender: [], on: server)
        return try StepAnswer(row.answer, row.result, step: name, of: claim.identity)
    }

    /// The same for another statement.
    ///
    /// - Parameter sender: its further arguments. It gets each as an array of texts.
    package func send(_ write: StepWrite, step name: String, of claim: ClaimID, sender: [String], on server: String?)
        async throws -> Row
    {
        if let flaw = write.flaw(step: name, outputBytesMax: outputBytesMax) { return ("invalid", flaw) }
        let request = (claim, name, write, sender, server)
        return try await Task {
            if write.isSentAlone { return try await retryingOnce { try await self.writeAlone(request) } }
            return try await merger.send(request, together: writeTogether, alone: writeAlone)
        }.value
    }

    private func writeTogether(_ requests: [Request]) async throws -> [Row?] {
        try await execute(requests, isShared: true).map { row in
            let answer: String = try row.get(0)
            return answer == "busy" ? nil : try (answer, row.get(1))
        }
    }

    private func writeAlone(_ request: Request) async throws -> Row {
        let row = try await execute([request], isShared: false).single()
        return try (row.get(0), row.get(1))
    }

    private func execute(_ requests: [Request], isShared: Bool) async throws -> PostgresRows {
        let (values, servers) = (Self.values(requests, isShared: isShared), requests.compactMap(\.server))
        if servers.isEmpty { return try await store.pool.execute(statement, values) }
        return try await store.pool.pipeline([FleetStore.requiring(servers: servers), (statement, values)])[1]
    }

    private static func values(_ requests: [Request], isShared: Bool) -> [PostgresValue] {
        let parts = requests.map { request -> (verb: String, value: String?, time: Duration?) in
            switch request.write {
            case .record(let output, let took): ("record", output, took)
            case .start(let use): ("start", "\(use)", nil)
            case .forget(let use): ("forget", "\(use)", nil)
            case .fail(let error): ("fail", error, nil)
            case .sleep(let time): ("sleep", nil, time)
            case .signal(let name, let time): ("signal", name, time)
            case .call(let document): ("call", document, nil)
            }
        }
        let senders = requests[0].sender.indices.map { index in
            PostgresValue.textArray(requests.map { $0.sender[index] })
        }
        let writes: [PostgresValue] = [
            .textArray(parts.map(\.verb)), .textArray(requests.map(\.name)), .textArray(parts.map(\.value)),
            .int64Array(parts.map { $0.time?.milliseconds }), .bool(isShared),
        ]
        return requests.map(\.claim).values + writes + senders
    }
}

extension StepWrite {
    /// A call must lock its child. Large results would make a batch huge, and hold up the steps of other jobs.
    var isSentAlone: Bool { kind == .call || outputBytes > 256 << 10 }

    /// Whether later attempts skip the step's body, and so do not enqueue its jobs again.
    var endsBody: Bool {
        switch self {
        case .record, .fail: true
        case .start, .forget, .sleep, .signal, .call: false
        }
    }
}

extension StepAnswer {
    /// From the columns of `gaia.write_step`.
    fileprivate init(_ answer: String, _ result: String?, step name: String, of job: JobIdentity) throws {
        switch answer {
        case "succeeded": self = .succeeded(output: result ?? "null")
        case "failed": self = .failed(error: result ?? "{}")
        case "timed-out": self = .timedOut
        case "cancelled": self = .cancelled(reason: result.flatMap { RawJSON(unchecked: $0).string } ?? "")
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
        case "too-large":
            self = .invalid(
                "the result of the step '\(name)' exceeds the limit of \(StepLimit.totalBytes) bytes for the results of a job; "
                    + "send or return references instead, then repeat the step")
        default: throw UnknownState(name: answer)
        }
    }
}
