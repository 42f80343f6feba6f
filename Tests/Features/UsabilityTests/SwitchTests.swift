import FeatureTestKit
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@testable import UsabilityFeature

@Suite("Metrics, detection and the teacher's pages have a switch each", .wholeProduct, .timeLimit(.minutes(30)))
struct SwitchTests {
    @Test(
        "Metrics and detection work without each other, and a repeat never counts twice", arguments: [false, true],
        [false, true])
    func recording(keepsMetrics: Bool, detects: Bool) async throws {
        try await TestSchool.use { usual in
            var settings = UsabilitySettings()
            (settings.keepsMetrics, settings.detects) = (keepsMetrics, detects)
            let school = TestSchool(store: UsabilityStore(pool: usual.store.pool, settings))
            let events = school.events(.error, "ada", times: 9) + school.events(.help, "bo")
            #expect(try await school.record(events + [events[0]]).stored == 10)
            #expect(try await school.rows("select count(*) from usability.event") == [keepsMetrics ? "10" : "0"])
            #expect(try await school.alerts() == (detects ? ["ada,open"] : []) + ["bo,open"])

            #expect(try await school.record(events).repeated == 10)
            settings.keepsMetrics.toggle()
            #expect(
                try await TestSchool(store: UsabilityStore(pool: usual.store.pool, settings)).record(events).repeated
                    == 10)

            _ = try await school.store.forget("ada")
            #expect(try await school.rows("select 1 from usability.event_id where learner = 'ada'").isEmpty)
        }
    }

    @Test("The pages can be off, and say if detection is off")
    func pages() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_USABILITY_PAGES": "false"]) { web in
            try await UsabilityStore(pool: web.fleet.store.pool).setClass("7b")
            #expect(try await web.get("/classes").status == 404)
            #expect(try await web.get("/v1/classes").text.contains("7b"))

            let other = try await HTTPFleet.serve(
                web.programs, "other", ["GAIA_USABILITY_DETECTION": "false", "GAIA_PAGES_TIMEOUT_MS": "120000"])
            let kim = try await FormClient(http: web.http, site: other.url).signedIn(web.addToken("kim", "class:7b"))
            #expect(try await kim.get("/class?id=7b").text.contains("Detection is off"))
        }
    }
}
