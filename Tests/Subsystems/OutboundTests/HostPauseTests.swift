import FleetModel
import Outbound
import Testing

@Suite("Pauses after Retry-After")
struct HostPauseTests {
    @Test(
        "Without a credential, a pause is for the calls of one sender",
        arguments: [
            ("gaia http ada", "gaia http ada", true), ("gaia http ada", "gaia http eve", false),
            ("gaia http user []", "gaia http user []", false), ("shop/order-1", "shop/order-2", true),
            ("shop/order-1", "mail/order-1", false), ("cron a/b", "cron a/c", false),
        ])
    func senders(_ first: String, _ second: String, _ isShared: Bool) async throws {
        let limits = InMemoryLimits()
        func pause(_ sender: String, subject: String) -> HostPause {
            let context = JobContext(
                type: "api.request.v1", key: "k", attempt: 1, token: 1, subject: subject, traceparent: nil,
                limits: limits, sender: sender)
            return HostPause("api", host: "example.org", credentials: nil, context)
        }
        pause(first, subject: "ada").begin(for: .seconds(3_600))
        await #expect(throws: LimitError.self) { try await pause(first, subject: "ada").check() }
        let other = pause(second, subject: "eve")
        if isShared {
            await #expect(throws: LimitError.self) { try await other.check() }
        } else {
            try await other.check()
        }
    }
}
