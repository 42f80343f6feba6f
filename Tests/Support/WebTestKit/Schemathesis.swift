import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// Generates valid and invalid requests from the OpenAPI document, and compares the responses with it.
package enum Schemathesis {
    /// A Python interpreter with schemathesis.
    private static func python() async throws -> String {
        let named = ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"]
        for candidate in [named, "python3"].compactMap({ $0 }) {
            let search = "import importlib.util, sys; sys.exit(not importlib.util.find_spec('schemathesis'))"
            if try await Program.run(candidate, ["-c", search]).status.isSuccess { return candidate }
        }
        throw WaitTimeout(
            "no Python with schemathesis. Run ./gaia test, or set GAIA_TEST_PYTHON")
    }

    /// - Parameter operations: how many operations have one of the tags.
    package static func check(tags: [String], operations: Int) async throws {
        let isPull = tags[0] == "workers"
        let isStateless = isPull || ["control", "runs", "bulk"].contains(tags[0])
        let phases = isStateless ? "coverage,fuzzing" : "examples,coverage,fuzzing,stateful"
        let python = try await Self.python()
        let directory = temporaryDirectory("schemathesis")
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        // Some of the jobs are no-ops, which the built-in worker runs.
        try await PullFleet.use(settings: ["GAIA_HTTP_WAIT_MS": "20"]) { pull in
            let fleet = pull.web
            let client = isPull ? pull : PullFleet(web: fleet, secret: HTTPFleet.token)
            let worker = try await client.register("generated", #", "slots": 100, "subsystems": ["demo", "session"]"#)
            _ = try await fleet.programs.serve("worker", "worker")
            let run = try await Program.run(
                python,
                [
                    // It writes files to its working directory.
                    "-c",
                    "import os; os.chdir(os.environ['HOME']); from schemathesis.cli import schemathesis; schemathesis()",
                    "run",
                    "\(fleet.url)/openapi.json", "--header",
                    "Authorization: Bearer \(client.secret)",
                    "--include-tag-regex", "^(\(tags.joined(separator: "|")))$",
                    "--checks", "all", "--seed", "1", "--generation-database", "none",
                    "--phases", phases, "--max-examples", "20", "--request-timeout", "240", "--no-color",
                    // This check is about the speed of the machine.
                    "--suppress-health-check", "too_slow",
                ],
                // All its files go there.
                environment: [
                    "HOME": directory, "HYPOTHESIS_STORAGE_DIRECTORY": directory,
                    "SCHEMATHESIS_HOOKS": "\(Program.root)/Tests/Web/FleetWebTests/Resources/schemathesis_hooks.py",
                    "PULL_WORKER": "\(worker.id)",
                ], within: .seconds(1_700))
            #expect(run.status.isSuccess, "\(run.output)")
            #expect(run.output.contains("Tested: \(operations)"), "\(run.output)")
            let log = fleet.servers[0].process.capturedOutput
            #expect(!log.contains(" error "), "\(log)")
        }
    }
}
