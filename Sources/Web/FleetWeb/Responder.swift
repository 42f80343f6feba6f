import FleetModel
import FleetObservability
import FleetStore
import HTTPTypes
import Hummingbird
import Logging
import NIOCore
import PostgresClient
import Synchronization
import Tracing

/// The connection of a request.
struct ConnectionContext: InitializableFromSource {
    let channel: any Channel

    init(source: ApplicationRequestContextSource) { channel = source.channel }
}

/// A request whose head is valid.
struct Call: Sendable {
    let method: HTTPRequest.Method
    let resource: Resource
    let target: RequestTarget
    let headers: HTTPFields
    let disconnect = ClientDisconnect()
    /// The trace context for the jobs that it enqueues.
    let traceparent: String?
    /// How long the client wants to wait for the job to end. Nil if it does not wait.
    let wait: Duration?
    /// Only for the pull protocol, the registry and memories.
    let accessToken: AccessToken?
    let eventLoop: any EventLoop

    /// Like `Task.sleep`, for time limits that are usually cancelled. A cancelled `Task.sleep` keeps memory until its time is over.
    func sleep(for time: Duration) async throws {
        let (over, continuation) = AsyncStream.makeStream(of: Never.self)
        let timer = eventLoop.scheduleTask(in: .milliseconds(time.milliseconds)) { continuation.finish() }
        defer { timer.cancel() }
        for await _ in over {}
        try Task.checkCancellation()
    }
}

/// Tells a waiting request that its client has disconnected.
final class ClientDisconnect: Sendable {
    private let state = Mutex<(hasHappened: Bool, end: (@Sendable () -> Void)?)>((false, nil))

    var hasHappened: Bool { state.withLock(\.hasHappened) }

    func happened() {
        let end = state.withLock { state in
            state.hasHappened = true
            return state.end
        }
        end?()
    }

    /// - Parameter end: called when the client disconnects; at once if it already has.
    func whenHappened(_ end: @escaping @Sendable () -> Void) {
        let isOver = state.withLock { state in
            state.end = end
            return state.hasHappened
        }
        if isOver { end() }
    }
}

/// Checks each request (target, token, method, query, content type, body) and passes it to ``JobAPI``.
///
/// This and the APIs are classes. Each request would keep several copies of a struct while it waits.
final class Responder: HTTPResponder {
    let api: JobAPI
    let configuration: HTTPConfiguration
    let pages: (any Pages)?
    let budget: BodyBudget
    let logger: Logger
    private let gatewayToken: BearerToken
    private let outageLines = OncePerSecond()

    init(api: JobAPI, configuration: HTTPConfiguration, pages: (any Pages)?, budget: BodyBudget, logger: Logger) {
        (self.api, self.configuration, self.pages) = (api, configuration, pages)
        (self.budget, self.logger) = (budget, logger)
        gatewayToken = configuration.token.forGateways
    }

    func respond(to request: Request, context: ConnectionContext) async throws -> Response {
        let tracer = InstrumentationSystem.tracer
        let traceparent = request.headers[Self.traceparent].flatMap { Job.flaw(inShortText: $0) == nil ? $0 : nil }
        let span = tracer.startSpan(
            request.method.rawValue, context: tracer.context(from: traceparent), ofKind: .server)
        span.set(["http.request.method": .string(request.method.rawValue), "url.path": .string(request.uri.path)])
        do {
            let response = try await respond(
                to: request, context, span, tracer.traceparent(of: span.context) ?? traceparent)
            span.set(["http.response.status_code": .int(Int64(response.status.code))])
            if response.status.code < 500 { span.end() } else { span.fail("\(response.status.code)") }
            return response
        } catch {
            span.fail("\(type(of: error))")
            throw error
        }
    }

    private static let traceparent = HTTPField.Name("traceparent")!

    private func respond(
        to request: Request, _ context: ConnectionContext, _ span: any Span, _ traceparent: String?
    ) async throws -> Response {
        var response: Response
        var isBodyRead = !request.hasBody
        var isLast = false
        let target = Result { () throws(Problem) in try RequestTarget(request.head.path) }
        // An invalid target is reported after the token was checked.
        let isPull = (try? target.get())?.isPull == true
        let takesBothTokens = (try? target.get())?.takesBothTokens == true
        let isScoped = isPull || (takesBothTokens && configuration.token.verdict(on: request.headers) == .wrong)
        let isCrossOrigin = (try? target.get())?.isCrossOrigin == true
        if isCrossOrigin, isBodyRead, request.method == .options, request.headers.contains(.accessControlRequestMethod)
        {
            return Self.preflight
        }
        func finished(_ response: Response) -> Response {
            var response = response
            if isCrossOrigin { response.headers[.accessControlAllowOrigin] = "*" }
            // Also in error responses. Otherwise the client could send its next request on a connection that is about to close.
            if isLast { response.headers[.connection] = "close" }
            if !isBodyRead { closeSoon(&response, context.channel) }
            if request.method == .head {
                response = Response(status: response.status, headers: response.headers)
            }
            return response
        }
        do {
            if request.method == .get, let target = try? target.get(), target.isEvents {
                guard isBodyRead else { throw Problem.badRequest("send this request without a body") }
                return try api.live.eventStream(request, target, on: context.channel)
            }
            if let pages, let target = try? target.get(), pages.serves(target.path) {
                span.operationName = "\(request.method.rawValue) \(target.path)"
                let page = try await explaining(request) {
                    try await pages.respond(
                        to: request, target, on: context.channel, bodyTimeout: configuration.bodyTimeout, &isBodyRead)
                }
                return finished(page)
            }
            let call = try open(request, target, isScoped ? await accessToken(of: request) : nil, traceparent, context)
            span.operationName = "\(request.method.rawValue) \(call.resource.route)"
            span.set(["http.route": .string(call.resource.route)])
            // A gateway needs its connection for the next request.
            if call.wait != nil, !call.target.isGateway {
                isLast = true
                // Keep reading after the body, to notice if the client disconnects. The connection cannot be reused then.
                response = try await request.body.consumeWithInboundCloseHandler { body in
                    try await answer(call, request, body, &isBodyRead)
                } onInboundClosed: {
                    call.disconnect.happened()
                }
            } else {
                response = try await answer(call, request, request.body, &isBodyRead)
            }
        } catch let problem as Problem {
            response = problem.response
        }
        return finished(response)
    }

