import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("Schedules in commands and over HTTP", .wholeProduct, .timeLimit(.minutes(30)))
struct CronCommandTests {
    let recorder = Recorder()

    @discardableResult
    private func gaia(_ fleet: TestFleet, _ arguments: [String], status: Int32 = 0) async throws -> String {
        let run = try await Program.run(try Program.gaia, arguments, environment: fleet.place.environment)
        #expect(run.status == .exited(status), "\(arguments): \(run.output)")
        return run.output
    }

    /// Makes the last three ticks of a yearly schedule due.
    private func miss(_ fleet: TestFleet) async throws {
        try await fleet.place.withPool { pool in
            try await pool.script(
                "select fixture.set_time('next tick', date_trunc('year', now(), 'UTC') - interval '2 years')")
        }
    }

    @Test(
        "Ticks without a dispatcher are overdue; then the last one runs, and the others are logged and shown",
        .long)
    func outage() async throws {
        try await TestFleet.use(definitions: [Work.definition(recorder)]) { fleet in
            let set = [
                "cron", "set", "nightly", "--every", "@yearly", "--type", Work.type.name, "--payload", #"{"text":"a"}"#,
                "--deadline", "2h", "--attempts", "3", "--backoff", "fixed 5s", "--correlation-id", "c",
            ]
            try await gaia(fleet, set)
            try await miss(fleet)
            #expect(try await gaia(fleet, set).contains("unchanged"))
            #expect(
                try await gaia(fleet, ["status", "--check"], status: 1).contains("The schedule nightly is overdue"))
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                try await recorder.wait(for: "the last tick") { !$0.isEmpty }
                #expect(try await dispatcher.awaitOutput(containing: "'nightly' skipped 2 ticks", within: testTimeout))
                let status = try await gaia(fleet, ["status"])
                #expect(status.contains("The schedule nightly has skipped a tick") && !status.contains("is overdue"))
                let shown = try await gaia(fleet, ["cron", "show", "nightly"])
                #expect(shown.split(separator: "\n").count { $0.contains("no dispatcher handled it") } == 2, "\(shown)")

                #expect(try await gaia(fleet, ["cron", "run", "nightly", "--id", "a"]).contains("scheduled"))
                try await recorder.wait(for: "the run by hand") { $0.count == 2 }
                for run in recorder.runs {
                    let job = try #require(try await fleet.job(run.context.key))
                    #expect(
                        job.attemptsMax == 3 && job.backoff == "fixed 5s" && job.correlationID == "c")
                    #expect(job.deadlineAt != nil)
                }
                try await gaia(fleet, ["cron", "run", "none"], status: 66)
            }
        }
    }

    @Test("Over HTTP the same schedule stays paused, and a job that a pause holds is in the way of runs and ticks")
    func overHTTP() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(recorder)]) { web in
            let store = web.fleet.store
            let schedule = workJSON(
                "bell", "a", #", "max_attempts": 3, "cron": {"every": "@yearly", "overlap": "skip"}"#)
            #expect(try await web.post(schedule).status == 202)
            #expect(try await store.pauseSchedule("bell", true))
            let again = try await web.post(schedule)
            #expect((again.status, again.json["status"]) == (200, .string("duplicate")), "\(again)")
            #expect(try await web.get("/v1/schedules/bell").json["state"] == .string("paused"))

            func run(_ body: String) async throws -> HTTPAnswer {
                try await web.http.send("POST", web.url + "/v1/schedules/bell/run", body: body)
            }
            try await web.fleet.stopFirstWorker()
            _ = try await store.pause(Work.type.name, reason: "")
            #expect(try await run(#"{"id": "a"}"#).status == 202)
            #expect(try await run(#"{"id": "a"}"#).isProblem(409, "exists already"))
            #expect(try await run("{}").isProblem(409, "test/cron/bell/run-a has not ended"))
            #expect(try await run(#"{"id": "a/b"}"#).isProblem(422, "the id of a run"))
            try await gaia(web.fleet, ["cron", "run", "bell"], status: 65)

            try await miss(web.fleet)
            #expect(try await store.pauseSchedule("bell", false))
            try await eventually("all ticks to be skipped") { try await store.schedule(named: "bell")?.skipped == 3 }
            let ticks = try await web.get("/v1/schedules/bell").json["skipped_ticks"]?.array
            #expect(ticks?.map { $0["reason"]?.string } == ["overlap", "missed", "missed"])
            #expect(try await run(#"{"force": true}"#).status == 202)
            #expect(try await web.count("job") == 2)
        }
    }
}
