import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import Glibc
import TestSupport
import Testing

/// Programs of jobs must not see other programs on the same worker.
@Suite("Isolation of process jobs", .wholeProduct, .timeLimit(.minutes(30)))
struct SeparationTests {
    /// Only a worker that runs as root can run each program as a separate user. `ProcessRunnerTests` has the tests for other
    /// workers.
    @Test(
        "cannot read, trace or end a browser, another job's program, or the worker", .enabled(if: geteuid() == 0))
    func spying() async throws {
        let mark = "mark-\(UUID().uuidString)"
        let profiles = FileManager.default.temporaryDirectory.appending(path: mark).path
        try FileManager.default.createDirectory(atPath: profiles, withIntermediateDirectories: true)
        chmod(profiles, 0o711)
        defer { try? FileManager.default.removeItem(atPath: profiles) }
        let tricks = try Program.path("process-tricks")
        // The program needs Swift's libraries, which can be anywhere.
        let maps = try await Program.run("ldd", [tricks]).output
        let runtime = try #require(maps.firstMatch(of: /(\/\S+)\/libswiftCore\.so/)).1
        let mayAnswer = ObservedValue(false)
        try await HTTPTarget.use { _ in
            // Until then the browser has the token.
            try await mayAnswer.wait(for: "the spying program to end") { $0 }
            return 200
        } _: { target in
            try await Isolated.use { place in
                try await ProgramGroup.use(environment: place.environment) { programs in
                    _ = try await programs.serve(
                        "worker", "worker-\(mark)",
                        [
                            "GAIA_BROWSER_ALLOW": "127.0.0.1", "GAIA_BROWSER_PROFILE_PARENT": profiles,
                            "GAIA_PROCESS_COMMANDS":
                                "{tricks: {run: [\(tricks)], free_arguments: true, variables: [TOKEN], paths: [\(runtime)]}}",
                            "GAIA_WORKER_SUBSYSTEMS": "browser,process",
                        ])
                    func gaia(_ arguments: String...) async throws -> String {
                        let run = try await Program.run(
                            try Program.gaia, arguments, environment: place.environment, within: testTimeout)
                        #expect(run.status == .exited(0), "\(arguments): \(run.output)")
                        return run.output
                    }
                    _ = try await gaia(
                        "enqueue", "--type", "browser.visit.v1", "--key", "visit", "--payload",
                        #"{"url": "\#(target.url)", "timeout_ms": 240000, "page": {"headers": {"Authorization": "Bearer secret"}}}"#
                    )
                    try await target.wait(for: "the browser") { !$0.isEmpty }
                    _ = try await gaia(
                        "enqueue", "--type", "process.run.v1", "--key", "victim", "--payload",
                        #"{"command": "tricks", "arguments": ["stay", "\#(mark)"], "environment": {"TOKEN": "secret"}}"#
                    )
                    try await eventually("the other job's program") { Self.isRunning(tricks, "stay", mark) }

                    let result = try await gaia(
                        "enqueue", "--wait", "--json", "--type", "process.run.v1", "--key", "spy", "--payload",
                        #"{"command": "tricks", "arguments": ["spy", "\#(mark)"]}"#)
                    let output = try JSONValue(Array(result.utf8))["output"]
                    let findings = try #require(output?["stdout"]?["text"]?.string, "\(result)").split(separator: "\n")
                    for name in ["chrom", "process-tricks:", "gaia:"] {
                        #expect(findings.contains { $0.hasPrefix(name) }, "it saw \(name): \(findings)")
                    }
                    #expect(findings.allSatisfy { $0.hasSuffix(": nothing") }, "\(findings)")

                    // Both continued without a problem.
                    #expect(Self.isRunning(tricks, "stay", mark))
                    mayAnswer.update { $0 = true }
                    try await eventually("the page to be there") {
                        try await gaia("job", "show", "visit").contains("succeeded")
                    }
                }
            }
        }
    }
    /// Whether a program with these arguments runs. The supervisor process that starts it has other arguments.
    private static func isRunning(_ arguments: String...) -> Bool {
        let processes = (try? FileManager.default.contentsOfDirectory(atPath: "/proc")) ?? []
        // `try?`: without /proc no process is found, and the test fails.
        return processes.contains { process in
            guard let line = FileManager.default.contents(atPath: "/proc/\(process)/cmdline") else { return false }
            return String(decoding: line, as: UTF8.self).split(separator: "\0").map(String.init) == arguments
        }
    }
}
