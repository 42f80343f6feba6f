import FeatureTestKit
import FleetDispatcher
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@testable import UsabilityFeature

@Suite("Usability as a feature", .wholeProduct, .timeLimit(.minutes(30)))
struct UsabilityFeatureTests {
    @Test("Every error code is documented in docs/reference/jobs")
    func errorCodes() throws {
        let codes = try ErrorCodes(of: "usability", in: ["Features/Usability"])
        #expect(codes.all.count >= 1 && codes.undocumented == [], "\(codes)")
    }

    @Test("The duty does not wait for an open transaction that has answered an alert")
    func openTransaction() async throws {
        try await TestSchool.use { school in
            let store = FleetStore(pool: school.store.pool)
            try await store.leadBesideOpenTransaction(calling: "usability.answer_alert(1, 'helped', 'kim')") { term in
                _ = try await Duty("usability", SQL.tick, store: store).round(term)
            }
        }
    }

    @Test("The duties of the engine do not wait for an open transaction that has answered an alert")
    func engineDuties() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{}', 'due')")
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select usability.answer_alert(1, 'helped', 'kim')")
                // A statement that waits ends with an error, when its time for locks is over.
                let term = try await store.beginTerm(name: "d")
                var findings: [String: QueueFindings] = [:]
                try await store.checkTimeline()
                _ = try await store.endEpoch(of: worker, term: term)
                _ = try await store.releaseOrphans(term: term)
                _ = try await store.compare(pages: 0..<100, wait: .zero, into: &findings)
                _ = try await store.resendResults(term: term)
                _ = try await store.reviewDependencies(after: nil, atMost: 100, term: term)
                _ = try await store.retainAll(term: term)
                try await store.retainRest(Retention(), term: term)
                _ = try await store.timedClaims(term: term)
                _ = try await store.cancelWaiting(term: term, atMost: 1)
                _ = try await store.dueResults(atMost: 1, term: term)
                try await store.staged(store.normalise(store.due(atMost: 1), term: term), term: term)
                try await application.script("rollback")
            }
        }
    }
}
