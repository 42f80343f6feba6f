/// Checks the request line and the headers before libcurl gets them. libcurl sends them unchanged, so a line break in a value
/// could inject another header or request.
package enum HeaderRules {
    /// Headers that define where a message ends. Only libcurl writes them, because conflicting ones would allow request
    /// smuggling.
    private static let framing = [
        "transfer-encoding", "content-length", "expect", "upgrade", "trailer", "te", "http2-settings",
        "proxy-connection", "keep-alive",
    ]

    /// The headers that follow a redirect to another origin. Any other header can be a secret, whatever its name. The list is in
    /// docs/reference/jobs/api.md.
    private static let harmless = [
        "accept", "accept-encoding", "accept-language", "user-agent", "range", "if-range",
        // Without these, the other origin could not read the body of a 307 or 308, or detect that it is a repeat.
        "content-type", "content-encoding", "idempotency-key",
        "traceparent",
    ]

    /// Headers that describe a body. They are removed when a redirect turns the request into a GET.
    private static let content = [
        "content-type", "content-encoding", "content-language", "content-location", "content-md5", "digest",
        "content-digest", "repr-digest",
    ]

    static func check(method: String) throws(CurlError) {
        guard isToken(method), method.utf8.count <= maxMethodBytes else {
            throw CurlError(.badRequest, "the method is not a valid token (RFC 9110)")
        }
        guard method != "CONNECT" else {
            throw CurlError(.badRequest, "CONNECT is not supported")
        }
    }

    private static let maxMethodBytes = 32

    package static func check(headers: [(name: String, value: String)]) throws(CurlError) {
        guard headers.count <= CurlRequest.maxHeaders else {
            throw CurlError(
                .badRequest, "\(headers.count) headers are too many; the limit is \(CurlRequest.maxHeaders)")
        }
        var bytes = 0
        for (index, header) in headers.enumerated() {
            let (name, value) = header
            guard isToken(name) else {
                // Do not repeat the name: it may be an attack.
                throw CurlError(.badRequest, "the name of header \(index) is not a valid token (RFC 9110)")
            }
            guard value.utf8.allSatisfy(isValueByte) else {
                throw CurlError(
                    .badRequest, "the value of header \(name) contains a control character, such as a line break")
            }
            guard !isIn(framing, name) else {
                throw CurlError(
                    .badRequest, "header \(name) is set by the client and cannot be changed")
            }
            if equalIgnoringCase(name, "Connection"), !equalIgnoringCase(trimmed(value), "close"),
                !equalIgnoringCase(trimmed(value), "keep-alive")
            {
                throw CurlError(.badRequest, "header Connection must be close or keep-alive")
            }
            bytes += name.utf8.count + value.utf8.count
        }
        guard bytes <= CurlRequest.maxHeaderBytes else {
            throw CurlError(
                .badRequest, "\(bytes) bytes of headers are too many; the limit is \(CurlRequest.maxHeaderBytes)")
        }
    }

    /// Whether to remove a header when a redirect leads to another origin.
    package static func staysWithOrigin(_ name: String) -> Bool { !isIn(harmless, name) }

    static func describesBody(_ name: String) -> Bool { isIn(content, name) }

    /// A header line in libcurl's format. An empty value is written as `Name;`, because `Name:` would remove the header.
    static func line(_ name: String, _ value: String) -> String {
        let value = trimmed(value)
        return value.isEmpty ? "\(name);" : "\(name): \(value)"
    }

    private static func isIn(_ names: [String], _ name: String) -> Bool {
        names.contains { equalIgnoringCase($0, name) }
    }

    /// Whether a text can be a method or the name of a header (RFC 9110, 5.6.2).
    package static func isToken(_ text: String) -> Bool { !text.isEmpty && text.utf8.allSatisfy(isTokenByte) }

    private static func isTokenByte(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
            UInt8(ascii: "0")...UInt8(ascii: "9"):
            true
        default: "!#$%&'*+-.^_`|~".utf8.contains(byte)
        }
    }

    /// Visible characters, space, tab, and the bytes above ASCII that UTF-8 needs.
    static func isValueByte(_ byte: UInt8) -> Bool { (byte >= 0x20 && byte != 0x7f) || byte == 0x09 }
}

/// Compares ASCII names and tokens, independent of the locale.
func equalIgnoringCase(_ a: String, _ b: String) -> Bool {
    guard a.utf8.count == b.utf8.count else { return false }
    return zip(a.utf8, b.utf8).allSatisfy { lowercased($0) == lowercased($1) }
}

func lowercased(_ byte: UInt8) -> UInt8 { byte >= 0x41 && byte <= 0x5a ? byte | 0x20 : byte }

/// Removes spaces and tabs around a header value.
func trimmed(_ text: String) -> String {
    let utf8 = text.utf8
    func isBlank(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 }
    guard let first = utf8.firstIndex(where: { !isBlank($0) }), let last = utf8.lastIndex(where: { !isBlank($0) })
    else { return "" }
    return String(text[first...last])
}
