internal import CCurl
internal import PortableC

/// The response of the last hop. Any status is a response. Only a missing response is an error.
package struct CurlResponse: Sendable {
    package var status: Int
    /// As received and in order, with trailers at the end. Repeated headers are separate entries. Values that are not UTF-8 are
    /// read as ISO-8859-1.
    package var headers: [(String, String)]
    /// Decoded.
    package var body: [UInt8]
    /// The URL of this response. After redirects it is the last URL.
    package var finalURL: String
    /// From `perform` to the end, with the time in the queue and all hops.
    package var duration: Duration
    /// Number of followed redirects.
    package var redirects: Int

    package init(
        status: Int, headers: [(String, String)] = [], body: [UInt8] = [], finalURL: String = "",
        duration: Duration = .zero, redirects: Int = 0
    ) {
        self.status = status
        self.headers = headers
        self.body = body
        self.finalURL = finalURL
        self.duration = duration
        self.redirects = redirects
    }

    /// The first value of a header. The name is not case-sensitive.
    package func header(_ name: String) -> String? {
        headers.first { equalIgnoringCase($0.0, name) }?.1
    }

    /// How long to wait before the next request (`Retry-After`). If it is a date, it is compared with the response's own `Date`,
    /// if any, so the clocks need not agree. `nil` if it is missing, malformed, zero or in the past.
    package var retryAfter: Duration? {
        guard let value = header("Retry-After") else { return nil }
        return Self.retryAfter(value, responseDate: header("Date"))
    }

    /// The limit for `Retry-After`: one wrong response must not block a host for days.
    package static let maxRetryAfter: Duration = .seconds(3600)

    /// Parses a `Retry-After` value. `responseDate` is the `Date` header of the same response. Without it, this machine's clock
    /// is used.
    package static func retryAfter(_ value: String, responseDate: String? = nil) -> Duration? {
        let text = trimmed(value)
        if !text.isEmpty, text.utf8.allSatisfy({ $0 >= 0x30 && $0 <= 0x39 }) {
            // A number that does not fit into an Int64 exceeds the limit anyway.
            guard let seconds = Int64(text) else { return maxRetryAfter }
            return seconds == 0 ? nil : min(.seconds(seconds), maxRetryAfter)
        }
        guard let until = unixSeconds(httpDate: text) else { return nil }
        let now = responseDate.flatMap { unixSeconds(httpDate: trimmed($0)) } ?? Int64(time(nil))
        return until <= now ? nil : min(.seconds(until - now), maxRetryAfter)
    }

    /// Parses an HTTP date into seconds since 1970; nil if it has none of the three formats in RFC 9110, 5.6.7. libcurl's parser
    /// accepts many more, so the format is checked first.
    package static func unixSeconds(httpDate text: String) -> Int64? {
        let days = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]
        guard text.utf8.count <= 40, days.contains(where: text.hasPrefix), text.utf8.contains(UInt8(ascii: ":")) else {
            return nil
        }
        let seconds = curl_getdate(text, nil)
        return seconds < 0 ? nil : Int64(seconds)
    }
}
