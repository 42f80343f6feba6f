import FeatureTestKit
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

/// The OpenAPI document against the service itself.
@Suite("HTTP API: OpenAPI document", .wholeProduct, .timeLimit(.minutes(30)))
struct HTTPAPIContractTests {
    @Test(
        "Requests generated from the document, valid and invalid, get the documented responses", .long,
        arguments: [
            (["jobs", "schedules", "registry", "service"], 24), (["workers", "handlers"], 22), (["control"], 21),
            (["runs"], 5), (["bulk"], 6), (["memories"], 8),
        ])
    func schemathesis(tags: [String], operations: Int) async throws {
        try await Schemathesis.check(tags: tags, operations: operations)
    }

    @Test("The document describes every path with all its status codes")
    func complete() async throws {
        try await HTTPFleet.use(workers: 0) { fleet in
            let paths = try #require(try await fleet.get("/openapi.json").json["paths"])
            let common = ["400", "408", "413", "503"]
            let described: [(path: String, method: String, statuses: [String])] = [
                ("/v1/jobs", "post", ["200", "202", "207", "409", "415", "422", "500"]),
                ("/v1/jobs/{subsystem}/{key}", "get", ["200", "404", "500"]),
                ("/v1/jobs/{subsystem}/{key}", "delete", ["200", "202", "404", "409", "500"]),
                ("/v1/jobs", "get", ["200", "500"]), ("/v1/job-records", "get", ["200", "500"]),
                ("/v1/job-explanations", "get", ["200", "404", "500"]),
                ("/v1/jobs/{subsystem}/{key}/retry", "post", ["200", "404", "409", "415", "422", "500"]),
                ("/v1/jobs/{subsystem}/{job}/signals", "post", ["200", "202", "404", "409", "415", "422", "500"]),
                ("/v1/bulk-actions/{id}/start", "post", ["200", "404", "409", "415", "422", "500"]),
                ("/v1/schedules", "get", ["200", "500"]),
                ("/v1/schedules/{name}", "get", ["200", "404", "500"]),
                ("/v1/schedules/{name}/run", "post", ["202", "404", "409", "415", "422", "500"]),
                ("/v1/schedules/{name}", "delete", ["200", "404", "409", "500"]),
                ("/healthz", "get", ["200"]), ("/openapi.json", "get", ["200"]),
            ]
            for (path, method, statuses) in described {
                guard case .object(let responses)? = paths[path]?[method]?["responses"] else {
                    Issue.record("\(method) \(path) is not described")
                    continue
                }
                let ofTokens = path.hasPrefix("/v1") ? ["401", "403", "429"] : []
                #expect(Set(responses.keys) == Set(statuses + common + ofTokens), "\(method) \(path)")
            }
        }
    }
}
