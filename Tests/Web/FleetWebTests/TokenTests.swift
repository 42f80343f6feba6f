import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import HTTPTypes
import Hummingbird
import PostgresClient
import TestSupport
import Testing
import WebTestKit

extension Authenticator {
    /// Returns why the caller has ended, or nil if the task is cancelled.
    func awaitEnd(of caller: Caller) async -> Problem? {
        let (reasons, continuation) = AsyncStream.makeStream(of: Problem.self)
        let stop = watch(caller) { continuation.yield($0) }
        defer { stop() }
        for await reason in reasons { return reason }
        return nil
    }
}

/// `gaia web` with two routes: one answers with the principal, and the other waits until the host ends it.
private struct Server: Sendable {
    let place: Isolated
    let store: FleetStore
    let http: HTTPClient
    let url: String
    let waiting: ObservedValue<Int>

    static func use(_ body: (Server) async throws -> Void) async throws {
        try await Isolated.use { try await use($0, body) }
    }

    static func use(_ place: Isolated, userRate: Int = 0, _ body: (Server) async throws -> Void) async throws {
        let waiting = ObservedValue(0)
        let who = Route(.get, "who", needs: .grant(Grant("read", "a"))) { .json(.ok, Array($0.caller.principal.utf8)) }
        let wait = Route(.get, "wait", needs: .grant(Grant("read", "a")), query: ["wait"]) { call in
            let (over, end) = AsyncStream.makeStream(of: Never.self)
            call.disconnect.whenHappened { end.finish() }
            waiting.update { $0 += 1 }
            for await _ in over {}
            return .json(.ok, [])
        }
        try await withPool(place.database) { pool in
            try await HTTPInProcess.use(place, parts: [Routes(RouteGroup("/test", [who, wait]))]) {
                $0.jwt.userRate = userRate
            } _: { address in
                try await HTTPClient.use { http in
                    let url = "http://\(address)/test"
                    try await body(
                        Server(place: place, store: FleetStore(pool: pool), http: http, url: url, waiting: waiting))
                }
            }
        }
    }

    func ask(_ token: String, _ path: String = "who") async throws -> HTTPAnswer {
        try await http.send("GET", "\(url)/\(path)", authorization: "Bearer \(token)")
    }

    /// Asks until the answer has this status.
    @discardableResult
    func answer(to token: String, becomes status: Int) async throws -> HTTPAnswer {
        try await eventually("the status \(status)") { () -> HTTPAnswer? in
            let answer = try await ask(token)
            return answer.status == status ? answer : nil
        }
    }

    /// The code with which a waiting request ends after `change`.
    func endOfWait(_ token: String, after change: () async throws -> Void) async throws -> String? {
        let before = waiting.value
        async let answer = ask(token, "wait?wait=60")
        _ = try await waiting.wait(for: "the request to wait") { $0 > before }
        try await change()
        let ended = try await answer
        #expect(ended.isProblem(401), "\(ended)")
        return ended.json["code"]?.string
    }

    /// - Returns: the last line that it has printed.
    @discardableResult
    func gaia(_ arguments: String..., status: Int32 = 0) async throws -> String {
        let environment = place.environment.merging(["GAIA_JWT_SECRET": HTTPFleet.jwtSecret]) { $1 }
        let run = try await Program.run(try Program.gaia, ["token"] + arguments, environment: environment)
        #expect(run.status == .exited(status), "\(arguments): \(run.output)")
        return String(run.output.split(separator: "\n").last ?? "")
    }
}

