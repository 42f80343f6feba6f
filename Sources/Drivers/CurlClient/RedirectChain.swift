/// Follows the redirects of a request one by one, for a caller that has its own checks before each hop. The rules are those of
/// ``CurlRequest/followRedirects``.
package struct RedirectChain: Sendable {
    private let request: CurlRequest
    private let hop: Hop

    /// Starts before the first hop.
    package init(_ request: CurlRequest) throws(CurlError) {
        self.init(request, try Hop(request))
    }

    private init(_ request: CurlRequest, _ hop: Hop) {
        self.request = request
        self.hop = hop
    }

    /// The URL of this hop.
    package var url: CurlURL { hop.url }
    /// Whether repeating this hop may repeat an effect.
    package var hasEffect: Bool { hop.method == "POST" || hop.method == "PATCH" }
    /// Number of redirects before this hop.
    package var redirects: Int { hop.redirects }

    /// This hop as a separate request, which follows no redirects.
    package var step: CurlRequest {
        var step = request
        step.method = hop.method
        step.url = hop.url.text
        step.headers = hop.headers
        step.body = hop.body
        step.followRedirects = 0
        return step
    }

    /// The next hop; nil if this is the final response.
    ///
    /// - Throws: if the redirect leads to a URL that is not allowed, or if there were too many.
    package func next(after head: CurlHead) throws(CurlError) -> RedirectChain? {
        guard
            let next = try RedirectRules.next(after: hop, status: head.status, location: head.header("Location"))
        else { return nil }
        return RedirectChain(request, next)
    }
}
