package import AddressPolicy

/// An HTTP request with the limits for its response.
package struct CurlRequest: Sendable {
    /// A token as in RFC 9110, sent unchanged (methods are case-sensitive). `CONNECT` is refused.
    package var method: String
    /// Absolute, `http` or `https`.
    package var url: String
    /// Sent in this order. Invalid names and values with control characters are refused with ``CurlError/Kind/badRequest``. So
    /// are the headers for message framing, such as `Transfer-Encoding`, `Content-Length`, `Expect` and `Upgrade`.
    package var headers: [(name: String, value: String)]
    /// Sent with its length. `nil` is like an empty body. Methods that normally have a body then send a length of 0.
    package var body: [UInt8]?
    /// A body in place of `body`, for ``CurlMulti/perform(_:receiving:)``. That method follows no redirect with it, so follow them
    /// with ``CurlHop``.
    package var upload: CurlUpload?
    /// The addresses of the URL's host, if the caller has looked them up. They are checked like any others. A redirect's host is
    /// looked up by libcurl.
    package var addresses: [IPAddress]?
    /// Time limit for the whole request: waiting, DNS, connecting, all redirects and the whole body.
    package var timeout: Duration
    /// Time limit for DNS, connecting and the TLS handshake of each hop. It never exceeds the remaining `timeout`.
    package var connectTimeout: Duration
    /// Maximum time without receiving any data, from the start of the transfer. It includes sending the request and waiting for
    /// the first byte. When it expires, the request fails with ``CurlError/Kind/timeout``. Use it for long downloads, which need
    /// a long `timeout`. `nil` means no limit.
    package var idleTimeout: Duration?
    /// Maximum size of the decoded body. A larger one fails with ``CurlError/Kind/tooLarge``.
    package var maxResponseBytes: Int
    /// In `perform(_:receiving:)`: number of buffered bytes at which the client stops reading from the connection. Up to 100 KiB
    /// more may be buffered.
    package var receiveWindow: Int
    /// Maximum number of redirects to follow. With 0 a 3xx response is returned as it is.
    package var followRedirects: Int
    /// Decides whether a redirect is followed. If not, the request fails with ``CurlError/Kind/badURL``. It can run on the client's
    /// thread, so it must not block.
    package var allowsRedirect: (@Sendable (_ from: CurlURL, _ to: CurlURL) -> Bool)?
    /// If true, a redirect that would send the body again fails the request with ``CurlError/Kind/badURL``.
    package var hasSecretBody = false
    /// If true, the server may ignore the header `Idempotency-Key`, so that header does not make the request repeatable.
    package var isSentOnce = false
    /// Decides whether a cookie that a redirect sets goes only to that origin, whatever its attributes say. It must not block either.
    package var confinesCookie: (@Sendable (_ from: CurlURL, _ cookie: String) -> Bool)?
    /// Offers gzip and deflate, and decodes them. Other encodings are refused, since those with large windows need memory that no
    /// limit here covers.
    package var acceptEncoding: Bool
    /// PEM file with the certificate authorities to trust for `https`. It *replaces* the system's. The minimum version is TLS 1.2.
    package var caFile: String?

    package init(
        method: String = "GET", url: String, headers: [(name: String, value: String)] = [], body: [UInt8]? = nil,
        timeout: Duration = .seconds(30), connectTimeout: Duration = .seconds(5),
        idleTimeout: Duration? = nil,
        maxResponseBytes: Int = 8 << 20,
        receiveWindow: Int = 256 << 10, followRedirects: Int = 0,
        acceptEncoding: Bool = true, caFile: String? = nil
    ) {
        self.method = method
        self.url = url
        self.headers = headers
        self.body = body
        self.timeout = timeout
        self.connectTimeout = connectTimeout
        self.idleTimeout = idleTimeout
        self.maxResponseBytes = maxResponseBytes
        self.receiveWindow = receiveWindow
        self.followRedirects = followRedirects
        self.acceptEncoding = acceptEncoding
        self.caFile = caFile
    }

    /// The limit for all timeouts, so that every transfer ends.
    package static let maxTimeout: Duration = .seconds(24 * 3600)
    /// The limit for `followRedirects`.
    package static let maxRedirects = 20
    package static let maxHeaders = 256
    /// For the names and values of all headers together.
    package static let maxHeaderBytes = 64 << 10
    package static let maxURLBytes = 16 << 10

    /// Whether it is safe to send the request twice: it has an idempotent method (RFC 9110, 9.2.2) or an `Idempotency-Key`.
    ///
    /// A pooled connection may be closed by the server just as a request is sent on it. It is then unknown whether the server has
    /// read the request. Only repeatable requests are sent again; others fail with ``CurlError/Kind/interrupted``.
    package var isRepeatable: Bool {
        switch method {
        case "GET", "HEAD", "PUT", "DELETE", "OPTIONS", "TRACE": true
        default: !isSentOnce && headers.contains { equalIgnoringCase($0.name, "Idempotency-Key") }
        }
    }
}
