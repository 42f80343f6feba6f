import FleetModel
import FleetStore
import FleetWeb
import FleetWorker
import HTTPTypes
import Hummingbird
import Logging
import PostgresClient

/// Answers the requests in which a pull worker reports the progress or the outcomes of its jobs.
extension PullAPI {
    @inline(never)
    func progress(_ body: DocumentFields, _ caller: PullCaller, _ call: HTTPCall) async throws -> Response {
        let jobs = try body.jobs(of: .progress, schemas)
        let reports = try jobs.map { (claim: $0, fraction: try $1.fraction(), note: try $1.note("note")) }
        let additions = try jobs.map { job in try readers.compactMap { try $0.readReport(job.fields) }.first }
        let suspects = Set(try jobs.filter { try $0.fields.flag("suspect") == true }.map { $0.0 })
        let unstored = try await storeLogs(of: jobs, caller, call)
        let answers = try await retryingOnce {
            try await store.extend(reports, additions: additions, suspects: suspects, by: caller)
        }
        for case (let attempt, let progress)? in answers {
            intake.worker?.announce(progress: progress, of: attempt.job, attempt: attempt.ownership.attempt)
        }
        let receipts = zip(reports, answers).map {
            Receipt(
                claim: $0.claim, state: $1 == nil ? nil : .running, cancelReason: $1?.attempt.cancelReason,
                hasLogFailed: unstored.contains($0.claim))
        }
        return try await response(receipts, caller)
    }

    /// Inlined, its variables would take memory in every request that waits.
    @inline(never)
    func settle(_ verb: PullVerb, _ body: DocumentFields, _ caller: PullCaller, _ call: HTTPCall) async throws
        -> Response
    {
        let jobs = try body.jobs(of: verb, schemas)
        let ended = try jobs.map {
            try PulledOutcome(
                $0, outcome(verb, of: $0, $1, call), note: $1.note("note") ?? $1.note("message"),
                enqueuedOn: $1.enqueuedOn())
        }
        let next = try body.json("claim").map {
            try DocumentFields($0, of: "'claim'", known: JSONSchema.nextClaim.memberNames).request(by: caller)
        }
        if next == nil, call.wait != nil { throw Problem.badRequest("'wait' needs the member 'claim' in the body") }
        let shared = next.flatMap { claims.isOnlyBuiltIn($0.caller.credential) ? nil : $0 }
        try await storeProgress(of: jobs, caller)
        let unstored = try await storeLogs(of: jobs, caller, call)
        let unbegun = try jobs.filter { try $0.fields.flag("begun") == false }.map { $0.0 }
        let freed = try await store.unclaim(unbegun, by: caller)
        let begun = freed.isEmpty ? ended : ended.filter { !freed.contains($0.claim.identity) }
        let (answers, first) =
            begun.isEmpty ? ([], nil) : try await outcomes.end(PullReport(verb, begun, by: caller), next: shared)
        var rest = answers.makeIterator()
        let receipts = ended.map { outcome in
            let answer = freed.contains(outcome.claim.identity) ? nil : rest.next()
            return Receipt(
                claim: outcome.claim, state: answer.map(\.state) ?? .queued, outputError: answer?.outputError,
                hasLogFailed: unstored.contains(outcome.claim))
        }
        guard let next else {
            claims.noteEnd(by: caller)
            return try await response(receipts, caller)
        }
        return Self.response(receipts, claim: try await claim(next, first: first, call))
    }

    private func outcome(_ verb: PullVerb, of claim: ClaimID, _ job: DocumentFields, _ call: HTTPCall) throws -> Outcome
    {
        switch verb {
        case .complete:
            try job.outputError().map { Outcome.succeededWithoutOutput($0) }
                ?? Outcome(output: job.json("output")?.text ?? "null", bytesMax: configuration.outputBytesMax)
        case .fail: try handlers.limitOutcome(of: claim, job, call.caller) ?? .failed(job.failure())
        case .snooze:
            try handlers.limitOutcome(of: claim, job, call.caller)
                ?? .snoozed(JobSnooze(for: job.required("for_ms", job.duration)))
        case .suspend: .suspended
        default: .handedBack
        }
    }

