import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Does this schedule work?", .wholeProduct, .long, .serialized, .timeLimit(.minutes(30)))
struct SchedulePageTests {
    private static func schedule(_ name: String) throws -> CronSchedule {
        try CronSchedule(
            name: name, expression: CronExpression("0 0 29 2 *"), type: Work.type, payload: #"{"text":"a"}"#)
    }

    @Test("A schedule whose 26 runs have failed looks broken, also without its jobs, until a run succeeds")
    func broken() async throws {
        let isFixed = ObservedValue(false)
        let definition = Work.definition(Recorder()) { work, _ in
            if isFixed.value { return work.text }
            throw JobFailure(.permanent, code: "disk-full", message: "no room")
        }
        let settings = ["GAIA_PAGES_TIMEOUT_MS": "120000"]
        try await HTTPFleet.use(definitions: [definition], settings: settings) { web in
            let store = web.fleet.store
            try await Visitor.use(web.url) { visitor in
                try await store.put(Self.schedule("backup"))

                for number in 1...26 { _ = try await store.runSchedule("backup", id: "r\(number)") }
                try await eventually("26 failures") { try await store.schedule(named: "backup")?.failures == 26 }
                try await visitor.open("/", showing: "The schedule backup is failing: its last 26 runs did not succeed")
                #expect(try await visitor.value("!!$('#alarms [href=\"/schedules?name=backup\"]')") == "true")
                try await visitor.open("/schedules", showing: "26 of 26 failed")
                try await visitor.sees("failing", in: "tbody .bad")
                #expect(try await visitor.value("document.querySelectorAll('.marks .bad').length") == "10")
                try await visitor.open(
                    visitor.value("$('tbody [href^=\"/runs\"]').getAttribute('href')"), showing: "cron/backup/run-r26")
                let answer = try await web.get("/v1/schedules/backup").json
                #expect(answer["state"]?.string == "failing" && answer["runs"]?[0]?["code"]?.string == "disk-full")

                try await store.pool.script("select fixture.lose_jobs(); select fixture.expire('tick result check')")
                try await visitor.open("/schedules?name=backup", showing: "Its jobs were deleted")
                try await visitor.sees("26 of 26 failed")
                try await visitor.sees("disk-full")

                isFixed.update { $0 = true }
                try await visitor.act("Run now", "was created")
                try await visitor.sees("26 of 27 failed")
                // The page reads the schedule before its runs, so the badge can stay until the next refresh.
                try await visitor.wait("$('h1').textContent === 'backup'")
            }
        }
    }

    @Test("Run now works for a schedule that was run, removed and added again before its first tick")
    func addedAgain() async throws {
        let settings = ["GAIA_PAGES_TIMEOUT_MS": "120000"]
        try await HTTPFleet.use(definitions: [Work.definition(Recorder())], settings: settings) { web in
            try await Visitor.use(web.url) { visitor in
                for _ in 1...2 {
                    try await web.fleet.store.put(Self.schedule("n"))
                    try await visitor.open("/schedules?name=n", showing: "It has not run yet")
                    try await visitor.act("Run now", "was created")
                    try await web.fleet.store.pool.script("select fixture.lose_schedules()")
                }
            }
        }
    }
}
