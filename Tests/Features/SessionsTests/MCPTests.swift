import AllFeatures
import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

import struct FleetHost.Features
import struct FleetMCP.MCPContext

/// The steps and checks of each test are in Resources/mcp-client.py. Its client is the official Python SDK.
@Suite("gaia mcp", .wholeProduct, .timeLimit(.minutes(30)))
struct MCPTests {
    private func run(_ scenario: String, environment: [String: String]) async throws {
        let run = try await Program.run(
            ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"] ?? "python3",
            ["\(Program.root)/Tests/Features/SessionsTests/Resources/mcp-client.py", try Program.gaia, scenario],
            environment: environment, within: testTimeout * 4)
        #expect(run.status.isSuccess, "\(run.output)")
    }

    private func run(_ scenario: String, leaseMilliseconds: Int = 600_000) async throws {
        let context = MCPContext(client: "", project: "") { _, _, _ in .null }
        let others = Features.standard.on.flatMap { $0.tools(context)?.tools ?? [] }
        try await PullFleet.use(settings: [
            "GAIA_PULL_LEASE_MS": "\(leaseMilliseconds)", "GAIA_PULL_AFFINITY_WAIT_MS": "0",
        ]) {
            try await run(scenario, environment: $0.environment.merging(["OTHER_TOOLS": "\(others.count)"]) { $1 })
        }
    }

    @Test("All tools work, with and without a handshake, and the model hears of cancellations and drains")
    func tools() async throws { try await run("tools") }

    @Test(
        "Tasks come with answers and upstream summaries, follow-ups need a grant, and the model learns when to stop",
        .long)
    func followUps() async throws { try await run("follow_ups") }

    @Test("A session can stop if the other tasks wait for one that is due tomorrow", .long)
    func tomorrow() async throws { try await run("tomorrow") }

    @Test("A session keeps its task after SIGKILL and a restart, and gives it back when it ends normally")
    func restarts() async throws { try await run("restarts") }

    @Test(
        "Heartbeats keep a short lease; the model hears of a lost lease or claim; an unseen task is given back", .long)
    func leases() async throws { try await run("leases", leaseMilliseconds: 20_000) }

    @Test("Outages, lost responses and cancelled calls lose no task", .long)
    func outages() async throws { try await run("outages") }

    @Test("Bad input gets errors, and the process exits with 0 even if gaia web does not answer", .long)
    func badInput() async throws { try await run("bad_input", environment: [:]) }
}
