import AllFeatures
import FeatureTestKit
import FleetHost
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import TestSupport
import Testing
import WebTestKit

/// Generated from the routes of all features, so a new route is tested as soon as it exists.
@Suite("Every grant against every route", .wholeProduct, .timeLimit(.minutes(30)))
struct GrantTests {
    private static let kinds = Features.standard.grants

    /// The routes that need no grant. Think twice before you add one.
    private static let open = ["GET /gaia-live.js", "GET /ws", "GET /v1/gateway/status"]

    private struct Server {
        let store: FleetStore
        let http: HTTPClient
        let url: String
        let routes: [RouteSummary]

        func send(_ route: RouteSummary, _ token: String?, query: String = "") async throws -> HTTPAnswer {
            try await http.send(
                route.method, url + route.path.replacing(/\{[^}]*\}/, with: "1") + query,
                body: ["POST", "PUT", "PATCH"].contains(route.method) ? "{}" : nil,
                authorization: token.map { "Bearer \($0)" })
        }
    }

    private func use(_ body: (Server) async throws -> Void) async throws {
        try await Isolated.use { place in
            try await withPool(place.database) { pool in
                let routes = ObservedValue<[RouteSummary]>([])
                try await HTTPInProcess.use(place, routes: routes) {
                    $0.jwt.userRate = 0
                } _: { address in
                    try await HTTPClient.use { http in
                        try await body(
                            Server(
                                store: FleetStore(pool: pool), http: http, url: "http://\(address)",
                                routes: routes.value))
                    }
                }
            }
        }
    }

    /// The kinds of which a route needs one; nil if it needs none.
    private static func needed(by route: RouteSummary) -> [String]? {
        switch route.needs {
        case .anyone, .anyToken: nil
        case .grant(let grant): [grant.kind]
        case .kinds(let kinds): kinds
        }
    }

    @Test("A route answers 401 without a token, and 403 with the name of its grant to tokens and JWTs that lack it")
    func matrix() async throws {
        try await use { server in
            var callers: [(grant: Grant?, token: String)] = [(nil, HTTPFleet.jwt("nobody"))]
            for (number, grant) in (Self.kinds.all.map(\.whole) + [.all]).enumerated() {
                callers.append((grant, try await server.store.addTestToken("t\(number)", ["\(grant)"])))
                // Routes treat both alike, so the short run tries only a few JWTs.
                if isLongRun || [.all, .view].contains(grant) {
                    callers.append((grant, HTTPFleet.jwt("ada", "\(grant)")))
                }
            }
            for route in server.routes {
                let name = "\(route.method) \(route.path)"
                guard let needed = Self.needed(by: route) else {
                    #expect(Self.open.contains(name), "\(name) needs no grant")
                    continue
                }
                #expect(needed.allSatisfy { $0 == "*" || Self.kinds[$0] != nil }, "\(name) needs an unknown grant")
                #expect(route.method == "GET" || !needed.contains("view"), "a viewer can use \(name)")
                #expect(try await server.send(route, nil).isProblem(401), "\(name)")
                for (grant, token) in callers {
                    // The query is checked right after the grant. So a request that is let in has no effect.
                    let answer = try await server.send(route, token, query: "?unknown=1")
                    let what: Comment = "\(name) with \(grant?.description ?? "no grant"): \(answer)"
                    let isUser = token.hasPrefix("eyJ")
                    let usable = isUser ? needed.filter { Self.kinds.isForUsers(Grant($0)) } : needed
                    // A user's `*` does not include files, because they can belong to others.
                    let withAll = usable.filter { !isUser || !$0.hasSuffix("-file") }
                    if let grant, grant == .all ? !withAll.isEmpty : usable.contains(grant.kind) {
                        #expect(answer.isProblem(400, "'unknown'"), what)
                    } else {
                        #expect(answer.isProblem(403, needed[0]), what)
                        #expect(answer.json["code"] == .string("missing_grant"), what)
                        #expect(answer.json["grant"]?.string?.hasPrefix(needed[0]) == true, what)
                    }
                }
            }
        }
    }

    /// Valid requests that change something, each with the grant that a token for the scope `other` lacks. The job `test/k` exists.
    private static let changes: [(route: String, path: String, body: String?, grant: String)] = [
        ("POST /v1/jobs", "/v1/jobs", workJSON("new"), "enqueue:test.work.v1"),
        ("DELETE /v1/jobs/{subsystem}/{key}", "/v1/jobs/test/k", nil, "cancel:test"),
        ("POST /v1/jobs/{subsystem}/{job}/signals", "/v1/jobs/test/k/signals", #"{"name": "go"}"#, "signal:test"),
        (
            "POST /v1/jobs/{subsystem}/{key}/reschedule", "/v1/jobs/test/k/reschedule", #"{"delay_ms": 1}"#,
            "cancel:test"
        ),
        ("POST /v1/runs/{name}/cancel", "/v1/runs/r/cancel", "{}", "cancel:*"),
        ("POST /v1/events", "/v1/events?topic=news", "{}", "publish:news"),
        ("POST /v1/workers", "/v1/workers", #"{"name": "w", "host": "h", "subsystems": ["demo"]}"#, "work:demo@w"),
        (
            "PUT /v1/services/{service}/{instance}", "/v1/services/chat/a", #"{"address": "10.0.0.1", "port": 80}"#,
            "service:chat"
        ),
        ("DELETE /v1/services/{service}/{instance}", "/v1/services/chat/a", nil, "service:chat"),
        ("PUT /v1/files/{path}", "/v1/files/data:a", "text", "write-file:data:a"),
    ]

    @Test("Grants for another scope change nothing, and the answer names the grant that is missing")
    func otherScope() async throws {
        try await use { server in
            let scoped = Self.kinds.all.filter { $0.scope != nil }.map(\.name)
            // The routes of a registered pull worker are open only to its principal. `PullTests.grants` checks that.
            let changing = server.routes.filter { route in
                route.method != "GET" && !route.path.hasPrefix("/v1/workers/")
                    && Self.needed(by: route)?.contains(where: scoped.contains) == true
            }
            #expect(Set(changing.map { "\($0.method) \($0.path)" }) == Set(Self.changes.map(\.route)))

            try await server.store.remember(subsystems: ["test"])
            try await server.store.serveByPull("demo")
            try await server.store.pool.script("select gaia.enqueue('test.work.v1', '{}', 'k')")
            func expectRefusal(_ change: (route: String, path: String, body: String?, grant: String), _ token: String)
                async throws
            {
                let answer = try await server.http.send(
                    String(change.route.prefix { $0 != " " }), server.url + change.path, body: change.body,
                    authorization: "Bearer \(token)")
                #expect(
                    answer.isProblem(403) && answer.json["grant"] == .string(change.grant),
                    "\(change.route): \(answer)")
            }
            let other = try await server.store.addTestToken("other", scoped.map { "\($0):other" })
            for change in Self.changes { try await expectRefusal(change, other) }

            // A grant for another type of the same subsystem is refused later, when the type of the job is known.
            let sibling = try await server.store.addTestToken(
                "sibling", ["cancel:test.other.v1", "signal:test.other.v1"])
            for var change in Self.changes where change.grant.hasSuffix(":test") {
                change.grant += ".work.v1"
                try await expectRefusal(change, sibling)
            }
        }
    }

    @Test("openapi.json has every route with its grants and no other, and the docs have every grant")
    func described() async throws {
        let documented = try DocumentedFeatures().names
        try await use { server in
            let paths = try #require(
                try await server.http.send("GET", server.url + "/openapi.json").json["paths"]?.members)
            for route in server.routes {
                guard let needed = Self.needed(by: route) else { continue }
                let operation = paths[route.path]?[route.method.lowercased()]
                let named = operation?["x-grants"]?.array?.map { String(($0.string ?? "").prefix { $0 != ":" }) }
                #expect(named == needed && operation?["security"] == nil, "\(route.method) \(route.path)")
            }
            let served =
                server.routes.map { "\($0.method) \($0.path)" } + ["GET /health", "GET /healthz", "GET /openapi.json"]
            for (path, item) in paths {
                for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] where item[method.lowercased()] != nil {
                    #expect(served.contains("\(method) \(path)"), "\(method) \(path) has no route")
                }
            }
        }
        let page = try String(contentsOfFile: "\(Program.root)/docs/reference/tokens.md", encoding: .utf8)
        let added = Features.standard.all.filter { documented.contains($0.name) }.flatMap(\.grants)
        for kind in GrantKinds(added).all { #expect(page.contains("| `\(kind.usage)` |"), "\(kind.usage)") }
    }
}
