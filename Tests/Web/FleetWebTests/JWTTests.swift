import Digests
import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird
import TestSupport
import Testing
import WebTestKit

@Suite("JWTs", .wholeProduct, .timeLimit(.minutes(30)))
struct JWTTests {
    /// The code of the refusal; nil if the token is valid.
    private func refusal(_ token: String?, _ keys: JWTKeys) async -> String? {
        do { _ = try await keys.caller(of: token ?? "", GrantKinds()) } catch { return error.code }
        return nil
    }

    private func signed(_ claims: String, header: String = #"{"alg":"HS256"}"#, secret: String = "new") -> String {
        let text = Base64URL.encoded(header.utf8) + "." + Base64URL.encoded("{\(claims)}".utf8)
        return text + "." + Base64URL.encoded(Digest.hmac(of: Array(text.utf8), key: Array(secret.utf8)))
    }

    @Test("A JWT needs one of the two secrets, a user, an end, our audience and our issuer")
    func claims() async throws {
        var settings = JWTSettings()
        (settings.secret, settings.previousSecret, settings.issuer) = ("new", "old", "login")
        let keys = JWTKeys(settings, logger: testLogger)
        let usual = ["sub": #""ada""#, "exp": "4102444800", "aud": #""gaia""#, "iss": #""login""#]
        func with(_ changes: [String: String?]) -> String {
            usual.mapValues { $0 as String? }.merging(changes) { $1 }
                .compactMap { name, value in value.map { #""\#(name)":\#($0)"# } }.joined(separator: ",")
        }
        let plain = with([:])
        for token in [signed(plain), signed(plain, secret: "old"), signed(with(["aud": #"["shop","gaia"]"#]))] {
            #expect(await refusal(token, keys) == nil)
        }
        let wrong: [[String: String?]] = [
            ["sub": nil], ["sub": #""a b""#], ["sub": #""token:a:0""#], ["sub": #""user:ada""#], ["sub": "7"],
            ["exp": nil], ["exp": "1e30"],
            ["exp": #""4102444800""#], ["aud": nil],
            ["aud": #""shop""#], ["iss": nil], ["iss": #""other""#], ["nbf": "4102444000"], ["iat": "4102444000"],
        ]
        for changes in wrong { #expect(await refusal(signed(with(changes)), keys) == "invalid_token", "\(changes)") }
        let forged = [
            signed(plain, secret: "older"), signed(plain, secret: ""), signed(plain, header: #"{"alg":"none"}"#),
            signed(plain, header: #"{"alg":"HS256","crit":["b64"]}"#), signed(plain) + ".", "..", "a.b",
        ]
        for token in forged { #expect(await refusal(token, keys) == "invalid_token", "\(token)") }
        #expect(await refusal(signed(with(["exp": "1"])), keys) == "token_expired")

        let scope = #""openid enqueue:mail read:file.read.v1 view:all""#
        let caller = try await keys.caller(of: signed(with(["scope": scope])), GrantKinds())
        #expect(caller.principal == "user:ada" && caller.user == "ada")
        #expect(caller.grants == [Grant("enqueue", "mail"), Grant("read", "file.read.v1")])
        #expect(caller.has(Grant("enqueue", "mail.send.v1")) && caller.has(Grant("read", "file.read.v1")))
        for text in [
            "enqueue:mailer.send.v1", "enqueue:*", "read:file", "read:file.read.v10", "cancel:mail", "view", "*",
        ] {
            #expect(!caller.has(try Grant(parsing: text)), "\(text)")
        }
    }

    private struct Provider: Sendable {
        /// Keys and tokens.
        let samples: JSONValue
        /// The keys that it serves; nil to fail.
        let published: ObservedValue<[JSONValue]?>
        let reads = ObservedValue(0)
    }

    /// Runs `body` with keys that come from a server on this machine.
    private func use(pause: Duration, _ body: (Provider, JWTKeys, Authenticator) async throws -> Void) async throws {
        let file = URL(fileURLWithPath: "\(Program.root)/Tests/Web/FleetWebTests/Resources/jwks.json")
        let samples = try JSONValue(Array(Data(contentsOf: file)))
        let provider = Provider(samples: samples, published: ObservedValue(samples["keys"]?.array))
        let route = Route(.get, needs: .anyone) { _ in
            provider.reads.update { $0 += 1 }
            guard let keys = provider.published.value else { throw Problem.unavailable("away") }
            return .json(.ok, Array(JSONValue.object(["keys": .array(keys)]).text().utf8))
        }
        try await Isolated.use { place in
            try await HTTPInProcess.use(place, parts: [Routes(RouteGroup("/keys", [route]))], configure: { _ in }) {
                address in
                var settings = JWTSettings()
                (settings.jwksURL, settings.jwksRefresh, settings.jwksPause) = (
                    "http://\(address)/keys", noTimeLimit, pause
                )
                let keys = JWTKeys(settings, logger: testLogger)
                try await withPool(place.database) { pool in
                    let authenticator = Authenticator(
                        store: FleetStore(pool: pool), keys: keys, kinds: GrantKinds(), logger: testLogger)
                    async let _: Void = authenticator.run()
                    try await eventually("the keys to be read") { !keys.publicKeys.isEmpty }
                    try await body(provider, keys, authenticator)
                }
            }
        }
    }

    @Test("Public keys verify RS256 and ES256, and nothing else. Unknown keys cause one read, however many they are")
    func publicKeys() async throws {
        try await use(pause: noTimeLimit) { provider, keys, _ in
            #expect(keys.publicKeys.map(\.pem) == provider.samples["pem"]?.array?.compactMap(\.string))
            let reads = provider.reads.value
            for (name, token) in try #require(provider.samples["valid"]?.members) {
                #expect(await refusal(token.string, keys) == nil, "\(name)")
            }
            #expect(provider.reads.value == reads)
            for (name, token) in try #require(provider.samples["invalid"]?.members) {
                #expect(await refusal(token.string, keys) != nil, "\(name)")
            }
            for _ in 1...20 { #expect(await refusal(provider.samples["next_token"]?.string, keys) != nil) }
            #expect(provider.reads.value <= reads + 1)
        }
    }

    @Test(
        "Keys stay while their server is away. A new key works when it is published, and a withdrawn one ends with its sockets"
    )
    func rotation() async throws {
        try await use(pause: .zero) { provider, keys, authenticator in
            let (old, new) = (provider.samples["valid"]?["RS256"]?.string, provider.samples["next_token"]?.string)
            let next = try #require(provider.samples["next_key"])
            provider.published.update { $0?.append(next) }
            try await eventually("the new key to work") { await refusal(new, keys) == nil }

            let caller = try await authenticator.caller(of: old ?? "")
            let session = try await authenticator.beginSession(of: caller, token: old ?? "", lifetime: noTimeLimit)
            #expect(try await authenticator.caller(session: session).principal == caller.principal)
            async let end = authenticator.awaitEnd(of: caller)

            provider.published.update { $0 = nil }
            let unknown = provider.samples["invalid"]?["a short key"]?.string
            #expect(await refusal(unknown, keys) == "unavailable")
            #expect(await refusal(old, keys) == nil)

            provider.published.update { $0 = [next] }
            try await eventually("the old key to end") { await refusal(old, keys) == "invalid_token" }
            #expect(await refusal(new, keys) == nil)
            let reason = await end
            #expect(reason?.detail.contains("withdrawn") == true)
            await #expect(throws: Problem.self) { try await authenticator.caller(session: session) }
        }
    }
}
