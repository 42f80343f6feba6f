import FeatureTestKit
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// The checks are in `Resources/gateway-clients.py`, which runs `gaia gateway` with the real HAProxy.
@Suite("The gateway", .wholeProduct, .timeLimit(.minutes(30)))
struct GatewayTests {
    private func run(_ scenario: String) async throws {
        try await Isolated.use { place in
            let run = try await Program.run(
                ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"] ?? "python3",
                [
                    "\(Program.root)/Tests/Features/GatewayTests/Resources/gateway-clients.py", try Program.gaia,
                    scenario,
                ],
                environment: place.environment, within: testTimeout * 4)
            #expect(run.status.isSuccess, "\(run.output)")
        }
    }

    @Test("Requests reach the right route, and forged, ambiguous and oversize ones reach no service")
    func requests() async throws { try await run("requests") }

    @Test("A slow request reaches no service, and a silent service causes an error", .long)
    func timeLimits() async throws { try await run("time_limits") }

    @Test("One TLS port serves services, events, pages and memory, and judges each JWT as gaia web does")
    func tokens() async throws { try await run("tokens") }

    @Test("Tokens and limits change without a reload, and hold across one", .long)
    func limits() async throws { try await run("limits") }

    @Test("Open WebSockets, streams and polls end with their token, and others stay")
    func revocation() async throws { try await run("revocation") }

    @Test("A client that holds requests or connections open does not stop another")
    func bounds() async throws { try await run("bounds") }

    @Test("Every gateway has /api/status, which names services only for a token with a grant")
    func status() async throws { try await run("status") }

    @Test("A gateway holds 10,000 connections, or as many as its descriptors allow", .long)
    func connections() async throws { try await run("connections") }

    @Test("Instances come, drain, fail and go without a failed request", .long)
    func balancing() async throws { try await run("balancing") }

    @Test("HAProxy outlives its controller, starts without the database, and drains on SIGTERM", .long)
    func restarts() async throws { try await run("restarts") }

    @Test("An HAProxy that runs beside the controller is configured, and not stopped", .long)
    func beside() async throws { try await run("beside") }

    @Test("The gateway of gaia up passes jobs on to gaia web, and ends with it", .long)
    func jobs() async throws { try await run("jobs") }
}
