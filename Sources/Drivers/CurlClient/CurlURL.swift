internal import CCurl
internal import PortableC

/// A checked URL. It is parsed by libcurl's own parser. Two different parsers always disagree on some string, so a check with
/// another parser could be bypassed.
package struct CurlURL: Sendable, Equatable {
    /// Normalised. It never contains credentials.
    package let text: String
    /// `https://host:443`, in lower case and always with a port. Limits and redirect rules compare it.
    package let origin: String
    /// Lower case and ASCII (`xn--`), without the brackets of an IPv6 address.
    package let host: String
    package let port: UInt16
    /// Host and port, such as `host:443`.
    package var authority: String { String(origin.drop { $0 != "/" }.drop { $0 == "/" }) }
    /// Without the query. It begins with a slash.
    package let path: String
    package let isHTTPS: Bool
    /// Whether the host needs a DNS lookup. libcurl resolves IP addresses and `localhost` itself.
    package let needsLookup: Bool

    package init(_ text: String) throws(CurlError) {
        try self.init(text, relativeTo: nil, what: "the URL")
    }

    /// The URL that a `Location` header refers to.
    package func redirected(to location: String) throws(CurlError) -> CurlURL {
        try CurlURL(location, relativeTo: self.text, what: "the redirect's URL")
    }

    private init(_ text: String, relativeTo base: String?, what: String) throws(CurlError) {
        guard text.utf8.count <= CurlRequest.maxURLBytes else {
            throw CurlError(.badURL, "\(what) is longer than \(CurlRequest.maxURLBytes) bytes")
        }
        // C would end the string at a NUL, Swift would not.
        guard !text.utf8.contains(0) else { throw CurlError(.badURL, "\(what) contains a NUL") }
        let handle = try URLHandle()
        // Accept any scheme here, so that `file:` gets the right error message below.
        var flags = UInt32(CURLU_NON_SUPPORT_SCHEME)
        if let base {
            try handle.set(base, flags: flags, what: what)
            // Servers send spaces and UTF-8 in Location. Encode them, as all clients do.
            flags |= UInt32(CURLU_URLENCODE)
        }
        try handle.set(text, flags: flags, what: what)

        let scheme = handle.part(CURLUPART_SCHEME) ?? ""
        guard scheme == "http" || scheme == "https" else {
            let known = [
                "file", "ftp", "ftps", "gopher", "dict", "ldap", "smb", "data", "javascript", "ws", "wss",
            ]
            throw CurlError(
                .protocolNotAllowed,
                "\(what) has a protocol that this request does not allow\(known.contains(scheme) ? ": \(scheme)" : "")"
            )
        }
        try handle.encodeHost(what: what)
        guard let host = handle.part(CURLUPART_HOST), !host.isEmpty else {
            throw CurlError(.badURL, "\(what) has no host")
        }
        guard handle.part(CURLUPART_USER) == nil, handle.part(CURLUPART_PASSWORD) == nil else {
            throw CurlError(.badURL, "\(what) contains credentials, which this request does not allow")
        }
        guard let port = handle.part(CURLUPART_PORT, flags: UInt32(CURLU_DEFAULT_PORT)), let number = UInt16(port),
            number > 0
        else {
            throw CurlError(.badURL, "\(what) has a port outside 1 to 65535")
        }
        guard let normal = handle.part(CURLUPART_URL) else {
            throw CurlError(.badURL, "\(what) cannot be normalised")
        }

        self.text = normal
        self.port = number
        path = handle.part(CURLUPART_PATH) ?? "/"
        isHTTPS = scheme == "https"
        let lower = host.lowercased()
        origin = "\(scheme)://\(lower):\(number)"
        self.host = lower.hasPrefix("[") ? String(lower.dropFirst().dropLast()) : lower
        let isAddress = lower.hasPrefix("[") || lower.utf8.allSatisfy { ($0 >= 0x30 && $0 <= 0x39) || $0 == 0x2e }
        needsLookup = !isAddress && lower != "localhost"
    }
}

/// Owns a CURLU.
private struct URLHandle: ~Copyable {
    private let raw: OpaquePointer

    init() throws(CurlError) {
        guard let raw = curl_url() else { throw CurlError(.system, "out of memory reading a URL") }
        self.raw = raw
    }

    deinit { curl_url_cleanup(raw) }

    func set(_ text: String, flags: UInt32, what: String) throws(CurlError) {
        let code = curl_url_set(raw, CURLUPART_URL, text, flags)
        guard code == CURLUE_OK else {
            throw CurlError(.badURL, "\(what) is invalid: \(String(cString: curl_url_strerror(code)))")
        }
    }

    /// Replaces an international host name with its ASCII form (Punycode).
    func encodeHost(what: String) throws(CurlError) {
        guard part(CURLUPART_HOST)?.utf8.contains(where: { $0 > 0x7f }) == true else { return }
        // libcurl reads the name in the encoding of the thread's locale, which is ASCII by default.
        guard let utf8 = newlocale(gaia_character_mask, gaia_utf8_locale, nil) else {
            let locale = String(cString: gaia_utf8_locale)
            throw CurlError(.badURL, "\(what) needs the locale \(locale); write its host in the 'xn--' form")
        }
        let previous = uselocale(utf8)
        defer {
            uselocale(previous)
            freelocale(utf8)
        }
        // Some characters become `%`, `/` or `@`. Setting the host refuses all of them but `%`.
        guard let host = part(CURLUPART_HOST, flags: UInt32(CURLU_PUNYCODE)), !host.contains("%"),
            curl_url_set(raw, CURLUPART_HOST, host, 0) == CURLUE_OK
        else { throw CurlError(.badURL, "\(what) has an invalid international host name") }
    }

    func part(_ part: CURLUPart, flags: UInt32 = 0) -> String? {
        var text: UnsafeMutablePointer<CChar>?
        guard curl_url_get(raw, part, &text, flags) == CURLUE_OK, let text else { return nil }
        defer { curl_free(text) }
        return String(cString: text)
    }
}
