import FleetModel
import FleetStore
import HTTPTypes
import PostgresClient

extension HTTPField.Name {
    package static let requestID = Self(ChangeID.header)!
    /// Marks each answer of `gaia web`, so that clients can tell it from that of a proxy. Its value is the time in ms since 1970.
    package static let fleet = Self("X-Gaia-Fleet")!
}

extension HTTPFields {
    /// Nil if the client has sent none.
    package func requestID() throws(Problem) -> ChangeID? {
        guard let text = self[.requestID] else { return nil }
        guard let id = ChangeID(text) else { throw .badRequest(ChangeID.rule) }
        return id
    }
}

/// What is stored for the repeats of a request.
private enum Verdict<Answer: Codable & Sendable>: Codable, Sendable {
    case answer(Answer)
    case refusal(status: Int, code: String, detail: String)
}

extension FleetStore {
    /// Does what `once` does, and also gives a repeat the first refusal of `body`. So a `resume` that has found no pause does nothing
    /// when a copy of it arrives after the next `pause`.
    ///
    /// - Parameters:
    ///   - problem: what an error of `body` means to a client; nil if it means nothing.
    ///   - outcome: nil if nothing was changed.
    package func perform<Answer: Codable & Sendable>(
        _ change: Change, for request: ChangeRequest, check: (inout Change) async throws -> Void = { _ in },
        problem: (any Error) -> Problem? = { $0 as? Problem }, outcome: (Answer) -> String? = { _ in "Done." },
        _ body: (_ action: Int64?) async throws -> Answer
    ) async throws -> Answer {
        var original: (any Error)?
        func line(_ verdict: Verdict<Answer>) -> (text: String, isChange: Bool) {
            guard case .answer(let answer) = verdict else { return ("Refused.", false) }
            return outcome(answer).map { ($0, true) } ?? ("Nothing was changed.", false)
        }
        let verdict: Verdict<Answer>
        do {
            verdict = try await once(change, for: request, check: check, outcome: line) { action in
                do { return .answer(try await pool.withSavepoint { try await body(action) }) } catch {
                    guard let refusal = problem(error), refusal.status.kind == .clientError,
                        refusal.status != .tooManyRequests
                    else { throw error }
                    original = error
                    // The reason why a request is invalid can quote its payload.
                    let isAboutState = [.notFound, .conflict].contains(refusal.status)
                    let detail = isAboutState ? refusal.detail : "this request was refused before; send a new one"
                    return .refusal(status: refusal.status.code, code: refusal.code, detail: detail)
                }
            }
        } catch let refusal as RequestRefusal {
            var problem =
                refusal == .inProgress
                ? Problem.unavailable(refusal.description)
                : Problem(.conflict, refusal.description)
            problem.code = refusal.rawValue
            throw problem
        }
        switch verdict {
        case .answer(let answer): return answer
        case .refusal(let status, let code, let detail):
            throw original ?? Problem(Problem.status(status), code: code, detail)
        }
    }
}

extension Problem {
    /// Only these constants have a reason phrase, which is a problem's title.
    package static func status(_ code: Int) -> HTTPResponse.Status {
        let known: [HTTPResponse.Status] = [.badRequest, .forbidden, .notFound, .conflict, .unprocessableContent]
        return known.first { $0.code == code } ?? .init(code: code)
    }
}

extension HTTPCall {
    /// For a route that changes something and is not an operation. Activity does not show it. A request without an id whose order does not
    /// matter is not recorded, so `body` must then do no harm if it runs twice.
    package func once<Answer: Codable & Sendable>(
        _ change: Change, in store: FleetStore, _ body: () async throws -> Answer
    ) async throws -> Answer {
        let id = try headers.requestID()
        if id == nil, change.scope == nil, change.parent == nil { return try await retryingOnce(body) }
        let content =
            "\(target.segments) \(target.query.sorted { $0.key < $1.key }) \(String(decoding: self.body, as: UTF8.self))"
        let request = ChangeRequest(id ?? .untimed(), from: caller.principal, actor: nil, content: content)
        return try await store.perform(change, for: request) { _ in try await body() }
    }
}

extension RouteDescription {
    /// For a route that takes a request id.
    package var changing: RouteDescription {
        var about = self
        let text =
            "Names this request. For a day, a repeat gets the first answer and changes nothing. With a UUID of version 7, a request "
            + "that arrives after a later change to the same thing gets 409 `late_request`."
        about.headers = headers.adding([ChangeID.header: .string(text, length: 1...200, pattern: "^[!-~]+$")])
        about.errors.append(409)
        return about
    }
}
