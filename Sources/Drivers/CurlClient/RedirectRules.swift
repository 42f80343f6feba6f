/// The rules for redirects (RFC 9110, 15.4). Pure, so every rule is tested without a server.
enum RedirectRules {
    /// The next hop; `nil` if this is the final response, because it is not a redirect or has no `Location`.
    static func next(after hop: Hop, status: Int, location: String?) throws(CurlError) -> Hop? {
        guard [301, 302, 303, 307, 308].contains(status), let location, !location.isEmpty else { return nil }
        guard hop.redirectsLeft > 0 else {
            // If no redirects were allowed, the 3xx itself is the response. If they ran out, it is probably a loop.
            guard hop.redirects > 0 else { return nil }
            throw CurlError(.tooManyRedirects, "more than \(hop.redirects) redirects")
        }
        let url = try hop.url.redirected(to: hop.locationFilter?(location) ?? location)
        var next = hop
        next.url = url
        next.redirects += 1
        next.redirectsLeft -= 1
        if becomesGet(hop.method, status) {
            next.method = "GET"
            next.body = nil
            next.headers.removeAll { HeaderRules.describesBody($0.name) }
        }
        if url.origin != hop.url.origin {
            next.headers.removeAll { HeaderRules.staysWithOrigin($0.name) }
        }
        return next
    }

    /// Whether the next request must be a GET. 303 requires it. 301 and 302 should repeat the method, but for POST all clients
    /// send a GET.
    private static func becomesGet(_ method: String, _ status: Int) -> Bool {
        switch status {
        case 303: method != "GET" && method != "HEAD"
        case 301, 302: method == "POST"
        default: false
        }
    }
}

/// One request to one URL. A redirect leads to the next hop.
struct Hop: Sendable {
    var method: String
    var url: CurlURL
    var headers: [(name: String, value: String)]
    var body: [UInt8]?
    var redirects: Int
    var redirectsLeft: Int
    let locationFilter: (@Sendable (String) -> String)?

    var isRepeatable: Bool { HeaderRules.isRepeatable(method: method, headers: headers) }

    /// Checks the request.
    init(_ request: CurlRequest) throws(CurlError) {
        try HeaderRules.check(method: request.method)
        try HeaderRules.check(headers: request.headers)
        guard request.method != "HEAD" || request.body?.isEmpty ?? true else {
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
        method = request.method
        headers = request.headers
        body = request.body
        locationFilter = request.locationFilter
        redirects = 0
        redirectsLeft = min(request.followRedirects, CurlRequest.maxRedirects)
    }
}
