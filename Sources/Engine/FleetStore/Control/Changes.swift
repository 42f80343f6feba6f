import FleetModel
import PostgresClient

/// What a request changes.
package struct Change: Sendable {
    /// Its line under Activity.
    package var verb: String
    package let target: String
    package var targetKind = OperatorAction.TargetKind.other
    /// Whom it is about, if its target does not say. Erasing that person also changes the stored answer.
    package var subject: String?
    /// A request is late, and is refused, if another one with the same scope was sent after it and has arrived first. The default is
    /// the noun of the verb and the target, such as `limit api.*` for `set limit`. Nil if the order does not matter.
    package var scope: String?
    /// The scope that contains this one, such as the run of a job.
    package var parent: String?
    /// The job that it changes. If a bulk action or the retry of a run has retried that job since, the request is late too.
    package var job: JobIdentity?
    /// Whether applications do this all the time. Then Activity shows it only for operators.
    package var isTraffic = false
    /// False if the change needs several transactions, or another server. If a process dies during such a change, a repeat of the
    /// request runs it again.
    package var isAtomic = true
    /// One cancellation cannot undo another, whatever their reasons are. So neither makes the other late.
    package var isCancellation = false

    package init(_ verb: String, on target: String, _ configure: (inout Change) -> Void = { _ in }) {
        let text = String(String.UnicodeScalarView(target.unicodeScalars.prefix(300).filter { $0 != "\0" }))
        (self.verb, self.target) = (verb, text)
        scope = (verb.split(separator: " ").dropFirst() + [target[...]]).joined(separator: " ")
        configure(&self)
    }
}

/// Who asks for a ``Change``, and with which request.
package struct ChangeRequest: Sendable {
    /// The principal and the actor of commands with their own connection to the database.
    package static let command = "command"

    package let id: ChangeID
    /// Each principal has its own ids.
    package let principal: String
    /// The name under Activity. Nil if the change is not shown there.
    package var actor: String?
    /// All that the request says. A repeat must say the same.
    package var content: String
    /// If false, a request that changes nothing is not shown under Activity, and cannot make the requests of others late.
    package var isFromOperator = true
    fileprivate var number = 0

    package init(_ id: ChangeID, from principal: String, actor: String?, content: String) {
        (self.id, self.principal, self.actor, self.content) = (id, principal, actor, content)
    }

    /// One of several changes in this request.
    package func part(_ number: Int, content: String) -> ChangeRequest {
        var part = self
        (part.number, part.content) = (number, content)
        return part
    }
}

/// The id of a request does not allow it. Nothing was changed.
package enum RequestRefusal: String, Error, CustomStringConvertible {
    case reused = "request_id_reused"
    case late = "late_request"
    case inProgress = "request_in_progress"

    package var description: String {
        switch self {
        case .reused: "this \(ChangeID.header) belongs to another request; give each request its own"
        case .inProgress: "a copy of this request is still in progress; send it again soon"
        case .late:
            "nothing was changed, because a request that was sent later has arrived first, or this one is a day old; "
                + "if you still want it, check your clock and send a new request"
        }
    }
}

extension FleetStore {
    /// Makes a change once, however often its request arrives. Every change with a request id passes here.
    ///
    /// ```
    ///  begin ─▶ id is known ─▶ the first answer
    ///    └────▶ check ─▶ is it late? ─▶ body ─▶ store the answer and the line under Activity ─▶ commit
    /// ```
    ///
    /// All statements that `check` and `body` send to this store are in the same transaction. If either throws, nothing is stored.
    ///
    /// - Parameters:
    ///   - check: refuses a request that is not allowed, and can complete the change's scope.
    ///   - outcome: what has happened, in a sentence, and whether that was a change.
    ///   - body: gets the id of the line under Activity. Its answer is kept for a day. An erasure finds only the change's target
    ///     and subject in it, so it must have no content of a job and no other personal data.
    /// - Throws: ``RequestRefusal``.
    package func once<Answer: Codable & Sendable>(
        _ change: Change, for request: ChangeRequest, check: (inout Change) async throws -> Void = { _ in },
        outcome: (Answer) -> (text: String, isChange: Bool), _ body: (_ action: Int64?) async throws -> Answer
    ) async throws -> Answer {
        let (principal, id) = (request.principal, "\(request.number) \(request.id)")
        // As bytes, because they can contain a NUL. The ledger stores only their hashes.
        let content = Array("\(change.verb)\n\(change.scope ?? change.target)\n\(request.content)".utf8)

        func attempt() async throws -> Answer {
            if let first = try await pool.execute(SQL.requestFind(content: content, principal: principal, id: id)) {
                guard first.isSame else { throw RequestRefusal.reused }
                if let answer = first.answer {
                    return try PayloadCoding.decode(Answer.self, from: Array(answer.utf8))
                }
            }
            var change = change
            try await check(&change)
            let effect = change.isCancellation ? Array("cancel".utf8) : content
            let refusal = try await pool.execute(
                SQL.requestBegin(
                    principal: principal, id: id, content: content, sentUnixMilliseconds: request.id.sentAt,
                    scope: change.scope.map { Array($0.utf8) }, parent: change.parent.map { Array($0.utf8) },
                    effect: effect, jobSubsystem: change.job?.subsystem, jobKey: change.job?.key))
            if let refusal = refusal.flatMap(RequestRefusal.init) { throw refusal }
            // The line comes first, so that it is not missing if the process dies during a change that is not atomic.
            var line: Int64?
            if let actor = request.actor {
                line = try await beginAction(change.verb, on: change.target, kind: change.targetKind, by: actor)
            }
            let answer: Answer
            do { answer = try await body(line) } catch {
                // `try?`: otherwise the next copy can begin after ten seconds.
                if !change.isAtomic { _ = try? await pool.execute(SQL.requestRelease(principal: principal, id: id)) }
                throw error
            }
            let (text, isChange) = outcome(answer)
            try await pool.execute(
                SQL.requestEnd(
                    outcome: text, subject: change.subject, actionID: line,
                    bindsOthers: isChange || request.isFromOperator,
                    answer: PayloadCoding.encode(answer), principal: principal, id: id))
            return answer
        }
        guard change.isAtomic else { return try await attempt() }
        return try await retryingOnce { try await pool.atomically { try await attempt() } }
    }
}
