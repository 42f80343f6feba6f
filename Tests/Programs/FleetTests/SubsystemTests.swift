import AllFeatures
import FeatureTestKit
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import LabTestKit
import SessionsFeature
import TestSupport
import Testing

import struct FleetHost.Features

/// Runs the subsystems' job types with the real programs: command line, broker, ledger and a worker process.
@Suite("Subsystems in a fleet", .wholeProduct, .timeLimit(.minutes(30)))
struct SubsystemTests {
    private static func text(of page: String) throws -> String {
        try String(contentsOfFile: "\(Program.root)/docs/reference/jobs/\(page).md", encoding: .utf8)
    }

    /// The shell blocks of a documentation page, each as a script.
    private static func scripts(of page: String) throws -> [String] {
        try text(of: page).components(separatedBy: "```sh\n").dropFirst().compactMap {
            $0.components(separatedBy: "\n```").first
        }.filter { $0.contains("gaia enqueue") }
    }

    /// Runs the examples of the documentation unchanged, except for the servers that they use.
    private static func script(_ text: String, webPort: UInt16) throws -> String {
        let here = "127.0.0.1:\(webPort)"
        return "set -euo pipefail\ngaia() { '\(try Program.gaia)' \"$@\"; }\n"
            + text.replacing("https://www.example.org/", with: "http://\(here)/")
            .replacing("https://example.org/", with: "http://\(here)/")
            .replacing("https://shop.example.org/", with: "http://\(here)/shop.html")
    }

