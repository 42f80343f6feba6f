import FeatureTestKit
import FleetConfiguration
import FleetHost
import FleetStatus
import FleetStore
import FleetTestKit
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

@Suite("The doctor's faults of pull workers", .features("pull-workers", "sessions"), .long, .timeLimit(.minutes(30)))
struct PullFaultTests {
    @Test("Each fault has its own cause, and a healthy fleet has none")
    func faults() async throws {
        let declared = SessionsFeature().faults + PullWorkersFeature().faults
        #expect(declared == [.offersStuck, .sessionWaiting], "add the cause of a new fault below")
        let parts = try Features([PullWorkersFeature(), SessionsFeature()]).load([:]).statusParts()
        try await PullLedger.with { pull in
            func found() async throws -> [Fault] {
                let snapshot = try await LedgerSnapshot(reading: pull.store, parts)
                return Rules(snapshot, nil).alarms.compactMap(\.fault).filter { declared.contains($0) }
            }
            let ada = try await pull.session("ada")
            try await pull.offer("easy")
            try await pull.passAffinityWait()
            #expect(try await found() == [], "an old offer is no fault while somebody can take it")

            let claim = try await pull.claim(ada).head()
            try await pull.ask("Which branch?", claim, by: ada)
            #expect(try await found() == [.sessionWaiting])
            try await pull.ask("", claim, by: ada)

            try await pull.offer("hard", capabilities: ["gpu"])
            try await pull.passAffinityWait()
            #expect(try await found() == [.offersStuck])
        }
    }
}
