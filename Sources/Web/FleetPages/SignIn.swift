import FleetModel
import FleetStore
import FleetWeb
import PostgresClient
import Synchronization

/// Exchanges a token for a cookie, and finds the user of a cookie.
///
/// The cookie is `ID.END.SIGNATURE`. Its key comes from `http.token`, so every `gaia web` accepts it. Each request looks the token
/// up again, so removing a token ends its sessions.
final class SignIn: Sendable {
    /// The most users to remember for an outage of the database.
    private static let rememberedMax = 1_000

    /// Whoever has `http.token`. Ids in the ledger start at 1.
    private let owner: PageUser
    private let signer: TokenSigner
    private let seconds: Int64
    private let roles: [PageUser.Role]
    private let pool: OnDemand<PostgresPool>
    private let remembered = Mutex<[Int64: PageUser]>([:])

    init(_ token: BearerToken, session: Duration, roles: [PageUser.Role], pool: OnDemand<PostgresPool>) {
        owner = PageUser(id: 0, name: "http.token", role: .operator, hash: token.hash)
        signer = TokenSigner(key: Array(owner.hash.utf8))
        seconds = session.components.seconds
        (self.roles, self.pool) = (roles, pool)
    }

    /// Cookies ignore the port, so fleets on the same host need different names.
    private var prefix: String { "gaia-\(signer.mac("cookie").prefix(2))=" }

    /// The value of `Set-Cookie` for this secret.
    func cookie(for secret: String, isSecure: Bool) async throws -> String {
        let hash = AccessSecret.hash(secret.filter { !$0.isWhitespace })
        let isOwner = signer.isMAC(signer.mac(hash), of: owner.hash)
        guard let user = try await isOwner ? owner : find(hash: hash) else {
            throw PageError(
                "This token is not valid here. Create one with: gaia token add NAME --role viewer", status: 403)
        }
        let claim = "\(user.id).\(WallClock.milliseconds / 1_000 + seconds)"
        return
            "\(prefix)\(claim).\(signer.mac("\(claim).\(user.hash)")); Max-Age=\(seconds); Path=/; HttpOnly; SameSite=Lax"
            + (isSecure ? "; Secure" : "")
    }

    /// The value of `Set-Cookie` that signs out.
    var removal: String { "\(prefix); Max-Age=0; Path=/" }

    /// Nil unless the request has a valid cookie.
    ///
    /// - Parameter fromMemory: trust the last lookup of the token, because the database does not answer.
    func user(of request: PageRequest, fromMemory: Bool) async throws -> PageUser? {
        let prefix = prefix
        let parts = request.cookies.first { $0.hasPrefix(prefix) }?.dropFirst(prefix.count).split(separator: ".") ?? []
        guard parts.count == 3, let id = Int64(parts[0]), let end = Int64(parts[1]),
            end > WallClock.milliseconds / 1_000,
            let user = try await user(id, fromMemory), signer.isMAC(parts[2], of: "\(id).\(end).\(user.hash)")
        else { return nil }
        return user
    }

    /// The role of a newer release, or of a feature that is off, gives no access.
    private func find(id: Int64? = nil, hash: String? = nil) async throws -> PageUser? {
        try await FleetStore(pool: pool.use()).pageUser(id: id, hash: hash).flatMap {
            roles.contains($0.role) ? $0 : nil
        }
    }

    private func user(_ id: Int64, _ fromMemory: Bool) async throws -> PageUser? {
        if id == owner.id { return owner }
        if fromMemory, let user = remembered.withLock({ $0[id] }) { return user }
        let user = try await find(id: id)
        remembered.withLock {
            if $0.count >= Self.rememberedMax { $0.removeAll() }
            $0[id] = user
        }
        return user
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
                <p class='hint'>Paste the token that you were given. If you run this fleet, use <code>http.token</code> or:<br>
                <code>gaia token add NAME --role operator</code></p></form>
                """)
    }
}
