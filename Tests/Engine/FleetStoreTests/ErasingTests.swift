import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Erasing a person from the ledger", .timeLimit(.minutes(30)))
struct ErasingTests {
    private static func request(_ key: String, for subject: String?, _ payload: String = #"{"secret":1}"#)
        -> ClaimRequest
    {
        let job = Job(type: "test.do.v1", key: key, payload: Array(payload.utf8), subject: subject)
        return ClaimRequest(job: job, payload: payload, attemptsMax: 5)
    }

    private static func erase(_ person: String, _ ledger: Ledger) async throws -> Int {
        #expect(try await ledger.store.beginErasure(of: person, patience: .zero) == 0)
        let (erased, locked) = try await ledger.store.eraseJobs(of: person, patience: .zero)
        #expect(locked == 0)
        return erased
    }

    @Test("Erased jobs are stopped and fenced, and neither a repeat nor a retry runs them")
    func states() async throws {
        try await Ledger.with { ledger in
            let (store, owner) = (ledger.store, try await ledger.worker())
            var claims: [String: Ownership] = [:]
            for key in ["done", "failed", "running", "other"] {
                let request = Self.request(key, for: ["other": "ben", "failed": "user:zoe"][key] ?? "zoe")
                claims[key] = try await ledger.claim(request, by: owner).ownership
            }
            _ = try await ledger.complete("done", #require(claims["done"]), .succeed(output: #""secret""#))
            let failure = JobFailure(.permanent, code: "no", message: "secret")
            _ = try await ledger.complete("failed", #require(claims["failed"]), .discard(failure))
            let children = #"[{"type": "test.do.v1", "key": "child", "payload": {"secret": 1}}]"#
            let running = try #require(claims["running"])
            try await ledger.pool.script(
                "select gaia.fan_out('test', 'running', \(running.token), null, '\(children)', '[]', null, null, false)"
            )

            #expect(try await Self.erase("zoe", ledger) == 4)
            #expect(try await Self.erase("zoe", ledger) == 0)
            #expect(try await store.cancelledJobs(owner).map(\.identity.key) == ["running"])
            _ = try await ledger.complete("running", running, .succeed(output: #""secret""#))
            try await ledger.pool.script("select gaia.retry('test', 'failed')")
            #expect(try await store.discardedGroups().isEmpty)
            #expect(try await ledger.scheduledJob("child")?.reason == "answer")
            #expect(try await ledger.claim(Self.request("late", for: "zoe"), by: owner).word == "ended as cancelled")
            for key in ["done", "failed", "running", "child", "late"] {
                let repeated = try await ledger.claim(Self.request(key, for: "zoe"), by: owner)
                #expect(repeated.result?.state == (key == "done" ? .succeeded : .cancelled), "\(key): \(repeated)")
                let record = try await ledger.record(key)
                #expect("\(record)".firstMatch(of: /secret|zoe/) == nil, "\(record)")
            }
            #expect(try await ledger.record("other").state == "running")

            #expect(try await store.liftErasure(of: "zoe"))
            #expect(try await ledger.claim(Self.request("back", for: "zoe"), by: owner).word == "claimed")
        }
    }

    @Test("A delayed or paused job of an erased person is answered at once, and does not stop those of others")
    func waiting() async throws {
        try await Ledger.with { ledger in
            #expect(try await Self.erase("zoe", ledger) == 0)
            let delayed = [("delayed", "zoe"), ("other", "ben")].map { key, subject in
                JobDocument(job: Self.request(key, for: subject, "{}").job, payload: "{}", delay: .seconds(3_600))
            }
            #expect(try await ledger.store.schedule(delayed) == [.scheduled, .scheduled])
            try await ledger.pool.script("select gaia.cancel('test', 'paused', 'zoe has left')")
            _ = try await ledger.store.store([Self.request("paused", for: "zoe")], by: ledger.worker())
            let reasons = PostgresStatement(name: "reasons", sql: "select from gaia.cancellation where reason ~ 'zoe'")
            #expect(try await ledger.pool.execute(reasons).isEmpty)
            try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{}', 'sql', '1 day', subject => 'zoe')")
            for key in ["delayed", "paused", "sql"] {
                #expect(try await ledger.record(key).state == "cancelled")
                #expect(try await ledger.scheduledJob(key)?.reason == "answer", "\(key)")
            }
            #expect(try await ledger.scheduledJob("other")?.reason == "scheduled")
        }
    }

    @Test("A job for several people goes on without the erased one, and other members are not searched")
    func shared() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            let batch = #"{"all":[{"id":177,"x":"\u0000"},{"id":"17","note":"177"}]}"#
            let rest = #"{"all":[{"id":"17","note":"177"}]}"#
            try await ledger.pool.script("select gaia.declare_people('test.do.v1', 'id', list => 'all')")
            let stored = JobDocument(job: Self.request("stored", for: nil, batch).job, payload: batch, delay: .zero)
            #expect(try await ledger.store.schedule([stored]) == [.scheduled])

            #expect(try await Self.erase("177", ledger) == 1)
            for key in ["stored", "late"] {
                let claim = try #require(
                    try await ledger.claim(Self.request(key, for: nil, batch), by: owner).ownership)
                #expect(try await ledger.record(key).payload == rest)
                // The handler has got the payload of the message.
                let failure = JobFailure(.permanent, code: "no", message: "secret")
                _ = try await ledger.complete(
                    key, claim, key == "late" ? .discard(failure) : .succeed(output: #""secret""#))
                let record = try await ledger.record(key)
                #expect(!"\(record)".contains("secret"), "\(record)")
            }
            let others = [batch, rest, #"{"all":[{"id":177},{"id":"17","note":"new"}]}"#].map {
                JobDocument(job: Self.request("stored", for: nil, $0).job, payload: $0, delay: .seconds(1))
            }
            for (request, answer) in zip(
                others, [ScheduleAnswer.duplicate(.succeeded), .duplicate(.succeeded), .conflict("payload")])
            {
                #expect(try await ledger.store.schedule([request]) == [answer], "\(request.payload)")
            }
            #expect(try await Self.erase("17", ledger) == 2)
            #expect(try await ledger.record("late").state == "cancelled")
        }
    }

    @Test("The search for cycles forgets the group of an erased person, and no other", arguments: ["zoe", "ben"])
    func groupOfSearch(group: String) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setMode(.fair, of: "test")
            try await ledger.pool.script(
                """
                select gaia.enqueue('test.do.v1', '{}', md5(name), subject => name, group_name => name)
                from unnest(array['zoe', 'ben']) name;
                select fixture.pause_cycle_search('\(group)')
                """)
            #expect(try await Self.erase("zoe", ledger) == 1)
            let kept = try await ledger.lines("select checked_group from gaia.backlog_clock")
            #expect(kept == [group == "zoe" ? "" : group])
        }
    }

    @Test("A schedule for an erased person is refused, and a shared one loses that person")
    func schedules() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script("select gaia.declare_people('test.do.v1', 'id', list => 'all')")
            #expect(try await Self.erase("zoe", ledger) == 0)
            let shared = CronSchedule(
                name: "all", expression: try CronExpression("@yearly"), type: "test.do.v1",
                payload: #"{"all":[{"id":"zoe"},{"id":"ben"}]}"#)
            try await ledger.store.put(shared)
            var changed = shared
            changed.job.subject = "zoe"
            let hers = changed
            let error = await #expect(throws: PostgresError.self) { _ = try await ledger.store.put(hers) }
            #expect(error?.message.contains("--lift") == true)
            #expect(try await ledger.store.schedules().map(\.payload) == [#"{"all":[{"id":"ben"}]}"#])
        }
    }

    @Test("A job of an erased person is erased if it arrives while an older job with its key is deleted")
    func arrivalDuringRetention() async throws {
        try await Ledger.with { ledger in
            let enqueue = #"select gaia.enqueue('test.do.v1', '{"secret": 1}', 'k', subject => 'zoe')"#
            try await ledger.pool.script(enqueue)
            #expect(try await Self.erase("zoe", ledger) == 1)
            try await ledger.pool.overlap("select fixture.lose_jobs(); select fixture.lose_scheduled_rows()") {
                try await ledger.pool.script(enqueue)
            }
            #expect(try await ledger.lines("select state || ' ' || payload from gaia.job") == ["cancelled {}"])
        }
    }

    @Test("A schedule that has just been given to somebody else stays")
    func changedSchedule() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.put(
                CronSchedule(name: "n", expression: CronExpression("@yearly"), type: "test.do.v1", payload: "{}"))
            try await ledger.pool.script("select fixture.set_schedule_subject('zoe')")
            _ = try await Self.erase("zoe", ledger)
            _ = try await ledger.pool.overlap("select fixture.set_schedule_subject('ben')") {
                try await ledger.store.eraseSchedules()
            }
            #expect(try await ledger.lines("select subject from gaia.cron") == ["ben"])
        }
    }

    @Test("The result that a replaced job has copied is erased, also from its caller's step")
    func copiedResults() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            _ = try await ledger.complete("called", ledger.own("called", by: worker), .succeed(output: #""secret""#))
            let parent = try await ledger.own("parent", by: worker)
            // As gaia.end_replaced leaves them.
            try await ledger.pool.script(
                """
                select gaia.record_step('test/parent', \(parent.token), 's');
                select fixture.turn_steps_into_calls('called', '"secret"');
                select fixture.provide_rows('gaia.job_order', '{called}');
                update gaia.job_order set replaced_by = 'ran';
                insert into gaia.job_people (subsystem, key, people) values ('test', 'called', array[hashtextextended('zoe', 0)])
                """)
            _ = try await Self.erase("zoe", ledger)
            let left =
                "select key from fixture.job j where j::text ~ 'secret' union all select key from gaia.step where output ~ 'secret'"
            #expect(try await ledger.lines(left) == [])
        }
    }

    @Test("What an open transaction has written or locked is reported, and erased by the next run")
    func openTransaction() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{}', 'locked', subject => 'zoe')")
            try await ledger.pool.withConnection { application in
                try await application.script(
                    """
                    begin; select gaia.cancel('test', 'locked');
                    select gaia.enqueue('test.do.v1', '{}', 'unseen', subject => 'zoe')
                    """)
                #expect(try await store.beginErasure(of: "zoe", patience: .zero) == 1)
                #expect(try await store.eraseJobs(of: "zoe", patience: .zero) == (0, 1))
                try await application.script("commit")
            }
            #expect(try await Self.erase("zoe", ledger) == 2)
        }
    }
}