@Suite("Tokens", .wholeProduct, .timeLimit(.minutes(30)))
struct TokenTests {
    @Test("A token keeps its principal in a rotation. A new token with the name of a removed one has another")
    func commands() async throws {
        try await Server.use { server in
            let first = try await server.gaia("add", "app", "--role", "operator", "--expires", "30d", "--rate", "900/s")
            let principal = try await server.ask(first).text
            #expect(principal.wholeMatch(of: /token:app:[0-9a-f]{8}/) != nil, "\(principal)")
            try await server.gaia("add", "app", "--grant", "read:a", status: 65)
            #expect(try await server.gaia("add", "b", "--grant", "enqueue", status: 64).contains("enqueue:JOBS"))

            let second = try await server.gaia("rotate", "app")
            for secret in [second, first] { #expect(try await server.ask(secret).text == principal) }
            let third = try await server.gaia("rotate", "app", "--keep", "0s")
            #expect(try await server.ask(third).text == principal)
            for secret in [first, second] { try await server.answer(to: secret, becomes: 401) }

            try await server.gaia("set", "app", "--grant", "operate", "--rate", "none")
            let refused = try await server.answer(to: third, becomes: 403)
            #expect(refused.json["code"] == .string("missing_grant") && refused.json["grant"] == .string("read:a"))
            let stored = try #require(try await server.store.tokens(named: "app").first)
            #expect(stored.rate == nil && stored.expiresAt != nil)

            try await server.gaia("remove", "app")
            let other = try await server.ask(server.store.addTestToken("app", ["read:a"]))
            #expect(other.status == 200 && other.text != principal)
            #expect(try await server.ask(third).isProblem(401))

            #expect(try await server.gaia("sign", "ada", "--grant", "view", status: 64).contains("gaia token add"))
            let jwt = try await server.gaia("sign", "ada", "--grant", "read:a")
            #expect(try await server.ask(jwt).text == "user:ada")
            try await server.gaia("revoke", "--user", "ada")
            try await server.answer(to: jwt, becomes: 401)
        }
    }

    @Test("A wait ends when its token is removed, replaced, revoked, expires or loses a grant")
    func waits() async throws {
        try await Server.use { server in
            let store = server.store
            func end(_ name: String, _ change: () async throws -> Void) async throws -> String? {
                try await server.endOfWait(store.addTestToken(name, ["read:a"]), after: change)
            }
            #expect(try await end("a") { try await store.removeToken("a") } == "invalid_token")
            #expect(try await end("b") { try await store.rotateToken("b", secret: "new", keeping: .zero) } != nil)
            #expect(try await end("c") { try await store.setToken("c", grants: [.operate]) } == "grants_changed")
            let soon = TokenLimits(lifetime: .seconds(2))
            #expect(try await end("d") { try await store.setToken("d", limits: soon) } == "token_expired")

            let ada = HTTPFleet.jwt("ada", "read:a")
            #expect(try await server.endOfWait(ada) { try await store.revokeUser("ada") } == "token_revoked")
            #expect(try await server.ask(HTTPFleet.jwt("bob", "read:a")).status == 200)
            try await eventually("a later JWT to work") {
                try await server.ask(HTTPFleet.jwt("ada", "read:a")).status == 200
            }
            #expect(try await server.ask(ada).isProblem(401))
        }
    }

    @Test("A rate and a quota refuse only their own token, and a quota outlasts the process")
    func limits() async throws {
        // A quota begins again at midnight.
        try await eventually("a day that lasts") { WallClock.milliseconds / 1_000 % 86_400 < 86_400 - 180 }
        try await Isolated.use { place in
            var limited = ""
            try await Server.use(place, userRate: 1) { server in
                let hasty = try await server.answer(to: HTTPFleet.jwt("ada", "read:a"), becomes: 429)
                #expect(hasty.json["code"] == .string("rate_exceeded"))
                #expect(try await server.ask(HTTPFleet.jwt("bob", "read:a")).status == 200)
                let slow = try await server.store.addTestToken("slow", ["read:a"], limits: TokenLimits(rate: 1))
                let refused = try await server.answer(to: slow, becomes: 429)
                #expect(refused.json["code"] == .string("rate_exceeded") && refused.header("Retry-After") == "1")
                try await server.answer(to: slow, becomes: 200)
                limited = try await server.store.addTestToken("limited", ["read:a"], limits: TokenLimits(quota: 3))
                for _ in 1...2 { #expect(try await server.ask(limited).status == 200) }
                try await eventually("the requests to be stored") {
                    try await server.store.tokens(named: "limited").first?.requestsToday == 2
                }
            }
            try await Server.use(place) { server in
                let (last, refused) = (try await server.ask(limited), try await server.ask(limited))
                #expect(last.status == 200 && refused.json["code"] == .string("quota_exceeded"), "\(refused)")
                #expect(try await server.ask(HTTPFleet.token).status == 200)
            }
        }
    }

    @Test("Known tokens work while the ledger cannot be read, and a restore brings back the tokens of its time")
    func outageAndRestore() async throws {
        try await Server.use { server in
            let old = try await server.store.addTestToken("old", ["read:a"])
            let tables = ["token", "token_secret", "access_version"]
            try await server.store.pool.script(
                tables.map { "create table gaia.saved_\($0) as table gaia.\($0)" }.joined(separator: ";"))
            try await server.store.removeToken("old")
            let new = try await server.store.addTestToken("new", ["read:a"])
            #expect(try await server.ask(new).status == 200)
            #expect(try await server.ask(old).status == 401)

            try await server.store.pool.script("alter table gaia.access_version rename to away")
            #expect(try await server.ask("unknown").isProblem(503))
            for token in [new, HTTPFleet.jwt("ada", "read:a")] { #expect(try await server.ask(token).status == 200) }

            let restore = tables.map {
                "delete from gaia.\($0); insert into gaia.\($0) table gaia.saved_\($0)"
            }
            try await server.store.pool.script(
                (["alter table gaia.away rename to access_version"] + restore).joined(separator: ";"))
            try await server.answer(to: new, becomes: 401)
            #expect(try await server.ask(old).status == 200)
        }
    }

    private func withAuthenticator(_ body: (Authenticator, FleetStore) async throws -> Void) async throws {
        try await Isolated.use { place in
            try await withPool(place.database) { pool in
                let store = FleetStore(pool: pool)
                let keys = JWTKeys(JWTSettings(), logger: testLogger)
                let authenticator = Authenticator(store: store, keys: keys, kinds: GrantKinds(), logger: testLogger)
                async let _: Void = authenticator.run()
                try await body(authenticator, store)
            }
        }
    }

    @Test("A thousand wrong tokens at once use one connection to the database, and a new token works among them")
    func strangers() async throws {
        try await withAuthenticator { authenticator, store in
            let secret = try await store.addTestToken("new", ["read:a"])
            await withDiscardingTaskGroup { group in
                for number in 1...1_000 {
                    group.addTask {
                        let caller = try? await authenticator.caller(of: number == 500 ? secret : "wrong-\(number)")
                        #expect((caller != nil) == (number == 500))
                        #expect(store.pool.status.waiting <= 1)
                    }
                }
            }
        }
    }

    @Test("A session is no bearer token, the oldest of too many ends, and all end with the secret that began them")
    func sessions() async throws {
        try await withAuthenticator { authenticator, store in
            func isValid(_ session: String) async -> Bool { (try? await authenticator.caller(session: session)) != nil }
            let secret = try await store.addTestToken("ada", ["read:a"])
            let ada = try await authenticator.caller(of: secret)
            var sessions: [String] = []
            for _ in 0...Authenticator.sessionsMax {
                sessions.append(try await authenticator.beginSession(of: ada, token: secret, lifetime: noTimeLimit))
            }
            #expect(try await authenticator.caller(session: sessions[1]).principal == ada.principal)
            await #expect(throws: Problem.self) { try await authenticator.caller(of: sessions[1]) }
            try await authenticator.endSession(sessions[1])
            for text in [secret, sessions[0], sessions[1]] { #expect(await !isValid(text)) }

            let browser = try await authenticator.caller(session: sessions[2])
            try await store.rotateToken("ada", secret: "new", keeping: .zero)
            #expect(await authenticator.awaitEnd(of: browser)?.status == .unauthorized)
        }
    }
}
