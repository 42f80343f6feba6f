import FeatureTestKit
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import FleetWeb
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@testable import GatewayFeature

@Suite("Service registry", .wholeProduct, .timeLimit(.minutes(30)))
struct RegistryTests {
    @Test("A service with a failing instance, or with a route and no instance, has an alarm", .long)
    func alarms() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            try await web.fleet.store.pool.script(
                """
                select fixture.add_service('chat', '{a,b}'), fixture.add_service('shop')
                """)
            try await web.fleet.store.reportChecks(gateway: "g", failing: ["chat/a"], validFor: .seconds(3_600))
            let status = try await web.get("/v1/status").text
            #expect(status.contains("The service chat has 1 of 2 instances failing or doubtful."))
            #expect(status.contains("The service shop has a route, but no instance takes requests."))
        }
    }

    @Test("A watcher sees each change of its service at any server, but no heartbeat")
    func watch() async throws {
        try await HTTPFleet.use(servers: 2, workers: 0, settings: ["GAIA_HTTP_WAITS": "1"]) { web in
            let store = web.fleet.store
            @Sendable func get(_ tag: String, wait: Int, at server: Int = 1) async throws -> HTTPAnswer {
                try await web.http.send(
                    "GET", "\(web.servers[server].url)/v1/services/chat?wait=\(wait)", headers: [("If-None-Match", tag)]
                )
            }
            var tag = try #require(try await web.get("/v1/services/chat").header("ETag"))
            func next() async throws -> String {
                let answer = try await get(tag, wait: 60)
                #expect(answer.status == 200)
                tag = try #require(answer.header("ETag"))
                return answer.text
            }
            /// Only one of two requests can wait. So when the first is refused, the other is waiting.
            func status(after change: () async throws -> Void) async throws -> Int? {
                try await withThrowingTaskGroup(of: Int.self) { [tag] group in
                    for _ in 1...2 { group.addTask { try await get(tag, wait: 60).status } }
                    let first = try await group.next()
                    #expect(first == 429 || first == 503)
                    try await change()
                    return try await group.next()
                }
            }
            #expect(try await get(tag, wait: 0).status == 304)
            let woken = try await status { try await web.register("chat/a") }
            #expect(woken == 200)
            #expect(try await next().contains(#""address":"10.0.0.1","port":8000,"weight":100,"health":"up""#))

            try await eventually("both servers to register") { try await web.count("instance") == 3 }
            let route = GatewayRoute(prefix: "/chat", service: "chat")
            try await store.putRoute(route)
            let version = try await store.gatewayVersion()
            try await store.putRoute(route)
            try await web.register("chat/a")
            #expect(try await store.gatewayVersion() == version)
            try await web.register("other/a")
            #expect(try await get(tag, wait: 1).status == 304)

            try await store.reportChecks(gateway: "one", failing: ["chat/a"], validFor: .seconds(600))
            #expect(try await next().contains("failing"))
            try await store.reportChecks(gateway: "two", failing: [], validFor: .seconds(600))
            #expect(try await next().contains(#""up""#))
            try await web.register("chat/a", #""state": "draining""#)
            #expect(try await next().contains("draining"))
            try await web.register("chat/a", #""state": "draining", "ttl_ms": 1000"#)
            #expect(try await next() == #"{"name":"chat","instances":[]}"#)

            let ended = try await status { _ = try await web.servers[1].process.stop(grace: .seconds(30)) }
            #expect(ended == 304)
        }
    }

    @Test("The registry refuses other services' tokens, dangerous addresses and names, and too many instances")
    func refusals() async throws {
        let settings = [
            "GAIA_REGISTRY_ALLOW": "0.0.0.0/1, 169.254.0.0/16, ::/0", "GAIA_REGISTRY_PORTS": "8000-8999",
        ]
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            for address in [
                "192.168.0.1", "::ffff:c0a8:1", "127.0.0.1", "::1", "0.0.0.0", "169.254.169.254", "fd00:ec2::254",
            ] {
                #expect(try await web.register("chat/a", address: address).isProblem(403), "\(address)")
            }
            #expect(try await web.register("chat/a", port: 9_000).isProblem(403, "registry.ports"))
            #expect(try await web.register("chat/a", port: 5_432).isProblem(403, "the database or the broker"))
            #expect(try await web.register("chat/a", address: "db.internal").isProblem(422))
            #expect(try await web.register("chat/a%0Ab").isProblem(400))
            #expect(try await web.register("gaia-web/a").isProblem(403))
            #expect(try await web.delete("/v1/services/gaia-web/http-1").isProblem(403))
            let large = #""metadata": {"a": "\#(String(repeating: "x", count: 1_024))"}"#
            #expect(try await web.register("chat/a", large).isProblem(422, "1024"))

            let token = try await web.addToken("chat", "service:chat")
            #expect(try await web.register("chat/a", token: "wrong").isProblem(401))
            #expect(try await web.register("mail/a", token: token).isProblem(403, "service:mail"))
            #expect(try await web.register("chat/a", token: HTTPFleet.jwt("ada", "service:chat")).isProblem(403, "JWT"))
            for _ in 1...2 { #expect(try await web.register("chat/a", token: token).status == 200) }
            for (path, status) in [("services", 200), ("schedules", 403)] {
                let answer = try await web.http.send("GET", "\(web.url)/v1/\(path)", authorization: "Bearer \(token)")
                #expect(answer.status == status)
            }
            for number in 2...250 { try #require(try await web.register("chat/n\(number)").status == 200) }
            #expect(try await web.register("chat/b").isProblem(409, "250 instances"))
            #expect(try await web.delete("/v1/services/chat/a").status == 204)
            #expect(try await web.register("chat/b", address: "fd00::7").status == 200)
            // One token cannot fill the registry with many services.
            #expect(try await web.register("mail/a").isProblem(409))
            let foreign = try await web.http.send(
                "DELETE", "\(web.url)/v1/services/mail/a", authorization: "Bearer \(token)")
            #expect(foreign.isProblem(403))
        }
    }

    @Test("An instance leaves when its token is removed, expires or loses the grant")
    func owners() async throws {
        try await Isolated.use { place in
            try await place.withStore { store in
                try await store.pool.script("select fixture.add_leader()")
                for name in ["removed", "expired", "narrowed", "kept"] {
                    _ = try await store.addTestToken(name, ["service:chat"])
                    try await store.putInstance(
                        ServiceInstance(service: "chat", name: name, address: "10.0.0.1", port: 80),
                        ttl: .seconds(3_600), owner: store.tokens(named: name).first?.principal)
                }
                _ = try await store.removeToken("removed")
                _ = try await store.addTestToken("removed", ["service:chat"])
                _ = try await store.setToken("narrowed", grants: [Grant("service", "mail")])
                try await store.pool.script("select fixture.expire('token expiry', '{expired}')")
                _ = try await store.expireInstances(keepingDoubtful: .seconds(600), term: 1)
                #expect(try await store.instances().map(\.name) == ["kept"])
            }
        }
    }

    @Test("One silent instance is removed; a third of a service, or all during an outage, become doubtful")
    func expiry() async throws {
        try await Isolated.use { place in
            try await place.withStore { store in
                func put(_ service: String, _ name: String) async throws {
                    try await store.putInstance(
                        ServiceInstance(service: service, name: name, address: "10.0.0.1", port: 80),
                        ttl: .seconds(3_600))
                }
                /// Moves a time into the past, and returns what the leader then does.
                func age(_ event: String, _ name: String, minutes: Int, term: Int64 = 1) async throws -> [String] {
                    try await store.pool.script(
                        "select fixture.set_time('instance \(event)', now() - interval '\(minutes) min', array['\(name)'])"
                    )
                    let round = try await store.expireInstances(keepingDoubtful: .seconds(600), term: term)
                    return round.doubtful.map { "doubtful \($0)" } + round.removed.map { "removed \($0)" }
                }
                try await store.pool.script("select fixture.add_leader()")
                try await put("gaia-web", "web")
                for name in "abcdefg" { try await put("chat", String(name)) }
                #expect(try await age("changed", "web", minutes: 120) == [])
                #expect(try await age("renewed", "a", minutes: 61, term: 0) == [])
                #expect(try await age("renewed", "a", minutes: 61) == ["removed chat/a"])

                // Two of six stop together, but one had sent its last heartbeat later.
                #expect(try await age("renewed", "c", minutes: 41) == [])
                #expect(try await age("renewed", "b", minutes: 61) == ["doubtful chat/b"])
                #expect(try await age("renewed", "c", minutes: 61) == ["doubtful chat/c"])
                try await put("chat", "c")
                #expect(
                    try await store.instances().filter { $0.service == "chat" && $0.state != .up }.map(\.name) == ["b"])
                #expect(try await age("changed", "b", minutes: 1) == [])
                #expect(try await age("changed", "b", minutes: 11) == ["removed chat/b"])

                // Nothing is removed during an outage, or for one lease after it.
                #expect(try await age("renewed", "web", minutes: 61) == ["doubtful gaia-web/web"])
                #expect(try await age("renewed", "d", minutes: 61) == ["doubtful chat/d"])
                #expect(try await age("changed", "d", minutes: 600) == [])
                try await put("gaia-web", "web")
                #expect(try await age("changed", "d", minutes: 600) == [])
                #expect(try await age("changed", "web", minutes: 61) == ["removed chat/d"])
            }
        }
    }

    @Test("Processes of the fleet register, appear on the dashboard, and leave when they stop", .long)
    func processes() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_TIMEOUT_MS": "120000"]) { web in
            let settings = ["GAIA_REGISTRY_ADDRESS": "10.9.8.7", "GAIA_WORKER_SUBSYSTEMS": "gaia"]
            let worker = try await web.programs.serve("worker", "w/ü", settings)
            let dispatcher = try await web.programs.serve("dispatcher", "d")
            try await eventually("all to register") { try await web.count("instance") == 3 }
            let list = try await web.fleet.place.command("service list")
            #expect(
                ["gaia-dispatcher", "10.9.8.7", "127.0.0.1:\(web.port)"].allSatisfy { list.contains($0) }, "\(list)")
            _ = try await worker.stop(grace: testTimeout)
            try await eventually("the worker to leave") { try await web.count("instance") == 2 }

            let page = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token).get("/services")
                .text
            #expect(page.contains("gaia-dispatcher/d"), "\(page)")

            let status = try await web.fleet.store.pool.withTransaction { session in
                try await session.script("select from gaia.instance where name = 'd' for update")
                return try await dispatcher.stop(grace: testTimeout)
            }
            #expect(status == .exited(0))
        }
    }

    @Test("An operator cannot open a route to somebody who has no grant for it")
    func noEscalation() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            let ada = try await web.addToken("ada", "view", "operate")
            func add(_ name: String, isPublic: Bool, as token: String) async throws -> HTTPAnswer {
                try await web.http.send(
                    "POST", web.url + "/v1/routes",
                    body: #"{"name": "\#(name)", "kind": "service", "target": "a", "public": \#(isPublic)}"#,
                    authorization: "Bearer \(token)")
            }
            #expect(try await add("/open", isPublic: true, as: HTTPFleet.token).status == 200)
            #expect(try await add("/open/private", isPublic: false, as: ada).status == 200)
            #expect(try await add("/a", isPublic: true, as: ada).isProblem(403, "route:*"))
            let removal = try await web.http.send(
                "DELETE", web.url + "/v1/routes?name=/open/private", authorization: "Bearer \(ada)")
            #expect(removal.isProblem(403, "route:*"))
        }
    }

    @Test("Commands change routes and services, and refuse what is unsafe or means something to HAProxy", .long)
    func commands() async throws {
        try await Isolated.use { place in
            try await place.command("route add /api/run/ --web /v1/jobs --host API.example")
            try await place.command("route add / --web / --host pages.example --public")
            for wrong in [
                "route add /a\nb --service chat", "route add /a --service gaia-web",
                "route add /a --job a.b.v1",
                "route add / --web /", "route add /a --service chat --host pages.example",
            ] {
                try await place.command(wrong, exits: 64)
            }
            let route = GatewayRoute(host: "api.example", prefix: "/api/run", web: "/v1/jobs")
            let routes = try await place.withStore { store in
                try await store.putInstance(
                    ServiceInstance(service: "chat", name: "a", address: "10.0.0.1", port: 80), ttl: .seconds(300))
                return try await store.gatewayState().routes
            }
            #expect(routes.count == 2 && routes.first == route)
            #expect(try await place.command("route list --json").contains("route:api.example/api/run"))
            for removal in ["service remove chat", "route remove /api/run --host api.example"] {
                try await place.command(removal)
                try await place.command(removal, exits: 66)
            }
            let done = PostgresStatement(
                name: "done", sql: "select target from gaia.operator_action where outcome <> 'Refused.' order by id")
            let targets = try await place.withStore {
                try await $0.pool.execute(done).map { try $0.get(0, as: String.self) }
            }
            #expect(targets == ["api.example/api/run", "pages.example/", "chat", "api.example/api/run"])
        }
    }
}

extension HTTPFleet {
    @discardableResult
    fileprivate func register(
        _ id: String, _ more: String = #""ttl_ms": 300000"#, address: String = "10.0.0.1", port: Int = 8_000,
        token: String = HTTPFleet.token
    ) async throws -> HTTPAnswer {
        try await http.send(
            "PUT", "\(url)/v1/services/\(id)", body: #"{"address": "\#(address)", "port": \#(port), \#(more)}"#,
            authorization: "Bearer \(token)")
    }
}

extension Isolated {
    /// Runs `gaia`, and returns its output without the last newline.
    @discardableResult
    fileprivate func command(_ line: String, exits status: Int32 = 0) async throws -> String {
        let run = try await Program.run(
            try Program.gaia, line.split(separator: " ").map(String.init), environment: environment)
        #expect(run.status == .exited(status), "\(line): \(run.output)")
        return run.output.split(separator: "\n").joined(separator: "\n")
    }
}
