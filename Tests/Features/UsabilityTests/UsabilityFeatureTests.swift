import FleetDispatcher
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@testable import UsabilityFeature

@Suite("Usability as a feature", .timeLimit(.minutes(30)))
struct UsabilityFeatureTests {
    @Test("Every error code is documented in docs/jobs")
    func errorCodes() throws {
        let codes = try ErrorCodes(of: "usability", in: ["Features/Usability"])
        #expect(codes.all.count >= 1 && codes.undocumented == [], "\(codes)")
    }

    @Test("The duty does not wait for an open transaction that has answered an alert")
    func openTransaction() async throws {
        try await TestSchool.use { school in
            let store = FleetStore(pool: school.store.pool)
            try await store.leadBesideOpenTransaction(calling: "usability.answer_alert(1, 'helped', 'kim')") { term in
                _ = try await StatementDuty("usability", SQL.tick, store: store).round(term: term)
            }
        }
    }
}
