import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

@Suite("The tables of pull workers and sessions beside the engine", .wholeProduct, .timeLimit(.minutes(30)))
struct FeatureIsolationTests {
    /// Registers the worker `lost`, which claims the task `task` and the job `job`.
    private func startWork(_ pull: PullFleet) async throws {
        let worker = try await pull.register("lost", #", "lesson": "l", "slots": 2"#)
        try await pull.enqueue(SessionTask(title: "Task", lesson: "l", paths: ["src"]), key: "task")
        try await pull.enqueue("job")
        for _ in 1...2 { _ = try await worker.claim() }
    }

    private func shortenLease(_ pull: PullFleet) async throws {
        try await pull.store.pool.script(
            "select fixture.shorten_lease('1 second', '{lost}')")
    }

    private func awaitReady(_ key: String, _ pull: PullFleet) async throws {
        try await eventually("\(key) to be ready") {
            try await pull.web.count("backlog where key = '\(key)' and state = 'ready'") == 1
        }
    }

    @Test("Under a publication of all tables, jobs and tasks are claimed, rescued and completed")
    func changeCapture() async throws {
        try await PullFleet.use { pull in
            try await pull.store.pool.script("create publication changes for all tables")
            try await startWork(pull)
            try await shortenLease(pull)
            let next = try await pull.register("next", #", "lesson": "l""#)
            for _ in 1...2 { try await next.send("complete", job: next.claim()) }
            for key in ["task", "job"] { #expect(try await pull.fleet.mailbox.reply(key).outcome == "succeeded") }
        }
    }

    @Test("While a table of sessions is missing, other pull workers get their jobs, and no task is lost")
    func missingTable() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w", #", "subsystems": ["demo"]"#)
            try await pull.store.pool.script("alter table gaia.ready_task rename to missing")
            try await pull.enqueue(SessionTask(title: "Task"), key: "task")
            for key in ["first", "second"] {
                try await pull.enqueue(key)
                try await worker.send("complete", job: worker.claim())
                #expect(try await pull.fleet.mailbox.reply(key).outcome == "succeeded")
            }
            try await pull.store.pool.script("alter table gaia.missing rename to ready_task")
            try await awaitReady("task", pull)
        }
    }

    @Test("While every write to their tables fails, the engine rescues, stages, runs and cancels other jobs")
    func brokenTables() async throws {
        let tables = [
            "pull_subsystem", "pull_worker", "pull_receipt", "pull_hold", "lesson", "session", "preference", "task",
            "capability", "task_question", "task_claim", "task_cursor", "ready_task", "used_path",
        ]
        func defining(_ body: String) -> String {
            "create or replace function gaia.broken() returns trigger language plpgsql as $$ begin \(body); end $$"
        }
        try await PullFleet.use { pull in
            let (pool, mailbox) = (pull.store.pool, pull.fleet.mailbox)
            try await startWork(pull)
            try await pull.enqueue(SessionTask(title: "Task"), key: "waiting")
            try await awaitReady("waiting", pull)
            try await pool.script(defining("raise exception '% is broken', tg_table_name"))
            for table in tables {
                try await pool.script(
                    "create trigger broken before insert or update or delete on gaia.\(table) execute function gaia.broken()"
                )
            }

            // This task cannot leave the backlog, and its result is due before that of `job`.
            try await pool.script("select gaia.cancel('session', 'waiting')")
            try await shortenLease(pull)
            try await awaitReady("job", pull)
            try await pool.script("select gaia.cancel('demo', 'job')")
            #expect(try await mailbox.reply("job").outcome == "cancelled")

            try await pull.fleet.addWorker([NoopParameters.definition])
            try await pool.script("select gaia.enqueue('gaia.noop.v1', '{}', 'plain')")
            #expect(try await mailbox.result(of: "plain").outcome == "succeeded")
            // As retention does after a week.
            try await pool.script("select fixture.lose_workers('{lost}')")

            try await pool.script(defining("return null"))
            try await awaitReady("task", pull)
        }
    }
}
