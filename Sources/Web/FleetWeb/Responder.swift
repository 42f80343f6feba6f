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

/// Checks each request (token, grant, path, method, query, content type, body) and passes it to its ``Route``.
///
/// This and the APIs are classes. Each request would keep several copies of a struct while it waits.
final class Responder: HTTPResponder {
    private let routes: RouteTable
    private let pages: [any Pages]
    private let configuration: HTTPConfiguration
    private let authenticator: Authenticator
    private let bounds: RequestBounds
    private let metrics: WebMetrics
    private let logger: Logger
    private let outageLines = OncePerSecond()

    init(_ groups: [RouteGroup], pages: [any Pages], _ context: WebContext) {
        (routes, self.pages) = (RouteTable(groups), pages)
        (configuration, authenticator, logger) = (context.configuration, context.authenticator, context.logger)
        (bounds, metrics) = (RequestBounds(configuration), WebMetrics(context.metrics))
    }

    var samples: [MetricSample] { bounds.samples }

    func respond(to request: Request, context: ConnectionContext) async throws -> Response {
        let tracer = InstrumentationSystem.tracer
        let traceparent = request.headers[Self.traceparent].flatMap { Job.flaw(inShortText: $0) == nil ? $0 : nil }
        let span = tracer.startSpan(
            request.method.rawValue, context: tracer.context(from: traceparent), ofKind: .server)
        span.set(["http.request.method": .string(request.method.rawValue), "url.path": .string(request.uri.path)])
        let start = ContinuousClock.now
        var (labels, status) = (WebMetrics.Labels(), 500)
        defer { metrics.answered(request.method, labels, status: status, took: .now - start) }
        do {
            let response = try await respond(
                to: request, context, span, tracer.traceparent(of: span.context) ?? traceparent, &labels)
            status = response.status.code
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
        to request: Request, _ context: ConnectionContext, _ span: any Span, _ traceparent: String?,
        _ labels: inout WebMetrics.Labels
    ) async throws -> Response {
        let target = Result { () throws(Problem) in try RequestTarget(request.head.path) }
        // An invalid target is reported after the token was checked.
        let match = routes.match(request.method, try? target.get())
        if !match.path.isEmpty { labels.route = match.path }
        let isCrossOrigin = match.group.isCrossOrigin
        if isCrossOrigin, !request.hasBody, request.method == .options,
            request.headers.contains(.accessControlRequestMethod)
        {
            return Self.preflight
        }
        func finished(_ response: Response) -> Response {
            var response = response
            response.headers[.fleet] = String(WallClock.milliseconds)
            if isCrossOrigin {
                response.headers[.accessControlAllowOrigin] = "*"
                response.headers[.accessControlExposeHeaders] = HTTPField.Name.fleet.rawName
            }
            if request.method == .head {
                response = Response(status: response.status, headers: response.headers)
            }
            return response
        }
        do {
            if let target = try? target.get(), let pages = pages.first(where: { $0.serves(target.path) }) {
                span.operationName = "\(request.method.rawValue) \(target.path)"
                labels.route = target.path
                let page = try await explaining(request) {
                    try await pages.respond(
                        to: request, target, on: context.channel, authenticator, bounds, site: configuration.site)
                }
                return finished(page)
            }
            // Pages get no token in the header. A browser must not be asked for one because its query is invalid.
            if case .failure(let problem) = target,
                let path = try? RequestTarget(request.head.path.map { String($0.prefix { $0 != "?" }) }).path,
                pages.contains(where: { $0.serves(path) })
            {
                throw problem
            }
            // Check the token before reporting any other error.
            let caller = try await caller(of: request, target, match, context.channel)
            let (route, call) = try open(request, target.get(), match, caller, traceparent, context)
            labels.waits = call.wait != nil
            span.operationName = "\(request.method.rawValue) \(match.path)"
            span.set(["http.route": .string(match.path)])
            return finished(try await explaining(request) { try await answer(call, route, request) })
        } catch let problem as Problem {
            return finished(problem.response)
        }
    }

    // MARK: The head

    /// Lets a web page of any origin send requests. That is safe, because browsers never add a bearer token by themselves.
    private static var preflight: Response {
        Response(
            status: .noContent,
            headers: [
                .accessControlAllowOrigin: "*",
                .accessControlAllowHeaders: "authorization, content-type, idempotency-key, last-event-id, traceparent",
                .accessControlMaxAge: "7200",
            ])
    }

    /// Nil if the route needs no token.
    private func caller(
        of request: Request, _ target: Result<RequestTarget, Problem>, _ match: RouteTable.Match, _ channel: any Channel
    ) async throws(Problem) -> Caller? {
        guard match.needs != .anyone else { return nil }
        let queryToken = match.group.acceptsTokenInQuery ? try target.get().query["access_token"] : nil
        let caller =
            if match.group.acceptsSession, let cookie = request.sessionInPlaceOfToken(site: configuration.site) {
                try await cookie.caller(authenticator)
            } else {
                try await authenticator.caller(
                    request.headers, queryToken: queryToken, from: channel.remoteAddress?.ipAddress)
            }
        try caller.require(match.needs)
        return caller
    }

    /// A wait ends with the token that began it.
    private func run(_ route: Route, _ call: HTTPCall) async throws -> Response {
        guard let caller = call.knownCaller else { return try await route.answer(call) }
        // The body can have taken a while.
        if let refusal = authenticator.refusal(of: caller) { throw refusal }
        guard call.wait != nil else { return try await route.answer(call) }
        let stop = authenticator.watch(caller) { [disconnect = call.disconnect] _ in disconnect.happened() }
        defer { stop() }
        let outcome: Result<Response, any Error>
        do { outcome = .success(try await route.answer(call)) } catch { outcome = .failure(error) }
        if let refusal = authenticator.refusal(of: caller) { throw refusal }
        return try outcome.get()
    }

    private func open(
        _ request: Request, _ target: RequestTarget, _ match: RouteTable.Match, _ caller: Caller?,
        _ traceparent: String?, _ context: ConnectionContext
    ) throws(Problem) -> (Route, HTTPCall) {
        let route = try match.route.get()
        try target.checkParameters(route.about.query.names + (match.group.acceptsTokenInQuery ? ["access_token"] : []))
        let isStreamed = route.about.body?.isBytes == true
        if [.post, .put, .patch].contains(request.method) { try checkContent(request, isJSON: !isStreamed) }
        let seconds = try target.number("wait", HTTPConfiguration.waitRange) ?? 0
        let call = HTTPCall(
            request.head, target, traceparent: traceparent,
            wait: seconds > 0 ? min(.seconds(seconds), configuration.waitMax) : nil, caller: caller,
            channel: context.channel, pattern: match.pattern, stream: isStreamed ? request.body : nil)
        return (route, call)
    }

    private func checkContent(_ request: Request, isJSON: Bool) throws(Problem) {
        let type = request.headers[.contentType] ?? ""
        let parts = type.lowercased().split(separator: ";").map { $0.filter { $0 != " " && $0 != "\t" && $0 != "\"" } }
        let isUTF8 = parts.dropFirst().allSatisfy { !$0.hasPrefix("charset=") || $0 == "charset=utf-8" }
        guard !isJSON || parts.first == "application/json" && isUTF8 else {
            throw Problem(.unsupportedMediaType, "send the body as 'Content-Type: application/json', in UTF-8")
        }
        if let coding = request.headers[.contentEncoding], coding.lowercased() != "identity" {
            throw Problem(.unsupportedMediaType, "send the body uncompressed, without Content-Encoding")
        }
    }

    // MARK: The body

    private func answer(_ call: HTTPCall, _ route: Route, _ request: Request) async throws -> Response {
        try await bounds.serve(call.knownCaller, on: call.channel, disconnect: call.disconnect) { bytes in
            if request.hasBody, call.stream == nil {
                let usual = BodyLimit(configuration.bodyBytesMax, " (http.body_bytes); send less at a time")
                let limit = route.bodyLimit ?? (call.method == .post ? usual : .small())
                call.body = try await bounds.read(request, on: call.channel, atMost: limit, charging: bytes)
            }
            return try await bounds.admit(call, charging: bytes) { try await run(route, call) }
        }
    }

    /// Turns every error into a ``Problem``.
    private func explaining<Value>(_ request: Request, _ body: () async throws -> Value) async throws -> Value {
        do {
            return try await body()
        } catch let problem as Problem {
            throw problem
        } catch let error as InvalidJobDocument {
            throw Problem(.unprocessableContent, error.description)
        } catch let error as PostgresError where error.isOutage {
            if outageLines.allows() { logger.warning("an HTTP request failed: \(error)") }
            let cause =
                DatabaseFault.isLock(error) ? "another transaction has locked the data" : "the database is unreachable"
            throw Problem.unavailable("\(cause); you can safely send the same request again")
        } catch {
            // A bug, or a newer release has changed the ledger. The client cannot fix it.
            logger.error("\(request.method) \(request.uri.path): \(error)")
            throw Problem(.internalServerError, "internal error; see the log of gaia web")
        }
    }
}

extension Request {
    /// Another site can make a browser send its cookie. So it counts only for requests that change nothing.
    fileprivate func sessionInPlaceOfToken(site: String?) -> SessionCookie? {
        guard [.get, .head].contains(method), !headers.contains(.authorization) else { return nil }
        let cookie = SessionCookie(headers, host: head.authority, site: site)
        return cookie.secret == nil ? nil : cookie
    }

    package var hasBody: Bool {
        headers[.transferEncoding] != nil || (headers[.contentLength].map { $0 != "0" } ?? false)
    }
}

/// Keeps the requests of hundreds of clients from filling the log during an outage.
package final class OncePerSecond: Sendable {
    private let nextAt = Mutex(ContinuousClock.now)

    package init() {}

    package func allows() -> Bool {
        nextAt.withLock { nextAt in
            guard nextAt <= .now else { return false }
            nextAt = .now + .seconds(1)
            return true
        }
    }
}
