import FleetStore
import FleetTestKit
import FleetWeb
import HTTPTypes
import Hummingbird
import Testing
import WebTestKit

@Suite("Route groups", .timeLimit(.minutes(30)))
struct RouteGroupTests {
    private static func group(_ prefix: String, _ credential: Credential) -> RouteGroup {
        RouteGroup(
            prefix, credential: credential,
            [Route(.get, "notes/{name}") { .json(.ok, Array("[\($0.parameter("name"))]".utf8)) }])
    }

    private static let routes = Routes(
        group("/anyone", .anyone), group("/http", .httpToken), group("/access", .accessToken),
        group("/either", .either),
        group(
            "/http/custom",
            .custom { request, _ in
                if request.headers[.authorization] != "Bearer custom" { throw Problem.unauthorized("no") }
            }))

    @Test("A group admits only its credential, and checks it before the path, the method and the query")
    func credentials() async throws {
        try await Isolated.use { place in
            let access = AccessSecret.random()
            try await place.withStore { store in
                _ = try await store.addAccessToken(
                    "test", hash: AccessSecret.hash(access), subsystems: [], worker: nil, services: ["test"])
            }
            let owner = HTTPFleet.token
            let secrets = [nil, "wrong", owner, access, "custom"]
            let admitted: [String: [String?]] = [
                "/anyone": secrets, "/http": [owner], "/access": [access], "/either": [owner, access],
                "/http/custom": ["custom"],
            ]
            let requests = [
                ("GET", "/notes/a", 200), ("DELETE", "/notes/a", 405), ("GET", "/notes/a?b=c", 400),
                ("GET", "/notes", 404), ("GET", "//notes/a", 404), ("GET", "/notes/a/", 404),
            ]
            try await HTTPInProcess.use(place, parts: [Self.routes], configure: { _ in }) { address in
                try await HTTPClient.use { http in
                    for (prefix, known) in admitted {
                        for secret in secrets {
                            for (method, path, status) in requests {
                                let answer = try await http.send(
                                    method, "http://\(address)\(prefix)\(path)",
                                    authorization: secret.map { "Bearer \($0)" })
                                // Only the owner can learn that a path does not exist outside a guarded group.
                                let isAdmitted =
                                    prefix == "/anyone" && status == 404 ? secret == owner : known.contains(secret)
                                #expect(
                                    answer.status == (isAdmitted ? status : 401),
                                    "\(method) \(prefix)\(path) \(secret ?? "-")")
                            }
                        }
                    }
                }
            }
        }
    }

    @Test("A placeholder gets one decoded segment, and a server describes only its own parts")
    func segments() async throws {
        try await Isolated.use { place in
            try await HTTPInProcess.use(place, parts: [Self.routes], configure: { _ in }) { address in
                try await HTTPClient.use { http in
                    func get(_ path: String) async throws -> HTTPAnswer {
                        try await http.send("GET", "http://\(address)\(path)")
                    }
                    for (segment, name) in [("a%2Fb", "a/b"), ("", ""), ("%3F%20%C3%A4", "? ä"), ("%25", "%")] {
                        #expect(try await get("/%68ttp/notes/\(segment)").text == "[\(name)]")
                    }
                    #expect(try await get("/http%2Fnotes/a").isProblem(404))
                    let paths = try await get("/openapi.json").json["paths"]?.members?.keys.sorted()
                    #expect(paths == ["/healthz", "/openapi.json"])
                }
            }
        }
    }
}