    // MARK: The head

    /// Lets a web page of any origin be a pull worker, or get events. That is safe, because browsers never add an access token by themselves.
    private static var preflight: Response {
        Response(
            status: .noContent,
            headers: [
                .accessControlAllowOrigin: "*",
                .accessControlAllowHeaders: "authorization, content-type, last-event-id, traceparent",
                .accessControlMaxAge: "7200",
            ])
    }

    private func accessToken(of request: Request) async throws -> AccessToken {
        let advice = "send a secret from 'gaia token add' as 'Authorization: Bearer SECRET'"
        guard let secret = BearerToken.presented(in: request.headers) else {
            throw Problem.unauthorized("the access token is missing; \(advice)")
        }
        guard let token = try await explaining(request, { try await api.pull.accessToken(secret) }) else {
            throw Problem.unauthorized("the access token is wrong or was removed; \(advice)", error: "invalid_token")
        }
        return token
    }

    private func open(
        _ request: Request, _ target: Result<RequestTarget, Problem>, _ accessToken: AccessToken?,
        _ traceparent: String?, _ context: ConnectionContext
    ) throws(Problem) -> Call {
        // Check the token before reporting any other error.
        if (try? target.get())?.isGateway == true {
            guard gatewayToken.verdict(on: request.headers) == .valid else {
                throw .unauthorized("only gaia gateway can use this path; it needs the same http.token as gaia web")
            }
        } else if accessToken == nil, (try? target.get())?.isPublic != true {
            try authorize(request)
        }
        let resource = try target.get().resource()
        guard resource.methods.contains(request.method) else {
            let allowed = resource.methods.map(\.rawValue).joined(separator: ", ")
            var problem = Problem(.methodNotAllowed, "\(request.method.rawValue) is not supported here; use \(allowed)")
            problem.headers[.allow] = allowed
            throw problem
        }
        try target.get().checkParameters(resource.parameters(request.method))
        if [.post, .put, .patch].contains(request.method) { try checkContent(request) }
        let asked = try target.get().number("wait", HTTPConfiguration.waitRange)
        var seconds = asked ?? 0
        if case .gateway(.run) = resource {
            seconds = min(asked ?? .max, request.headers[.gatewayWait].flatMap { Int($0) } ?? 0)
        }
        return Call(
            method: request.method, resource: resource, target: try target.get(), headers: request.headers,
            traceparent: traceparent,
            wait: seconds > 0 ? min(.seconds(seconds), configuration.waitMax) : nil, accessToken: accessToken,
            eventLoop: context.channel.eventLoop)
    }

    private func authorize(_ request: Request) throws(Problem) {
        switch configuration.token.verdict(on: request.headers) {
        case .valid: return
        case .missing:
            throw .unauthorized("the token is missing; send the value of http.token as 'Authorization: Bearer TOKEN'")
        case .malformed:
            throw .unauthorized("send exactly one header 'Authorization: Bearer TOKEN'", error: "invalid_request")
        case .wrong: throw .unauthorized("the token is wrong; send the value of http.token", error: "invalid_token")
        }
    }

    private func checkContent(_ request: Request) throws(Problem) {
        let type = request.headers[.contentType] ?? ""
        let parts = type.lowercased().split(separator: ";").map { $0.filter { $0 != " " && $0 != "\t" && $0 != "\"" } }
        guard parts.first == "application/json",
            parts.dropFirst().allSatisfy({ !$0.hasPrefix("charset=") || $0 == "charset=utf-8" })
        else {
            throw Problem(.unsupportedMediaType, "send the body as 'Content-Type: application/json', in UTF-8")
        }
        if let coding = request.headers[.contentEncoding], coding.lowercased() != "identity" {
            throw Problem(.unsupportedMediaType, "send the body uncompressed, without Content-Encoding")
        }
    }

    // MARK: The body

