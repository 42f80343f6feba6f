import FeatureTestKit
import FleetTestKit
import FleetWeb
import HTTPTypes
import Hummingbird
import Testing
import WebTestKit

@Suite("Route groups", .wholeProduct, .timeLimit(.minutes(30)))
struct RouteGroupTests {
    private static func group(_ prefix: String, _ needs: Need) -> RouteGroup {
        RouteGroup(
            prefix, [Route(.get, "notes/{name}", needs: needs) { .json(.ok, Array("[\($0.parameter("name"))]".utf8)) }])
    }

    private static let routes = Routes(group("/anyone", .anyone), group("/http", .grant(.view)))

    @Test("The token is checked before the path and the method, and the grant before the query")
    func order() async throws {
        // The statuses without a token, with a wrong one, without the grant, and with it.
        let tokens = [nil, "wrong", HTTPFleet.jwt("ada"), HTTPFleet.token]
        let requests = [
            ("GET", "/http/notes/a", [401, 401, 403, 200]), ("GET", "/http/notes/a?b=c", [401, 401, 403, 400]),
            ("DELETE", "/http/notes/a", [401, 401, 405, 405]), ("GET", "/http/notes", [401, 401, 404, 404]),
            ("GET", "/http//notes/a", [401, 401, 404, 404]), ("GET", "/http/notes/a/", [401, 401, 404, 404]),
            ("GET", "/anyone/notes/a", [200, 200, 200, 200]), ("DELETE", "/anyone/notes/a", [405, 405, 405, 405]),
            ("GET", "/anyone/notes", [401, 401, 404, 404]),
        ]
        try await Isolated.use { place in
            try await HTTPInProcess.use(place, parts: [Self.routes], configure: { _ in }) { address in
                try await HTTPClient.use { http in
                    for (method, path, statuses) in requests {
                        for (token, status) in zip(tokens, statuses) {
                            let answer = try await http.send(
                                method, "http://\(address)\(path)", authorization: token.map { "Bearer \($0)" })
                            #expect(answer.status == status, "\(method) \(path) \(token ?? "-")")
                            #expect(status == 200 || answer.json["code"]?.string != nil, "\(answer)")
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
                    #expect(
                        paths == ["/anyone/notes/{name}", "/health", "/healthz", "/http/notes/{name}", "/openapi.json"])
                }
            }
        }
    }
}
