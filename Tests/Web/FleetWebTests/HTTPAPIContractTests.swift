import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

/// The OpenAPI document against the service itself.
@Suite("HTTP API: OpenAPI document", .timeLimit(.minutes(30)))
struct HTTPAPIContractTests {
    /// A Python interpreter with schemathesis.
    private static func python() async throws -> String {
        let named = ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"]
        for candidate in [named, "python3"].compactMap({ $0 }) {
            if try await Program.run(candidate, ["-c", "import schemathesis"]).status.isSuccess { return candidate }
        }
        throw WaitTimeout(
            "no Python with schemathesis. Run ./gaia test, or set GAIA_TEST_PYTHON")
    }

    @Test(
        "Requests generated from the document, valid and invalid, get the documented responses",
        arguments: [
            (["jobs", "schedules", "registry", "service"], 13), (["workers"], 10), (["memories"], 8),
        ])
    func schemathesis(tags: [String], operations: Int) async throws {
        let isPull = tags == ["workers"]
        let python = try await Self.python()
        let directory = temporaryDirectory("schemathesis")
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        // Some of the jobs are no-ops, which the built-in worker runs.
        try await PullFleet.use(settings: ["GAIA_HTTP_WAIT_MS": "20"]) { pull in
            let fleet = pull.web
            let worker = try await pull.register("generated", #", "slots": 100"#)
            _ = try await fleet.programs.serve("worker", "worker")
            let run = try await Program.run(
                python,
                [
                    // It writes files to its working directory.
                    "-c",
                    "import os; os.chdir(os.environ['HOME']); from schemathesis.cli import schemathesis; schemathesis()",
                    "run",
                    "\(fleet.url)/openapi.json", "--header",
                    "Authorization: Bearer \(isPull ? pull.secret : HTTPFleet.token)",
                    "--include-tag-regex", "^(\(tags.joined(separator: "|")))$", "--phases",
                    isPull ? "coverage,fuzzing" : "examples,coverage,fuzzing,stateful",
                    "--checks", "all", "--max-examples", "20", "--seed", "1", "--generation-database", "none",
                    "--request-timeout", "240", "--no-color",
                    // This check is about the speed of the machine.
                    "--suppress-health-check", "too_slow",
                ],
                // All its files go there.
                environment: [
                    "HOME": directory, "HYPOTHESIS_STORAGE_DIRECTORY": directory,
                    "SCHEMATHESIS_HOOKS": "\(Program.root)/Tests/Web/FleetWebTests/Resources/schemathesis_hooks.py",
                    "PYTHONDONTWRITEBYTECODE": "1", "PULL_WORKER": "\(worker.id)",
                ], within: .seconds(1_700))
            #expect(run.status.isSuccess, "\(run.output)")
            #expect(run.output.contains("Tested: \(operations)"), "\(run.output)")
            let log = fleet.servers[0].process.capturedOutput
            #expect(!log.contains(" error "), "\(log)")
        }
    }

    @Test("The document describes every path with all its status codes")
    func complete() async throws {
        try await HTTPFleet.use(workers: 0) { fleet in
            let paths = try #require(try await fleet.get("/openapi.json").json["paths"])
            let common = ["400", "408", "413", "503"]
            let described: [(path: String, method: String, statuses: [String])] = [
                ("/v1/jobs", "post", ["200", "202", "207", "401", "409", "415", "422", "500"]),
                ("/v1/jobs/{subsystem}/{key}", "get", ["200", "401", "404", "500"]),
                ("/v1/jobs/{subsystem}/{key}", "delete", ["200", "202", "401", "409", "500"]),
                ("/v1/schedules", "get", ["200", "401", "500"]),
                ("/v1/schedules/{name}", "get", ["200", "401", "404", "500"]),
                ("/v1/schedules/{name}/run", "post", ["200", "202", "401", "404", "409", "415", "422", "500"]),
                ("/v1/schedules/{name}", "delete", ["200", "401", "404", "500"]),
                ("/healthz", "get", ["200"]), ("/openapi.json", "get", ["200"]),
            ]
            for (path, method, statuses) in described {
                guard case .object(let responses)? = paths[path]?[method]?["responses"] else {
                    Issue.record("\(method) \(path) is not described")
                    continue
                }
                #expect(Set(responses.keys) == Set(statuses + common), "\(method) \(path)")
            }
        }
    }
}
