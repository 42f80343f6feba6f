import APISubsystem
import LoadGenerators
import TestSupport
import Testing

extension ServerTests {
    @Suite("Under load", .long, .timeLimit(.minutes(30)))
    struct LoadTests {
        @Test("A thousand concurrent calls to a slow server succeed, with at most one connection each")
        func thousand() async throws {
            let report = try await APILoad().run()
            #expect(report.successShare > 0.999)
            #expect(report.connections <= report.calls)
        }
    }
}
