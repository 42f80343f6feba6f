import HTTPTypes

/// The cookie of a browser that has signed in. It has the secret of a session, never a token.
///
/// Over TLS its name begins with `__Host-`, which no other host of the domain can set. The plain name then does not count, or such a
/// host could sign a person in to an account of its choice.
package struct SessionCookie: Sendable {
    private let name: String
    private let isSecure: Bool
    package let secret: String?

    private static let secure = "__Host-"

    /// - Parameters:
    ///   - host: the value of the header `Host`. Cookies ignore the port, so it is in the name: two fleets can share a machine.
    ///   - site: the setting `pages.url`.
    package init(_ headers: HTTPFields, host: String?, site: String?, prefix: String = "gaia") {
        let port = host?.split(separator: ":").last.flatMap { UInt16($0) }
        let name = "\(prefix)-\(port.map { String($0) } ?? "session")="
        // Only a semicolon ends a cookie. A value can have spaces, and the name of another cookie.
        let cookies = headers[values: .cookie].flatMap { $0.utf8.split(separator: UInt8(ascii: ";")) }
            .map { $0.drop { $0 == UInt8(ascii: " ") } }
        func value(_ name: String) -> String? {
            cookies.first { $0.starts(with: name.utf8) }.map {
                String(decoding: $0.dropFirst(name.utf8.count), as: UTF8.self)
            }
        }
        let own = value(Self.secure + name)
        self.name = name
        isSecure = own != nil || Self.usesTLS(headers, host: host?.lowercased() ?? "", site: site)
        secret = isSecure ? own : value(name)
    }

    /// Whether the browser uses TLS, to a proxy. A client that forges one of these signs only loses its plain cookie.
    private static func usesTLS(_ headers: HTTPFields, host: String, site: String?) -> Bool {
        let origins = ["https://\(host)", "https://\(host):443"]
        if let site, origins.contains(site.lowercased()) || site.lowercased() + ":443" == origins[0] { return true }
        return headers.contains { field in
            switch field.name.canonicalName {
            case "x-forwarded-proto": ["https", "wss"].contains { field.value.lowercased().contains($0) }
            case "forwarded": ["proto=https", "proto=\"https"].contains { field.value.lowercased().contains($0) }
            case "origin": field.value.hasPrefix("https://")
            case "referer": field.value.hasPrefix("https://\(host)/")
            // Browsers send this header only over TLS, or to their own machine.
            case "sec-fetch-site": !isOwnMachine(host)
            default: false
            }
        }
    }

    private static func isOwnMachine(_ host: String) -> Bool {
        let labels = host.prefix { $0 != ":" }.split(separator: ".")
        return host.hasPrefix("[::1]") || labels.last == "localhost"
            || labels.first == "127" && labels.allSatisfy { UInt8($0) != nil }
    }

    /// - Throws: 401 if there is no valid cookie, and 429 beyond the token's rate.
    package func caller(_ authenticator: Authenticator) async throws(Problem) -> Caller {
        guard let secret else { throw .unauthorized("the token is missing; sign in, or add ?access_token=JWT") }
        let caller = try await authenticator.caller(session: secret)
        try authenticator.charge(caller)
        return caller
    }

    /// The value of `Set-Cookie`.
    ///
    /// - Parameter isSecure: true if the browser will come back over TLS, whatever it uses now.
    package func header(_ value: String, for time: Duration, isSecure: Bool = false) -> String {
        let cookie = "\(name)\(value); Max-Age=\(time.components.seconds); Path=/; HttpOnly; SameSite=Lax"
        return isSecure || self.isSecure ? "\(Self.secure)\(cookie); Secure" : cookie
    }
}