    /// Stores the lines that come with a report or an outcome. If the database fails, or the caller is at its bound, the rest of
    /// the request still counts.
    ///
    /// - Returns: the claims whose lines may not be stored.
    private func storeLogs(of jobs: [(claim: ClaimID, fields: DocumentFields)], _ caller: PullCaller, _ call: HTTPCall)
        async throws
        -> Set<ClaimID>
    {
        let writes = try jobs.compactMap { try $1.log(of: $0) }
        let unfinished = handlers.web.unfinished
        for range in LogWrite.statements(for: writes) {
            do {
                try unfinished.requireRoom(for: call.caller, toCancel: true)
                try await store.write(writes[range], by: caller.owner, after: caller.check())
                for write in writes[range] {
                    let bytes = write.lines.reduce(0) { $0 + $1.text.utf8.count }
                    unfinished.add(written: bytes, to: write.claim.identity, for: call.caller)
                }
            } catch {
                // The rest of the request gets this refusal too, unless it repeats an outcome.
                if (error as? PostgresError).flatMap(PullRefusal.init) != nil { return [] }
                let open = writes[range.lowerBound...].map(\.claim)
                let cause = (error as? PostgresError)?.message ?? "\(error)"
                logger.warning("the logs of \(open.count) jobs, such as \(open[0].identity), were not stored: \(cause)")
                return Set(open)
            }
        }
        return []
    }

    /// Stores and publishes the progress that comes with outcomes. If the database fails, the outcomes still count.
    private func storeProgress(of jobs: [(claim: ClaimID, fields: DocumentFields)], _ caller: PullCaller) async throws {
        var reports: [(claim: ClaimID, fraction: Double?, note: String?)] = []
        for (claim, job) in jobs {
            guard let json = job.json("progress") else { continue }
            let report = try DocumentFields(json, of: "'progress'", known: JSONSchema.lastProgress.memberNames)
            reports.append((claim, try report.fraction(), try report.note("note")))
        }
        if reports.isEmpty { return }
        do {
            for case (let attempt, let progress)? in try await store.extend(reports, by: caller) {
                intake.worker?.announce(progress: progress, of: attempt.job, attempt: attempt.ownership.attempt)
            }
        } catch is PullRefusal {
            // The rest of the request gets this refusal too, unless it repeats an outcome.
        } catch {
            let cause = (error as? PostgresError)?.message ?? "\(error)"
            logger.warning("the last progress of \(reports.count) jobs was not stored: \(cause)")
        }
    }

    /// What a request did to one job.
    private struct Receipt {
        let claim: ClaimID
        /// Nil if the claim is stale.
        let state: JobState?
        var cancelReason: String?
        var outputError: String?
        let hasLogFailed: Bool

        var document: String {
            JSONWriter.object { json in
                json.member("id", claim.identity.description)
                json.member("state", state?.rawValue ?? "stale")
                if let cancelReason { json.member("cancel", cancelReason) }
                if let outputError { json.member("output_error", outputError) }
                if hasLogFailed { json.member("log_failed", json: "true") }
            }.text
        }
    }

    /// 200 if no claim is stale, 409 if all are, otherwise 207.
    private func response(_ receipts: [Receipt], _ caller: PullCaller) async throws -> Response {
        let stale = receipts.count { $0.state == nil }
        if stale == receipts.count { try await retryingOnce { try await store.check(caller) } }
        if stale == receipts.count, let first = receipts.first?.claim {
            throw PullRefusal(
                .staleToken,
                "this worker does not own \(first.identity) with token \(first.token); nothing was written: stop working on it"
            )
        }
        return Self.response(receipts, claim: nil)
    }

    private static func response(_ receipts: [Receipt], claim: String?) -> Response {
        let members = #""jobs":\#(list(receipts.map(\.document)))"# + (claim.map { #","claim":\#($0)"# } ?? "")
        return .json(receipts.contains { $0.state == nil } ? .multiStatus : .ok, Array("{\(members)}".utf8))
    }
}
