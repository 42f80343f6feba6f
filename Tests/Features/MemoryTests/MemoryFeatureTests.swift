import FeatureTestKit
import FleetDispatcher
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@testable import MemoryFeature

@Suite("Memory as a feature", .wholeProduct, .timeLimit(.minutes(30)))
struct MemoryFeatureTests {
    @Test("Every error code is documented in docs/reference/jobs")
    func errorCodes() throws {
        let codes = try ErrorCodes(of: "memory", in: ["Features/Memory"])
        #expect(codes.all.count >= 3 && codes.undocumented == [], "\(codes)")
    }

    @Test("The duty does not wait for an open transaction of an application")
    func openTransaction() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.leadBesideOpenTransaction { term in
                _ = try await Duty("memory", SQL.tick, store: fleet.store).round(term)
            }
        }
    }

    @Test("The payloads of its jobs stay hidden from viewers after it is turned off")
    func privatePayloads() async throws {
        let settings = ["GAIA_FEATURES_OFF": "memory", "GAIA_PAGES_TIMEOUT_MS": "120000"]
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            let (store, secret) = (web.fleet.store, try await web.addToken("bo", "view"))
            try await store.pool.script(
                #"select gaia.enqueue_known('memory.store.v1', '{"text": "afraid of spiders"}', 'k', '1 hour')"#)
            let anybody = FormClient(http: web.http, site: web.url)
            for (token, isShown) in [(HTTPFleet.token, true), (secret, false)] {
                let client = try await anybody.signedIn(token)
                let page = try await client.get("/job?id=memory/k")
                #expect(page.status == 200 && page.text.contains("spiders") == isShown, "\(page)")
                #expect(try await client.get("/job.json?id=memory/k").status == (isShown ? 200 : 403))
            }
        }
    }

    @Test("Sessions with the same token share their memories, and others do not see them", .long)
    func sessions() async throws {
        try await PullFleet.use(settings: ["GAIA_PULL_LEASE_MS": "600000"]) {
            try await run("mcp-scenario.py", in: "SessionsTests/Resources/mcp-client.py", $0.environment)
        }
    }

    /// Runs a file of `Resources` with the Python client of another feature's tests.
    private func run(_ scenario: String, in client: String, _ environment: [String: String]) async throws {
        let tests = "\(Program.root)/Tests/Features"
        let run = try await Program.run(
            ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"] ?? "python3",
            ["\(tests)/\(client)", try Program.gaia, "\(tests)/MemoryTests/Resources/\(scenario)"],
            environment: environment, within: testTimeout * 4)
        #expect(run.status.isSuccess, "\(run.output)")
    }
}
