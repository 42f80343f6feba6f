/// The cookie of a browser that has signed in. It has the secret of a session, never a token.
package struct SessionCookie {
    private let name: String
    package let secret: String?

    /// - Parameters:
    ///   - headers: the values of the headers `Cookie`.
    ///   - host: the value of the header `Host`. Cookies ignore the port, so it is in the name: two fleets can share a machine.
    package init(_ headers: [String], host: String?, prefix: String = "gaia") {
        let port = host?.split(separator: ":").last.flatMap { UInt16($0) }
        name = "\(prefix)-\(port.map { String($0) } ?? "session")="
        let cookies = headers.flatMap { $0.split { $0 == ";" || $0 == " " } }
        secret =
            [Self.secure + name, name].compactMap { name in
                cookies.first { $0.hasPrefix(name) }.map { String($0.dropFirst(name.count)) }
            }.first
    }

    /// With this prefix, no other host of the domain can set the cookie.
    private static let secure = "__Host-"

    /// - Throws: 401 if there is no valid cookie, and 429 beyond the token's rate.
    package func caller(_ authenticator: Authenticator) async throws(Problem) -> Caller {
        guard let secret else { throw .unauthorized("the token is missing; sign in, or add ?access_token=JWT") }
        let caller = try await authenticator.caller(session: secret)
        try authenticator.charge(caller)
        return caller
    }

    /// The value of `Set-Cookie`.
    package func header(_ value: String, for time: Duration, isSecure: Bool) -> String {
        let cookie = "\(name)\(value); Max-Age=\(time.components.seconds); Path=/; HttpOnly; SameSite=Lax"
        return isSecure ? "\(Self.secure)\(cookie); Secure" : cookie
    }
}