    private func answer(
        _ call: Call, _ request: Request, _ body: RequestBody, _ isBodyRead: inout Bool
    ) async throws -> Response {
        let bytes = request.hasBody ? try await read(call, request, body) : []
        isBodyRead = true
        return try await explaining(request) { try await api.answer(call, bytes) }
    }

    /// Turns every error into a ``Problem``.
    private func explaining<Value>(_ request: Request, _ body: () async throws -> Value) async throws -> Value {
        do {
            return try await body()
        } catch let problem as Problem {
            throw problem
        } catch let error as PostgresError where error.isOutage {
            if outageLines.allows() { logger.warning("an HTTP request failed: \(error)") }
            let cause =
                DatabaseFault.isLock(error) ? "another transaction has locked the job" : "the database is unreachable"
            throw Problem.unavailable("\(cause); you can safely send the same request again")
        } catch {
            // A bug, or a newer release has changed the ledger. The client cannot fix it.
            logger.error("\(request.method) \(request.uri.path): \(error)")
            throw Problem(.internalServerError, "internal error; see the log of gaia web")
        }
    }

    private func read(_ call: Call, _ request: Request, _ body: RequestBody) async throws -> [UInt8] {
        let (limit, tooLarge) = bodyLimit(call)
        let declared = request.headers[.contentLength].flatMap { Int($0) }
        guard declared ?? 0 <= limit else { throw tooLarge }
        // Large requests that stall must not keep workers from renewing and completing. `http.connections` bounds the small ones.
        let isSmall = (call.accessToken != nil || call.target.isRegistry) && declared ?? limit <= Self.smallBodyBytesMax
        let share = isSmall ? 0 : declared ?? limit
        try budget.take(share)
        defer { budget.giveBack(share) }
        let timeout = configuration.bodyTimeout
        let bytes = try await withThrowingTaskGroup(of: [UInt8]?.self) { group in
            group.addTask {
                do {
                    let buffer = try await body.collect(upTo: limit)
                    return Array(buffer.readableBytesView)
                } catch is NIOTooManyBytesError {
                    throw tooLarge
                }
            }
            group.addTask {
                try await call.sleep(for: timeout)
                return nil
            }
            defer { group.cancelAll() }
            return try await group.next() ?? nil
        }
        guard let bytes else {
            throw Problem(.requestTimeout, "the body did not arrive within \(timeout); send the request again")
        }
        guard bytes.count == declared ?? bytes.count else {
            throw Problem.badRequest(
                "only \(bytes.count) of \(declared ?? 0) bytes of the body arrived; send the request again")
        }
        return bytes
    }

    /// The limit for renewals and instances, and for requests that should not have a body.
    private static let smallBodyBytesMax = 64 << 10

    /// The most bytes for the body of this call, and the answer to more.
    private func bodyLimit(_ call: Call) -> (Int, Problem) {
        let (limit, advice) =
            switch call.resource {
            case .memory:
                (min(MemoryRequest.bodyBytesMax, configuration.bodyBytesMax), "; split the text into single facts")
            case .pull(.worker(_, .renew)): (Self.smallBodyBytesMax, "; send fewer jobs at a time")
            case _ where call.method != .post: (Self.smallBodyBytesMax, "; send a shorter body")
            default: (configuration.bodyBytesMax, " (http.body_bytes); send fewer jobs at a time")
            }
        return (limit, .tooLarge("a request can have at most \(limit) bytes\(advice)"))
    }

    /// Closes the connection, because a part of the body was not read. First, the rest is read and discarded for a while. If the
    /// connection were closed at once, the client might not get the response.
    private func closeSoon(_ response: inout Response, _ channel: any Channel) {
        response.headers[.connection] = "close"
        let timer = channel.eventLoop.scheduleTask(in: .seconds(HTTPConfiguration.lingeringTime.components.seconds)) {
            channel.close(promise: nil)
        }
        // The timer would keep the memory of a closed connection. In an outage there are hundreds of them each second.
        channel.closeFuture.whenComplete { _ in timer.cancel() }
    }
}

extension Request {
    fileprivate var hasBody: Bool {
        headers[.transferEncoding] != nil || (headers[.contentLength].map { $0 != "0" } ?? false)
    }
}

/// Keeps the requests of hundreds of workers from filling the log during an outage.
private final class OncePerSecond: Sendable {
    private let nextAt = Mutex(ContinuousClock.now)

    func allows() -> Bool {
        nextAt.withLock { nextAt in
            guard nextAt <= .now else { return false }
            nextAt = .now + .seconds(1)
            return true
        }
    }
}

/// Limits the memory for request bodies.
final class BodyBudget: Sendable {
    private let free: Mutex<Int>

    init(bytes: Int) { free = Mutex(bytes) }

    func take(_ bytes: Int) throws(Problem) {
        let isTaken = free.withLock { free in
            guard free >= bytes else { return false }
            free -= bytes
            return true
        }
        guard isTaken else {
            throw .unavailable("there are too many large requests at the same time; send this one again later")
        }
    }

    func giveBack(_ bytes: Int) { free.withLock { $0 += bytes } }
}
