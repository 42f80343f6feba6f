import FleetWeb
import Synchronization

/// The cookie of a browser that has signed in. It has the secret of a session, never a token.
package struct SessionCookie {
    private let name: String
    let secret: String?

    /// - Parameters:
    ///   - headers: the values of the headers `Cookie`.
    ///   - host: the value of the header `Host`. Cookies ignore the port, so it is in the name: two fleets can share a machine.
    package init(_ headers: [String], host: String?) {
        let port = host?.split(separator: ":").last.flatMap { UInt16($0) }
        name = "gaia-\(port.map { String($0) } ?? "session")="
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
    func header(_ value: String, for time: Duration, isSecure: Bool) -> String {
        let cookie = "\(name)\(value); Max-Age=\(time.components.seconds); Path=/; HttpOnly; SameSite=Lax"
        return isSecure ? "\(Self.secure)\(cookie); Secure" : cookie
    }
}

/// Exchanges a token for a cookie.
///
/// A wrong token gets its answer late, and the ``Authenticator`` logs it. Nobody is locked out: many people share one address, and
/// a stranger could do that to all of them.
final class SignIn: Sendable {
    /// Failures queue for their answers, so guessing in parallel is no faster.
    private static let spacing: Duration = .milliseconds(250)
    private static let delayMax: Duration = .seconds(10)
    /// Browsers drop larger cookies.
    private static let cookieBytesMax = 4_000

    private let lifetime: Duration
    /// When the last failure in the queue has its turn.
    private let lastTurn = Mutex(ContinuousClock.now)

    init(lifetime: Duration) { self.lifetime = lifetime }

    func caller(of token: String, _ request: PageRequest) async throws -> Caller {
        let refusal: Problem
        do throws(Problem) {
            return try await request.authenticator.caller(of: token, from: "\(request.address), at /sign-in")
        } catch { refusal = error }
        guard refusal.status == .unauthorized else { throw refusal }
        let now = ContinuousClock.now
        let turn = lastTurn.withLock { last in
            last = min(max(last, now) + Self.spacing, now + Self.delayMax)
            return last
        }
        try await request.delay(seconds: 1 + Int((turn - now).components.seconds))
        throw PageError("You are not signed in: \(refusal.detail).", status: 403)
    }

    /// - Returns: the value of `Set-Cookie`, here and below.
    func begin(_ caller: Caller, token: String, _ request: PageRequest) async throws -> String {
        try request.authenticator.charge(caller)
        guard token.utf8.count <= Self.cookieBytesMax else {
            throw PageError("A JWT for these pages can have \(Self.cookieBytesMax) bytes. Remove some of its claims.")
        }
        let value = try await request.authenticator.beginSession(of: caller, token: token, lifetime: lifetime)
        return request.cookie.header(value, for: lifetime, isSecure: request.isSecure)
    }

    func end(_ request: PageRequest) async throws -> String {
        if let secret = request.cookie.secret { try await request.authenticator.endSession(secret) }
        return request.cookie.header("", for: .zero, isSecure: request.isSecure)
    }

    /// - Parameter next: the page to open afterwards.
    static func page(next: String, _ version: String) -> WebPage {
        WebPage(
            title: "Sign in",
            content: """
                <form id='sign-in' class='prompt' method='post' action='/sign-in'>\(HTML.hidden(["next": next]))
                <h1 class='brand'><img src='/icon.svg?v=\(version)' alt='' width='28' height='28'>GAIA Fleet</h1>
                <label>Token<input type='password' name='token' autocomplete='current-password' required autofocus></label>
                <button class='primary'>Sign in</button>
                <p class='hint'>Paste the token that you were given. An operator can create one for you.</p></form>
                """)
    }
}

extension PageRequest {
    var cookie: SessionCookie { SessionCookie(cookies, host: host) }
}