    @Test("The documentation has an example for each job type, and all of them work")
    func examples() async throws {
        let (_, listing) = try await Program.run(try Program.gaia, ["types", "--json"])
        let types = try JSONDecoder().decode([String: JSONValue].self, from: Data(listing.utf8)).keys.sorted()
        var pages: [String: [String]] = [:]
        // No Swift worker runs the features' other job types. Their own tests run their examples.
        let others = [NoopParameters.type.name] + Features.standard.all.flatMap(\.jobTypes).map(\.type.name)
        let documented = try DocumentedFeatures().names
        let added = Features.standard.all.filter { !documented.contains($0.name) }.flatMap(\.subsystems).map(\.name)
        for type in types where !others.contains(type) {
            let page = String(type.prefix { $0 != "." })
            if added.contains(page) { continue }
            if pages[page] == nil { pages[page] = try Self.scripts(of: page) }
            let scripts = try #require(pages[page])
            // An example cannot work if only the fleet can prepare the job.
            let isInternal = Features.standard.all.contains { $0.internalTypes.contains(type) }
            #expect(
                isInternal || scripts.contains { $0.contains("--type \(type) ") },
                "docs/reference/jobs/\(page).md has no example of \(type)")
        }
        try await run(pages)
    }

    /// The page of the shop that the script example visits.
    private static let shop = """
        <!doctype html><title>Shop</title>
        <input id="name"><select id="size"><option>M</option><option>L</option></select>
        <button id="send" onclick="document.getElementById('done').hidden = false">Send</button>
        <p id="done" hidden>Thank you, your order is <span id="number">17</span></p>
        """

    private func run(_ pages: [String: [String]]) async throws {
        try await PrivateWebServer.with { web in
            _ = try web.page("shop.html", Self.shop)
            try await Isolated.use { place in
                try await withRoot { root in
                    let settings = [
                        "GAIA_API_ALLOW": "127.0.0.1", "GAIA_NETWORK_ALLOW": "127.0.0.1",
                        "GAIA_FILE_ROOTS": "data=\(root)", "GAIA_PROCESS_COMMANDS": try Self.documentedCommands(),
                        "GAIA_BROWSER_ALLOW": "127.0.0.1",
                    ]
                    try await ProgramGroup.use(environment: place.environment) { programs in
                        _ = try await programs.serve("dispatcher", "dispatcher")
                        _ = try await programs.serve("worker", "worker", settings)
                        for (page, scripts) in pages.sorted(by: { $0.key < $1.key }) {
                            for script in scripts {
                                let (status, output) = try await Program.run(
                                    "bash", ["-c", try Self.script(script, webPort: web.port)],
                                    environment: place.environment, within: testTimeout)
                                #expect(status.isSuccess, "docs/reference/jobs/\(page).md: \(script)\n\(output)")
                            }
                        }
                    }
                }
            }
        }
    }

    /// The setting with which the page about process jobs begins.
    private static func documentedCommands() throws -> String {
        let page = try String(contentsOfFile: "\(packageRoot)/docs/reference/jobs/process.md", encoding: .utf8)
        return String(try #require(page.firstMatch(of: /(?s)\n  commands:\n(.*?)```/)).1)
    }

    private func withRoot(_ body: (String) async throws -> Void) async throws {
        let root = FileManager.default.temporaryDirectory.appending(path: "gaia-root-\(UUID().uuidString)").path
        try FileManager.default.createDirectory(atPath: root, withIntermediateDirectories: true)
        let result: Result<Void, any Error>
        do { result = .success(try await body(root)) } catch { result = .failure(error) }
        try FileManager.default.removeItem(atPath: root)
        try result.get()
    }

    @Test(
        "status, explain and a waiting enqueue name what is missing to serve a subsystem", .long,
        arguments: ["fifo", "fair"])
    func unserved(mode: String) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let environment = fleet.place.environment
            func expect(_ missing: String, for type: String, _ payload: String) async throws {
                let subsystem = String(type.prefix { $0 != "." })
                let enqueue = ["enqueue", "--type", type, "--key", "k", "--payload", payload, "--wait", "--timeout=1h"]
                let waiting = try Program.start(try Program.gaia, enqueue, environment: environment)
                #expect(
                    try await waiting.awaitOutput(containing: missing, within: testTimeout), "\(waiting.capturedOutput)"
                )
                try waiting.signal(SIGKILL)
                for command in [["status"], ["job", "explain", "\(subsystem)/k"]] {
                    try await eventually("'\(missing)' in \(command)") {
                        try await Program.run(try Program.gaia, command, environment: environment).output.contains(
                            missing)
                    }
                }
            }
            try await ProgramGroup.use(environment: environment) { programs in
                let setMode = try await Program.run(
                    try Program.gaia, ["subsystem", "set", "file", "--mode", mode], environment: environment)
                #expect(setMode.status.isSuccess, "\(setMode.output)")
                let stat = #"{"path": "data:a"}"#
                try await expect("start a worker that has the setting file.roots", for: "file.stat.v1", stat)
                _ = try await programs.serve("worker", "one", ["GAIA_BROWSER_EXECUTABLE": "/nowhere"])
                try await expect("on one, file.roots is not set", for: "file.stat.v1", stat)
                try await expect("set browser.executable", for: "browser.visit.v1", #"{"url": "http://example.org"}"#)
            }
        }
    }

    @Test("gaia status shows a host that a worker does not call because of its circuit breaker", .long)
    func breaker() async throws {
        try await HTTPTarget.use { _ in
            500
        } _: { target in
            try await TestFleet.use(workers: 0) { fleet in
                let settings = ["GAIA_API_ALLOW": "127.0.0.1", "GAIA_API_BREAKER_COOL_DOWN_MS": "600000"]
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    _ = try await programs.serve("worker", "caller", settings)
                    let payload = Array(#"{"url":"\#(target.url)"}"#.utf8)
                    // The breaker opens after 20 calls in 10 seconds. Many more are needed if the machine stalls.
                    try await fleet.enqueue(
                        (0..<100).map { Job(type: "api.request.v1", key: "k\($0)", payload: payload) })
                    try await target.wait(for: "the calls") { $0.count >= 20 }
                    try await eventually("the breaker in the status") {
                        let (status, output) = try await Program.run(
                            try Program.gaia, ["status"], environment: fleet.place.environment)
                        #expect(status.isSuccess, "\(output)")
                        return output.contains("caller, api: circuit breaker for 127.0.0.1:")
                            && output.contains(" is open, no calls for ")
                    }
                }
            }
        }
    }
}
