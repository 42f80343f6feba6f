import FleetConfiguration
import FleetHost
import FleetStatus
import FleetStore
import FleetTestKit
import PullWorkersFeature
import SessionsFeature
import Testing

@Suite("The doctor's faults of pull workers", .timeLimit(.minutes(30)))
struct PullFaultTests {
    @Test("Each fault has its own cause, and a healthy fleet has none")
    func faults() async throws {
        let declared = SessionsFeature().faults + PullWorkersFeature().faults
        #expect(declared == [.sessionWaiting], "add the cause of a new fault below")
        let parts = try Features([PullWorkersFeature(), SessionsFeature()]).load([:]).statusParts()
        try await PullLedger.with { pull in
            func found() async throws -> [Fault] {
                let snapshot = try await LedgerSnapshot(reading: pull.store, parts)
                return ProcessRules(snapshot, []).alarms.compactMap(\.fault).filter { declared.contains($0) }
            }
            let ada = try await pull.session("ada")
            #expect(try await found() == [])

            _ = try await pull.store.renew(ada, lease: .seconds(3_600), question: "Which branch?")
            #expect(try await found() == [.sessionWaiting])
            _ = try await pull.store.renew(ada, lease: .seconds(3_600), question: "")
            #expect(try await found() == [])
        }
    }
}
