import FleetTestKit
import Foundation
import TestSupport
import Testing

/// The checks are in `Resources/gateway-clients.py`, which runs `gaia gateway` with the real HAProxy.
@Suite("The gateway", .timeLimit(.minutes(30)))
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

    @Test("A slow request reaches no service, and a silent service causes an error")
    func timeLimits() async throws { try await run("time_limits") }

    @Test("Only valid user tokens pass, over TLS, and a certificate is renewed while it runs")
    func tokens() async throws { try await run("tokens") }

    @Test("Keys and limits change without a reload, and hold across one")
    func keys() async throws { try await run("keys") }

    @Test("Instances come, drain, fail and go without a failed request")
    func balancing() async throws { try await run("balancing") }

    @Test("HAProxy outlives its controller, starts without the database, and drains on SIGTERM")
    func restarts() async throws { try await run("restarts") }

    @Test("An HAProxy that runs beside the controller is configured, and not stopped")
    func beside() async throws { try await run("beside") }

    @Test("The gateway of gaia up runs jobs of the allowed types, and ends with it")
    func jobs() async throws { try await run("jobs") }
}
