import FleetModel
import HTTPTypes
import Hummingbird
import NIOCore

/// Pages for people, which `gaia web` serves beside its API. They check by themselves who is signed in.
///
/// The server refuses forms of other sites, and adds the security headers to every response.
package protocol Pages: Sendable {
    /// - Parameter path: such as `/jobs`. It becomes a label of metrics, so accept only a fixed set of paths.
    func serves(_ path: String) -> Bool

    /// Who is signed in; nil for a page that anybody can open. The server charges the request to them.
    func caller(of request: PageRequest) async throws(Problem) -> Caller?

    /// - Parameter readForm: reads the fields of a POST request, if its body has at most this many bytes. Let its errors pass.
    func answer(_ request: PageRequest, readForm: (Int) async throws -> [String: String]) async throws -> PageResponse
}

/// The head of a GET request, or of a POST request that comes from one of our pages.
package struct PageRequest: Sendable {
    package let isPost: Bool
    package let path: String
    package let query: [String: String]
    fileprivate let headers: HTTPFields
    /// The header `Host`, and the setting `pages.url`.
    fileprivate let host, site: String?
    /// The client's, for the log.
    package let address: String
    package let authenticator: Authenticator
    /// The header `User-Agent`.
    package let agent: String?
    /// Whether it comes from a link or a form on one of our pages. Other sites cannot fake that, not even with a redirect.
    package let isFromOwnPage: Bool
    /// Our script sends one with each form.
    package let id: ChangeID?
    /// What ``Pages/caller(of:)`` has returned or thrown.
    package fileprivate(set) var caller: Result<Caller?, Problem> = .success(nil)
    fileprivate let channel: any Channel

    package var cookie: SessionCookie { cookie(prefix: "gaia") }

    package func cookie(prefix: String) -> SessionCookie {
        SessionCookie(headers, host: host, site: site, prefix: prefix)
    }

    /// Holds the answer back. It ends early if the connection is closed, so the connections bound how many wait.
    package func delay(seconds: Int) async throws {
        for _ in 0..<seconds where channel.isActive { try await channel.sleep(for: .seconds(1)) }
    }

    /// Cancels `work` if the client disconnects, so the connections bound how many wait.
    package func whileConnected(_ work: @escaping @Sendable () async throws -> String) async throws -> String {
        let task = Task { try await work() }
        channel.assign(to: nil) { task.cancel() }
        return try await withTaskCancellationHandler(operation: { try await task.value }, onCancel: { task.cancel() })
    }
}

package struct PageResponse: Sendable {
    package var status: Int
    package var type: String
    package var body: String
    /// The headers `Location` and `Set-Cookie`.
    package var location, cookie: String?
    /// Whether browsers can keep it for good.
    package var isImmutable = false

    package init(_ body: String, type: String = "text/html", status: Int = 200) {
        (self.body, self.type, self.status) = (body, type, status)
    }

    package static func redirect(to location: String, cookie: String? = nil) -> PageResponse {
        var response = PageResponse("", status: 303)
        (response.location, response.cookie) = (location, cookie)
        return response
    }
}

extension Pages {
    /// - Throws: ``Problem`` for requests that no page of ours would send.
    func respond(
        to request: Request, _ target: RequestTarget, on channel: any Channel, _ authenticator: Authenticator,
        _ bounds: RequestBounds, site: String?
    ) async throws -> Response {
        guard [.get, .head, .post].contains(request.method) else {
            var problem = Problem(.methodNotAllowed, "pages support only GET, HEAD and POST")
            problem.headers[.allow] = "GET, HEAD, POST"
            throw problem
        }
        guard request.method != .post || request.isSameOrigin else {
            throw Problem(
                .forbidden, "the form comes from another site; if you use a proxy, let it pass on the header Host")
        }
        // Behind a proxy, this names the client. Anybody can send the header, so it is only a hint.
        let forwarded = request.headers.last { $0.name.canonicalName == "x-forwarded-for" }?.value.split(separator: ",")
            .last
        let client = forwarded.flatMap {
            try? SocketAddress(ipAddress: String($0.drop { $0 == " " }), port: 0).ipAddress
        }
        var head = PageRequest(
            isPost: request.method == .post, path: target.path, query: try storable(target.query),
            headers: request.headers, host: request.head.authority, site: site,
            address: (channel.remoteAddress?.ipAddress ?? "an unknown address") + (client.map { " for \($0)" } ?? ""),
            authenticator: authenticator, agent: request.headers[.userAgent],
            isFromOwnPage: request.isSameOrigin, id: try request.headers.requestID(), channel: channel)
        do throws(Problem) { head.caller = .success(try await caller(of: head)) } catch {
            head.caller = .failure(error)
        }
        return try await bounds.serve(try? head.caller.get(), on: channel) { bytes in
            let page = try await answer(head) { limit in
                guard request.headers.contains(.contentLength) else {
                    throw Problem.badRequest("send the form with Content-Length")
                }
                let body = try await bounds.read(
                    request, on: channel, atMost: BodyLimit(limit, " in this form; use the command line for more"),
                    charging: bytes)
                return try storable(RequestTarget.read(query: String(decoding: body, as: UTF8.self)[...]))
            }
            return response(with: page, host: request.head.authority ?? "")
        }
    }

    private func response(with page: PageResponse, host: String) -> Response {
        var headers = securityHeaders
        // Before Safari 15.4, 'self' does not cover WebSockets.
        let isPlain =
            !host.isEmpty && host.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || ".:-".contains($0)) }
        headers[.contentSecurityPolicy] = """
            default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; \
            frame-ancestors 'none'; connect-src 'self'\(isPlain ? " ws://\(host) wss://\(host)" : "")
            """
        headers[.contentType] = "\(page.type); charset=utf-8"
        headers[.cacheControl] = page.isImmutable ? "max-age=31536000, immutable" : "no-store"
        headers[.location] = page.location
        headers[.setCookie] = page.cookie
        return Response(
            status: .init(code: page.status), headers: headers, body: .init(byteBuffer: ByteBuffer(string: page.body)))
    }

    private func storable(_ fields: [String: String]) throws -> [String: String] {
        if fields.values.contains(where: { $0.utf8.contains(0) }) {
            throw Problem.badRequest("a field contains NUL; remove it")
        }
        return fields
    }
}

// `!`: both are valid names of headers.
private let fetchSite = HTTPField.Name("Sec-Fetch-Site")!
private let securityHeaders: HTTPFields = [
    .xContentTypeOptions: "nosniff", HTTPField.Name("Referrer-Policy")!: "same-origin",
]

extension Request {
    /// Scripts cannot set these headers. Browsers send the first only over HTTPS and to this machine, and `Origin` with every POST.
    fileprivate var isSameOrigin: Bool {
        if let site = headers[fetchSite] { return site == "same-origin" }
        let page = method == .post ? headers[.origin].map { $0 + "/" } : headers[.referer]
        guard let page, let host = head.authority else { return false }
        return page.hasPrefix("http://\(host)/") || page.hasPrefix("https://\(host)/")
    }
}
