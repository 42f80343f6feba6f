/// One checked request to one URL. A redirect leads to the next hop, by the rules of RFC 9110, 15.4.
///
/// ``CurlMulti`` follows redirects with it. So can a caller that has its own checks before each hop.
package struct CurlHop: Sendable {
    /// The first request, with the method, headers and body that the redirects have left.
    private(set) var request: CurlRequest
    package private(set) var url: CurlURL
    /// Number of redirects before this hop.
    package private(set) var redirects = 0
    private var cookies = CookieJar()

    /// The first hop of a request.
    package init(_ request: CurlRequest) throws(CurlError) {
        try HeaderRules.check(method: request.method)
        try HeaderRules.check(headers: request.headers)
        guard request.method != "HEAD" || (request.body?.isEmpty ?? true) && request.upload == nil else {
            throw CurlError(.badRequest, "a HEAD request cannot have a body")
        }
        guard request.timeout > .zero, request.connectTimeout > .zero, request.idleTimeout ?? request.timeout > .zero
        else {
            throw CurlError(.badRequest, "timeouts must be above zero")
        }
        guard request.receiveWindow > 0, request.maxResponseBytes >= 0, request.followRedirects >= 0 else {
            throw CurlError(.badRequest, "limits must not be negative")
        }
        url = try CurlURL(request.url)
        self.request = request
    }

    /// Whether libcurl must ask the system for the host's addresses.
    var needsLookup: Bool { url.needsLookup && request.addresses?.isEmpty != false }

    /// Whether repeating this hop may repeat an effect.
    package var hasEffect: Bool { request.method == "POST" || request.method == "PATCH" }

    /// The headers to send, with the cookies that earlier hops have set.
    var headers: [(name: String, value: String)] { cookies.adding(to: request.headers, for: url) }

    /// This hop as a separate request, which follows no redirects.
    package var step: CurlRequest {
        var step = request
        step.url = url.text
        step.headers = headers
        step.followRedirects = 0
        return step
    }

    /// The next hop; nil if this is the final response, because it is not a redirect or has no `Location`.
    ///
    /// - Parameter headers: those of the response. The next hops send its cookies.
    /// - Throws: if the redirect leads to a URL that is not allowed, or if there were too many.
    package func next(status: Int, location: String?, headers: [(String, String)] = []) throws(CurlError) -> CurlHop? {
        guard [301, 302, 303, 307, 308].contains(status), let location, !location.isEmpty else { return nil }
        guard redirects < min(request.followRedirects, CurlRequest.maxRedirects) else {
            // If no redirects were allowed, the 3xx itself is the response. If they ran out, it is probably a loop.
            guard redirects > 0 else { return nil }
            throw CurlError(.tooManyRedirects, "more than \(redirects) redirects")
        }
        var next = self
        next.url = try url.redirected(to: location)
        guard request.allowsRedirect?(url, next.url) ?? true else {
            throw CurlError(.badURL, "the redirect's URL would take a secret to another host")
        }
        next.redirects += 1
        next.request.addresses = nil
        for (name, value) in headers where equalIgnoringCase(name, "Set-Cookie") {
            try next.cookies.store(value, from: url, isConfined: request.confinesCookie?(url, value) ?? false)
        }
        if becomesGet(after: status) {
            next.request.method = "GET"
            next.request.body = nil
            next.request.upload = nil
            next.request.hasSecretBody = false
            next.request.headers.removeAll { HeaderRules.describesBody($0.name) }
        }
        guard !next.request.hasSecretBody else {
            throw CurlError(
                .badURL,
                "the server has answered \(status), which asks to send the body again to another URL. The body has a secret "
                    + "that goes only to the credential's 'url'; change that to the URL that the server wants")
        }
        if next.url.origin != url.origin {
            next.request.headers.removeAll { HeaderRules.staysWithOrigin($0.name) }
        }
        return next
    }

    /// Whether the next request must be a GET. 303 requires it. 301 and 302 should repeat the method, but for POST all clients
    /// send a GET.
    func becomesGet(after status: Int) -> Bool {
        switch status {
        case 303: request.method != "GET" && request.method != "HEAD"
        case 301, 302: request.method == "POST"
        default: false
        }
    }
}
