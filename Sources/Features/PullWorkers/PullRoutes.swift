import BacklogCapability
import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import PostgresClient

/// The routes of the pull protocol: which method answers a request, and which problem an error becomes.
extension PullAPI {
    var routes: [RouteGroup] {
        let verbs = PullVerb.allCases.map { verb in
            Route(
                .post, "{worker}/\(verb)", needs: .scoped("work"), about: schemas.about(verb),
                bodyLimit: verb == .renew ? .small("; send fewer jobs at a time") : nil,
                answer: Self.answering { try await self.perform(verb, $0, $1) })
        }
        let contextVerbs = ContextVerb.allCases.map { verb in
            Route(
                .post, "{worker}/\(verb.rawValue)", needs: .scoped("work"),
                about: verb == .spend ? verb.about.changing : verb.about,
                answer: Self.answering { try await self.handlers.perform(verb, worker: Self.worker(of: $0), $0, $1) })
        }
        let step = Route(
            .post, "{worker}/step", needs: .scoped("work"), about: .writeStep,
            answer: Self.answering { try await self.handlers.step(worker: Self.worker(of: $0), $0, $1) })
        let registration = Route(
            .post, needs: .scoped("work"), about: schemas.aboutRegistration,
            answer: Self.answering { try await self.register($0, $1) })
        return [
            RouteGroup(
                "/v1/workers", isCrossOrigin: true,
                notFound: { $0.count == 2 ? Self.pathAdvice : nil }, [registration, step] + verbs + contextVerbs)
        ]
    }

    private static let pathAdvice =
        "use /v1/workers/ID/VERB, with the number from the registration and one of "
        + (PullVerb.allCases.map(\.rawValue) + ContextVerb.allCases.map(\.rawValue) + ["step"]).joined(separator: ", ")

    private static func worker(of call: HTTPCall) throws -> Int64 {
        guard let id = Int64(call.parameter("worker")), id > 0 else { throw Problem(.notFound, pathAdvice) }
        return id
    }

    /// Gives a route the credential, which the ledger compares with the worker, and turns its errors into the problems of the pull protocol.
    private static func answering(_ body: @escaping @Sendable (HTTPCall, PullCredential) async throws -> Response)
        -> @Sendable (HTTPCall) async throws -> Response
    {
        { call in
            let caller = call.caller
            do {
                return try await body(
                    call,
                    PullCredential(
                        principal: caller.principal, scopes: caller.scopes(of: "work"),
                        readable: caller.scopes(of: "read")))
            } catch let error as InvalidJSON {
                throw Problem.badRequest(error.description)
            } catch let error as InvalidJobDocument {
                throw Problem(PullRefusal(.invalid, error.description))
            } catch let refusal as PullRefusal {
                if refusal.code == .missingGrant { try caller.require(Grant("work", refusal.description)) }
                throw Problem(refusal)
            } catch let error as PostgresError where DatabaseFault.isOtherServer(error) {
                throw Problem(PullRefusal(.enqueueAgain, error.message))
            }
        }
    }

    private func perform(_ verb: PullVerb, _ call: HTTPCall, _ credential: PullCredential) async throws -> Response {
        let id = try Self.worker(of: call)
        let body = try DocumentFields(
            RawJSON(repairing: call.body), of: "the body of '\(verb)'", known: schemas.body(of: verb).memberNames)
        let epoch = try body.required("epoch") { try body.integer($0, 1...Int(Int32.max)) }
        let caller = PullCaller(credential, owner: WorkerEpoch(worker: id, epoch: epoch))
        switch verb {
        case .renew:
            let busy = try body.duration("busy_for_ms")
            let notStopping = try (body.list("not_stopping") ?? []).map {
                try DocumentFields.jobID($0.string ?? "", in: "not_stopping").description
            }
            let status = try await retryingOnce {
                try await leases.renew(
                    caller, lease: settings.lease, busy: busy, notStopping: notStopping, plugins: plugins)
            }
            return .json(.ok, Array(status.utf8))
        case .leave:
            try await retryingOnce { try await store.leave(caller) }
            return .json(.ok, Array(#"{"status":"gone"}"#.utf8))
        case .claim: return .json(.ok, Array(try await claim(body.request(by: caller), call).utf8))
        case .progress: return try await progress(body, caller, call)
        case .complete, .fail, .snooze, .suspend, .release: return try await settle(verb, body, caller, call)
        }
    }

    static func list(_ documents: [String]) -> String { "[\(documents.joined(separator: ","))]" }
}

extension Problem {
    package init(_ refusal: PullRefusal) {
        let status: HTTPResponse.Status =
            switch refusal.code {
            case .unknownWorker: .notFound
            case .missingGrant: .forbidden
            case .tooManyWorkers: .tooManyRequests
            case .invalid: .unprocessableContent
            case .staleEpoch, .staleToken, .nameInUse, .superseded, .wrongMode, .enqueueAgain: .conflict
            }
        self.init(status, code: refusal.code.rawValue, refusal.description)
    }
}
