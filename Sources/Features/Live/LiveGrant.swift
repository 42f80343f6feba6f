import FleetModel
import FleetWeb
import FoundationEssentials

/// What a client of live events can do: the claims of its token.
package struct LiveGrant: Sendable {
    package let user: String
    /// The patterns that it can subscribe to, besides `broadcast` and `user.NAME`.
    package let topics: [String]
    /// The patterns that it can publish to.
    package let publish: [String]
    /// Seconds since 1970.
    package let expiresAt: Double

    package init(user: String, topics: [String], publish: [String] = [], expiresAt: Double) {
        (self.user, self.topics, self.publish, self.expiresAt) = (user, topics, publish, expiresAt)
    }

    /// The grant of `http.token`.
    static let all = LiveGrant(user: "gaia", topics: ["#"], publish: ["#"], expiresAt: .infinity)

    /// Why it is not valid; nil if it is.
    package var flaw: String? {
        guard (try? TopicPattern("user.\(user)"))?.hasWildcard == false else {
            return "the user must be a part of a topic, without wildcards, such as ada or 42"
        }
        for pattern in topics + publish {
            do { _ = try TopicPattern(pattern) } catch { return error.detail }
        }
        return nil
    }

    /// Parses a pattern, and checks that the client can subscribe to it.
    func readable(_ text: String) throws(Problem) -> TopicPattern {
        try check(text, topics + ["broadcast", "user.\(user)"], "subscribe to", claim: "topics")
    }

    /// Checks that the client can publish to a topic.
    func checkWritable(_ text: String) throws(Problem) {
        guard try !check(text, publish, "publish to", claim: "publish").hasWildcard, text != LiveEvent.markerTopic
        else {
            throw .badRequest("you cannot publish to '\(text)'; use a topic without '*' and '#', such as lesson.7.chat")
        }
    }

    private func check(_ text: String, _ granted: [String], _ verb: String, claim: String) throws(Problem)
        -> TopicPattern
    {
        let pattern = try TopicPattern(text)
        for allowed in granted where try TopicPattern(allowed).covers(pattern) { return pattern }
        throw Problem(.forbidden, "this token cannot \(verb) '\(text)'; add it to the claim '\(claim)'")
    }
}

/// Creates and checks JSON Web Tokens (RFC 7519). The only algorithm is HS256, whatever a token asks for (RFC 8725, section 3.1).
extension TokenSigner {
    /// A token with the claim `aud` must name this audience.
    private static let audience = JSONValue.string("gaia")
    /// How many seconds the clock of a token's issuer can be ahead.
    private static let leeway = 60.0

    package func token(for grant: LiveGrant) -> String {
        let claims = JSONValue.object([
            "sub": .string(grant.user), "exp": .number(grant.expiresAt.rounded(.down)),
            "topics": .array(grant.topics.map { .string($0) }), "publish": .array(grant.publish.map { .string($0) }),
        ])
        let signed = [#"{"alg":"HS256","typ":"JWT"}"#, claims.text()].map { Self.encoded($0.utf8) }.joined(
            separator: ".")
        return "\(signed).\(mac(signed))"
    }

    func grant(of token: String) throws(Problem) -> LiveGrant {
        func invalid(_ reason: String) -> Problem { .unauthorized(reason, error: "invalid_token") }
        let parts = token.split(separator: ".", omittingEmptySubsequences: false)
        // Nothing is parsed before the signature is checked.
        guard parts.count == 3, isMAC(parts[2], of: "\(parts[0]).\(parts[1])"), let header = Self.decoded(parts[0]),
            header["alg"] == .string("HS256"), header["crit"] == nil, let claims = Self.decoded(parts[1])
        else { throw invalid("the token is not valid; sign it with HS256 and live.key, or use 'gaia token live'") }
        guard let user = claims["sub"]?.string, case .number(let expiresAt)? = claims["exp"] else {
            throw invalid("the token needs the claims 'sub' (a string) and 'exp' (seconds since 1970)")
        }
        let now = Date().timeIntervalSince1970
        guard now < expiresAt else { throw invalid("the token has expired; get a new one") }
        if case .number(let start)? = claims["nbf"], start > now + Self.leeway {
            throw invalid("the token is not valid yet; check its claim 'nbf' and the clocks")
        }
        if let audience = claims["aud"], !(audience.array ?? [audience]).contains(Self.audience) {
            throw invalid("the token is for another service; set its claim 'aud' to gaia, or remove it")
        }
        func patterns(_ name: String) throws(Problem) -> [String] {
            guard let list = (claims[name] ?? .array([])).array, list.allSatisfy({ $0.string != nil }) else {
                throw invalid("the claim '\(name)' must be a list of strings")
            }
            return list.compactMap(\.string)
        }
        let grant = try LiveGrant(
            user: user, topics: patterns("topics"), publish: patterns("publish"), expiresAt: expiresAt)
        if let flaw = grant.flaw { throw invalid("in the token, \(flaw)") }
        return grant
    }

    private static func decoded(_ part: Substring) -> JSONValue? {
        let text = String(part.map { $0 == "-" ? "+" : $0 == "_" ? "/" : $0 })
        return Data(base64Encoded: text + String(repeating: "=", count: -text.utf8.count & 3))
            .flatMap { try? JSONValue(Array($0)) }
    }
}
