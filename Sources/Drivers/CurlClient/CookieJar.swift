internal import AddressPolicy
internal import PortableC

/// The cookies that the redirects of one request have set (RFC 6265). It is a part of a ``CurlHop``, so no other request can get them.
struct CookieJar: Sendable {
    private struct Cookie {
        let name: String
        let value: String
        var domain: String
        var includesSubdomains = false
        var path: String
        var isSecure = false
        /// In seconds since 1970. An expired cookie stays in the jar, because it also removes the caller's cookie with its name.
        var expires = Int64.max
        /// If this is set, no other origin gets the cookie.
        var origin: String?

        var bytes: Int { name.utf8.count + value.utf8.count + domain.utf8.count + path.utf8.count }

        func applies(to url: CurlURL) -> Bool {
            let asked = url.path.utf8
            let isOnPath =
                asked.starts(with: path.utf8)
                && (path.utf8.last == slash || asked.dropFirst(path.utf8.count).first ?? slash == slash)
            return isOnPath && (url.host == domain || includesSubdomains && url.isUnder(domain))
                && (!isSecure || url.isConfidential) && origin ?? url.origin == url.origin
        }
    }

    /// For all cookies together. Servers refuse longer headers anyway.
    static let bytesMax = 32 << 10
    static let cookiesMax = 300

    private var cookies: [Cookie] = []

    /// Takes the value of a header `Set-Cookie`. A cookie that a browser would ignore is ignored.
    ///
    /// - Parameter isConfined: whether only the origin of `url` can get the cookie, whatever its attributes say.
    mutating func store(_ text: String, from url: CurlURL, isConfined: Bool) throws(CurlError) {
        guard var cookie = Self.cookie(text, from: url) else { return }
        if isConfined { cookie.origin = url.origin }
        cookies.removeAll { ($0.name, $0.domain, $0.path) == (cookie.name, cookie.domain, cookie.path) }
        cookies.append(cookie)
        guard cookies.count <= Self.cookiesMax, cookies.reduce(0, { $0 + $1.bytes }) <= Self.bytesMax else {
            throw CurlError(
                .tooLarge,
                "\(url.origin): the redirects have set more than \(Self.cookiesMax) cookies, or more than \(Self.bytesMax) bytes"
            )
        }
    }

    /// Adds the cookies for a URL to the caller's headers. They replace the caller's cookies with the same names.
    func adding(to headers: [(name: String, value: String)], for url: CurlURL) -> [(name: String, value: String)] {
        let applying = cookies.filter { $0.applies(to: url) }
        if applying.isEmpty { return headers }
        let own = headers.filter { equalIgnoringCase($0.name, "Cookie") }.flatMap { Self.parts(of: $0.value) }
        let now = Int64(time(nil))
        let pairs =
            own.filter { pair in !applying.contains { $0.name == Self.split(pair).name } }
            // Servers use the first of two cookies with one name, so the longer path comes first.
            + applying.filter { $0.expires > now }.sorted { $0.path.utf8.count > $1.path.utf8.count }
            .map { "\($0.name)=\($0.value)" }
        var result = headers.filter { !equalIgnoringCase($0.name, "Cookie") }
        let position = headers.firstIndex { equalIgnoringCase($0.name, "Cookie") } ?? result.count
        if !pairs.isEmpty { result.insert(("Cookie", pairs.joined(separator: "; ")), at: position) }
        return result
    }

    private static func cookie(_ text: String, from url: CurlURL) -> Cookie? {
        let parts = parts(of: text)
        guard text.utf8.allSatisfy(HeaderRules.isValueByte), text.utf8.first != UInt8(ascii: ";"),
            let pair = parts.first.map(split), !pair.name.isEmpty, let value = pair.value
        else { return nil }
        var attributes: [String: String] = [:]
        for (name, value) in parts.dropFirst().map(split) { attributes[name.lowercased()] = value ?? "" }

        let directory = url.path.utf8.prefix(upTo: url.path.utf8.lastIndex(of: slash) ?? url.path.startIndex)
        var cookie = Cookie(
            name: pair.name, value: value, domain: url.host,
            path: directory.isEmpty ? "/" : String(decoding: directory, as: UTF8.self))
        if let path = attributes["path"], path.utf8.first == slash { cookie.path = path }
        if let domain = attributes["domain"].map({ String($0.lowercased().trimmingPrefix(".")) }), !domain.isEmpty {
            guard domain == url.host || url.isUnder(domain) else { return nil }
            cookie.includesSubdomains = PublicSuffixes.allowsCookie(from: url.host, for: domain)
            // A host that is itself a public suffix can still set a cookie for itself alone.
            guard cookie.includesSubdomains || domain == url.host else { return nil }
            cookie.domain = domain
        }
        cookie.isSecure = attributes["secure"] != nil
        if let seconds = attributes["max-age"].flatMap({ Int64($0) }) {
            // The clock has whole seconds, so one more keeps a short-lived cookie from expiring at once.
            cookie.expires = seconds <= 0 ? .min : Int64(time(nil)) + min(seconds, 1 << 32) + 1
        } else if let date = attributes["expires"].flatMap({ CurlResponse.unixSeconds(httpDate: $0) }) {
            cookie.expires = date
        }
        return cookie.isSecure && !url.isConfidential ? nil : cookie
    }

    private static func parts(of text: String) -> [String] {
        text.utf8.split(separator: UInt8(ascii: ";")).map { trimmed(String(decoding: $0, as: UTF8.self)) }
            .filter { !$0.isEmpty }
    }

    private static func split(_ part: String) -> (name: String, value: String?) {
        let sides = part.utf8.split(separator: UInt8(ascii: "="), maxSplits: 1, omittingEmptySubsequences: false)
            .map { trimmed(String(decoding: $0, as: UTF8.self)) }
        return (sides[0], sides.count > 1 ? sides[1] : nil)
    }
}

private let slash = UInt8(ascii: "/")

extension CurlURL {
    /// Whether the host is a subdomain of a domain.
    fileprivate func isUnder(_ domain: String) -> Bool {
        host.hasSuffix(".\(domain)") && IPAddress(host) == nil
    }

    /// Whether nobody on the network can read the request. As in browsers, this machine counts too.
    fileprivate var isConfidential: Bool { isHTTPS || host == "localhost" || IPAddress(host)?.kind == .loopback }
}
