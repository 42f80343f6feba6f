import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// A ledger with a leader and the yearly schedule `n`. Tests move its next tick to past years, so no tick falls due by itself.
private struct Bench {
    let ledger: Ledger
    let term: Int64
    var store: FleetStore { ledger.store }

    static func schedule(
        _ name: String = "n", every: String = "@yearly", payload: String = #"{"n":1}"#, catchUp: CronCatchUp = .last,
        overlap: CronOverlap = .allow
    ) throws -> CronSchedule {
        CronSchedule(
            name: name, expression: try CronExpression(every), type: "test.do.v1", payload: payload, catchUp: catchUp,
            overlap: overlap)
    }

    static func with(_ schedule: CronSchedule, _ body: @Sendable (Bench) async throws -> Void) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            // Around midnight, a real tick would fall due, or the latest one would not be overdue yet.
            try await eventually("the turn of the year to be over") {
                try await ledger.lines(
                    "select 'near' where to_char((now() + interval '1 minute') at time zone 'UTC', 'MM-DD HH24:MI') "
                        + "between '01-01 00:00' and '01-01 00:02'"
                ).isEmpty
            }
            try await ledger.store.put(schedule)
            try await body(Bench(ledger: ledger, term: try await ledger.store.beginTerm(name: "d")))
        }
    }

    func texts(_ sql: String) async throws -> [String] {
        try await ledger.pool.execute(PostgresStatement(name: "test-\(sql.hashValue)", sql: sql)).map { try $0.get(0) }
    }

    /// Makes this many ticks of each schedule due.
    func makeDue(_ ticks: Int = 1) async throws {
        try await ledger.pool.script(
            """
            select fixture.set_time('tick retry', null),
                fixture.set_time('tick checked', null),
                fixture.set_time('next tick',
                    (date_trunc('year', now() at time zone 'UTC') - interval '\(ticks - 1) years') at time zone 'UTC')
            """)
    }

    /// Does what the leader does, until there is nothing new.
    @discardableResult
    func lead(atMost limit: Int = 10) async throws -> [TickOutcome.Kind] {
        var kinds: [TickOutcome.Kind] = []
        while true {
            var outcomes: [TickOutcome] = []
            for tick in try await store.dueTicks(atMost: limit) { outcomes += try await store.handle(tick, term: term) }
            if outcomes.isEmpty { return kinds }
            kinds += outcomes.flatMap { Array(repeating: $0.kind, count: $0.count) }
        }
    }

    /// Creates a job of `n` by hand.
    @discardableResult
    func run(_ id: String = "a", of name: String = "n") async throws -> JobIdentity {
        try #require(try await store.runSchedule(name, id: id)).job
    }

    func set(_ state: String, where condition: String = "true") async throws {
        let isFinal = JobState(rawValue: state)?.isFinal == true
        try await ledger.pool.script(
            """
            update gaia.job set state = '\(state)', is_normalised = true, worker = 1, epoch = 1, claimed_at = now(),
                finished_at = \(isFinal ? "now()" : "null")
            where key in (select key from fixture.job where \(condition))
            """)
    }

    /// Lists the discarded jobs for an operator. Otherwise they count as dropped.
    func listFailures() async throws {
        try await ledger.pool.script("select gaia.note_failure(job, 'running', false) from gaia.job")
    }

    func record() async throws -> CronRecord { try #require(try await store.schedule(named: "n")) }
    func problems() async throws -> [CronProblem] { try await store.overview().schedules }
}

@Suite("Putting a schedule again")
struct SchedulePutTests {
    @Test("The same schedule writes nothing, also if it is spelled differently")
    func identical() async throws {
        try await Bench.with(Bench.schedule(catchUp: .all)) { bench in
            try await bench.makeDue(3)
            #expect(try await bench.store.pauseSchedule("n", true))
            let before = try await bench.texts("select xmin::text || c::text from gaia.cron c")
            let answer = try await bench.store.put(
                Bench.schedule(every: "0 0 1 jan *", payload: #"{"n":1e0}"#, catchUp: .all))
            #expect(!answer.isChanged && answer.isPaused)
            #expect(try await bench.texts("select xmin::text || c::text from gaia.cron c") == before)
            #expect(try await bench.store.pauseSchedule("n", false))
            #expect(try await bench.lead() == [.created, .created, .created])
        }
    }

    @Test("Each changed option is stored and reaches the job, and the pause and the due ticks stay")
    func options() async throws {
        try await Bench.with(Bench.schedule()) { bench in
            try await bench.makeDue(2)
            #expect(try await bench.store.pauseSchedule("n", true))
            let next = try await bench.record().nextAt
            var schedule = try Bench.schedule(payload: #"{"n":2}"#, catchUp: .all)
            let changes: [(inout Job) -> Void] = [
                { _ in }, { $0.deadline = .seconds(90) }, { $0.attemptsMax = 3 }, { $0.backoff = .fixed(.seconds(5)) },
                { $0.replyTo = "r" }, { $0.correlationID = "c" }, { $0.subject = "s" },
            ]
            for change in changes {
                change(&schedule.job)
                let answer = try await bench.store.put(schedule)
                #expect(answer.isChanged && answer.isPaused && answer.nextAt == next)
                #expect(try await !bench.store.put(schedule).isChanged)
            }
            #expect(try await bench.store.pauseSchedule("n", false))
            try await bench.lead()
            let jobs = try await bench.texts(
                """
                select concat_ws(' ', payload, deadline, attempts_max, backoff, reply_to, correlation_id, subject)
                from fixture.job
                """)
            #expect(jobs == Array(repeating: #"{"n":2} 00:01:30 3 fixed 5s r c s"#, count: 2))
        }
    }

    @Test("New times start now, and the due ticks of the old times are recorded as skipped")
    func times() async throws {
        try await Bench.with(Bench.schedule(catchUp: .all)) { bench in
            try await bench.makeDue(3)
            #expect(try await bench.store.put(Bench.schedule(every: "0 0 29 2 *", catchUp: .all)).skipped == 3)
            #expect(try await bench.store.skippedTicks(of: "n").map(\.reason) == [.changed, .changed, .changed])
            #expect(try await bench.record().nextAt.contains("-02-29T"))
            #expect(try await bench.lead().isEmpty)
        }
    }

    @Test("A corrected schedule ends the pause that the leader made because of its fault")
    func corrected() async throws {
        try await Bench.with(Bench.schedule()) { bench in
            try await bench.ledger.pool.script("update gaia.cron set expression = 'never', next_at = now()")
            #expect(try await bench.store.pauseSchedule("n", true, fault: "no expression"))
            #expect(try await bench.problems().map(\.isInvalid) == [true])
            #expect(try await !bench.store.put(Bench.schedule()).isPaused)
            #expect(try await bench.problems().isEmpty)
        }
    }
}

@Suite("Ticks that are late or overlap")
struct TickTests {
    @Test("A late tick raises an alarm, and by default creates its job when a dispatcher is back")
    func late() async throws {
        let schedule = CronSchedule(
            name: "n", expression: try CronExpression("@yearly"), type: "test.do.v1", payload: "{}")
        try await Bench.with(schedule) { bench in
            try await bench.ledger.pool.script("select fixture.set_time('next tick', now() - interval '80 seconds')")
            #expect(try await bench.problems().map { $0.overdueSeconds != nil } == [true])
            #expect(try await bench.lead() == [.created])
            #expect(try await bench.problems().isEmpty)
        }
    }

    @Test("Missed ticks raise an alarm, but ticks during a pause do not", arguments: [false, true])
    func alarm(wasPaused: Bool) async throws {
        try await Bench.with(Bench.schedule()) { bench in
            if wasPaused {
                #expect(try await bench.store.pauseSchedule("n", true))
                try await bench.ledger.pool.script("update gaia.cron set last_pause = tstzrange('2000-01-01', null)")
                #expect(try await bench.store.pauseSchedule("n", false))
            }
            try await bench.makeDue(3)
            let skipped = TickOutcome.Kind.skipped(wasPaused ? .paused : .missed)
            #expect(try await bench.lead() == [skipped, skipped, .created])
            #expect(try await bench.problems().map(\.isSkipping) == (wasPaused ? [] : [true]))
        }
    }

    @Test("All skipped ticks are counted, but only the latest are kept, and retention removes old ones")
    func bounded() async throws {
        try await Bench.with(Bench.schedule(every: "0 0 * 1 *")) { bench in
            try await bench.makeDue(100)
            let skipped = try await bench.lead().count { $0 == .skipped(.missed) }
            #expect(try await bench.record().skipped == skipped && skipped >= 99 * 31)
            #expect(try await bench.texts("select count(*)::text from gaia.cron_skip") == ["\(SkippedTick.keptMax)"])
            try await bench.ledger.pool.script("select fixture.age('tick skipped', '91 days')")
            try await bench.store.retainRest(Retention(), term: bench.term)
            #expect(try await bench.store.skippedTicks(of: "n").isEmpty)
        }
    }

    @Test("Only a job that has not ended is in the way of a tick", arguments: CronOverlap.allCases)
    func predecessors(_ overlap: CronOverlap) async throws {
        try await Bench.with(Bench.schedule(overlap: overlap)) { bench in
            let blocked: [CronOverlap: TickOutcome.Kind] = [
                .allow: .created, .skip: .skipped(.overlap), .wait: .waiting,
            ]
            for state in JobState.allCases {
                try await bench.ledger.pool.script("select fixture.lose_jobs(); update gaia.cron set waits_for = null")
                try await bench.run(state.rawValue)
                try await bench.set(state.rawValue)
                try await bench.makeDue()
                #expect(try await bench.lead().first == (state.isFinal ? .created : blocked[overlap]), "\(state)")
            }
        }
    }

    @Test("A cancelled job is in the way of a tick again when its run is retried")
    func retriedPredecessor() async throws {
        try await Bench.with(Bench.schedule(overlap: .skip)) { bench in
            _ = try await bench.store.cancelRun(bench.run().key, reason: "no")
            try await bench.store.retainRest(Retention(), term: bench.term)
            try await bench.ledger.pool.script("select gaia.retry_run(run) from fixture.job")
            try await bench.makeDue()
            #expect(try await bench.lead() == [.skipped(.overlap)])
        }
    }

    @Test("A run has failed if any of its jobs has, until that job succeeds; retention changes no outcome")
    func outcomes() async throws {
        try await Bench.with(Bench.schedule()) { bench in
            func judged() async throws -> [ScheduledRun] {
                try await bench.ledger.pool.script("select fixture.set_time('tick result check', 'epoch')")
                // One call stops after 100 ms.
                try await eventually("all runs to be judged") {
                    try await bench.store.judgeScheduledRuns(term: bench.term)
                    return try await bench.texts("select run from gaia.cron_result where check_at = 'epoch'").isEmpty
                }
                return try await bench.store.latestRuns(ofSchedules: ["n"])[ExactText("n")] ?? []
            }
            let first = try await bench.run("a")
            #expect(try await judged().map(\.state) == [.running])
            try await bench.set("succeeded")
            #expect(try await judged().map(\.state) == [.succeeded])

            // A job of the run arrives from the broker later.
            try await bench.ledger.pool.script(
                """
                select fixture.add_job('child', 'discarded', run => '\(first.key)', errors => '[{"code": "broken"}]')
                """)
            try await bench.listFailures()
            #expect(try await judged().map { [$0.job?.key, $0.code] } == [["child", "broken"]])
            #expect(try await bench.record().state == "failing")
            #expect(try await bench.problems().map(\.failures) == [1])
            try await bench.set("succeeded")
            #expect(try await judged().map(\.state) == [.succeeded])
            #expect(try await bench.problems().isEmpty)

            try await bench.set("discarded", where: "key = 'child'")
            try await bench.listFailures()
            #expect(try await judged().map(\.state) == [.failed])
            for (condition, hasJobs) in [("key = 'child'", true), ("true", false)] {
                try await bench.ledger.pool.script(
                    "select fixture.lose_jobs(array(select key from gaia.job where \(condition)))")
                let runs = try await judged()
                #expect(runs.map(\.state) == [.failed] && runs.map(\.hasJobs) == [hasJobs])
            }

            // A cancelled run says nothing about the schedule, and a success ends the alarm.
            for (state, failures) in [("cancelled", 1), ("discarded", 2), ("succeeded", 0)] {
                let job = try await bench.run(state)
                try await bench.set(state, where: "key = '\(job.key)'")
                try await bench.listFailures()
                _ = try await judged()
                #expect(try await bench.record().failures == failures, "\(state)")
            }

            // The alarm also ends when an operator has dropped every failed job, and stays off after retention.
            let last = try await bench.run("last")
            try await bench.ledger.pool.script(
                """
                select fixture.add_job('other', 'queued', run => '\(last.key)')
                """)
            try await bench.set("discarded", where: "run = '\(last.key)'")
            try await bench.listFailures()
            let steps: [(sql: String, failures: Int)] = [
                ("select gaia.drop_jobs('{}', '{}')", 1), ("select gaia.drop_jobs('{test}', array['\(last.key)'])", 1),
                ("select gaia.drop_jobs('{test}', '{other}')", 0), ("select fixture.lose_jobs()", 0),
            ]
            for step in steps {
                try await bench.ledger.pool.script(step.sql)
                #expect(try await judged().first?.state == .failed)
                #expect(try await bench.record().failures == step.failures, "\(step.sql)")
            }
        }
    }

    @Test("A schedule keeps 50 outcomes, and at most 50 runs that have not ended")
    func outcomesAreBounded() async throws {
        try await Bench.with(Bench.schedule()) { bench in
            for round in 1...2 {
                for number in 1...60 { try await bench.run("\(round)-\(number)") }
                #expect(try await bench.texts("select run from gaia.cron_result where state = 'running'").count == 50)
                try await bench.set("discarded")
                try await bench.listFailures()
                try await eventually("all runs to be judged") {
                    try await bench.store.judgeScheduledRuns(term: bench.term)
                    return try await bench.texts("select run from gaia.cron_result where state = 'running'").isEmpty
                }
                #expect(try await bench.record().failures == 50)
            }
        }
    }

    @Test("A retried job is in the way again, also after newer jobs and a round of retention")
    func retried() async throws {
        try await Bench.with(Bench.schedule(overlap: .skip)) { bench in
            let failed = try await bench.run("a")
            try await bench.set("discarded")
            try await bench.run("b")
            try await bench.set("succeeded", where: "key like '%b'")
            try await bench.store.retainRest(Retention(), term: bench.term)
            #expect(try await bench.texts("select key from gaia.cron_job") == [failed.key])
            #expect(try await bench.texts("select gaia.retry('test', '\(failed.key)')") == ["retried"])
            try await bench.makeDue()
            #expect(try await bench.lead() == [.skipped(.overlap)])
            #expect(try await bench.store.skippedTicks(of: "n").map(\.job) == [failed])
        }
    }

    @Test("A tick that waits is not overdue or missed, and only the latest one waits")
    func waitsOnce() async throws {
        try await Bench.with(Bench.schedule(overlap: .wait)) { bench in
            let first = try await bench.run()
            try await bench.makeDue()
            #expect(try await bench.lead() == [.waiting])
            #expect(try await bench.record().waitsFor == first.description)
            #expect(try await bench.record().state == "waiting")
            try await bench.store.put(Bench.schedule(catchUp: .skip, overlap: .wait))
            try await bench.makeDue(3)
            #expect(try await bench.lead() == [.skipped(.overlap), .skipped(.overlap)])
            #expect(try await bench.store.cancel(first, reason: "test") == .cancelled)
            #expect(try await bench.lead() == [.created])
        }
    }

    @Test("With catch-up 'all', a limited number of ticks wait, and they run one after another")
    func waitsInOrder() async throws {
        try await Bench.with(Bench.schedule(catchUp: .all, overlap: .wait)) { bench in
            // Otherwise the leader looks at a waiting tick again after ten seconds, and skips the oldest.
            try await bench.ledger.addAnHour(to: "retry_at", of: "gaia.cron")
            try await bench.makeDue(DueTick.waitingMax + 3)
            #expect(try await bench.lead() == [.created, .waiting])
            #expect(try await bench.problems().map(\.isBehind) == [true])
            try await bench.set("succeeded")
            #expect(try await bench.lead() == [.skipped(.overlap), .skipped(.overlap), .created, .waiting])
            try await bench.set("discarded", where: "state = 'scheduled'")
            #expect(try await bench.lead() == [.created, .waiting])
        }
    }

    @Test("Schedules that wait or catch up do not starve others")
    func fair() async throws {
        try await Bench.with(Bench.schedule(catchUp: .all)) { bench in
            try await bench.store.put(Bench.schedule("waits", catchUp: .all, overlap: .wait))
            try await bench.run(of: "waits")
            try await bench.makeDue(50)
            try await bench.store.put(Bench.schedule("other"))
            try await bench.ledger.pool.script("select fixture.expire('next tick', '{other}')")
            var names: Set<String> = []
            for _ in 0..<3 {
                let tick = try #require(try await bench.store.dueTicks(atMost: 1).first)
                _ = try await bench.store.handle(tick, term: bench.term)
                names.insert(tick.name)
            }
            #expect(names == ["n", "waits", "other"])
        }
    }

    @Test("An open transaction with the key of a tick holds up only that tick", arguments: [false, true])
    func openTransaction(commits: Bool) async throws {
        try await Bench.with(Bench.schedule()) { bench in
            try await bench.store.put(Bench.schedule("other", overlap: .skip))
            try await bench.store.put(Bench.schedule("third"))
            let running = try await bench.run(of: "other")
            try await bench.makeDue()
            let tick = String(try await bench.record().nextAt.prefix(16)) + "Z"
            struct Undo: Error {}
            do {
                try await bench.ledger.pool.withTransaction { session in
                    try await session.script(
                        """
                        select gaia.enqueue('test.do.v1', '{}', 'cron/n/\(tick)');
                        select gaia.cancel('test', '\(running.key)');
                        select gaia.cancel('test', 'cron/third/\(tick)');
                        """)
                    let kinds = try await bench.lead()
                    #expect(kinds.count == 3 && [.locked, .skipped(.overlap), .created].allSatisfy(kinds.contains))
                    #expect(try await bench.record().state == "overdue")
                    if !commits { throw Undo() }
                }
            } catch is Undo {}
            try await bench.ledger.pool.script("select fixture.set_time('tick retry', null)")
            #expect(try await bench.lead() == [commits ? .skipped(.keyTaken) : .created])
            #expect(try await bench.record().failures == (commits ? 1 : 0))
        }
    }

    @Test("A run by hand is made once for each id, respects the overlap, and leaves the pause and the next tick")
    func byHand() async throws {
        try await Bench.with(Bench.schedule(overlap: .wait)) { bench in
            let store = bench.store
            #expect(try await store.pauseSchedule("n", true))
            let next = try await bench.record().nextAt
            #expect(try await store.runSchedule("n", id: "a")?.outcome == .scheduled)
            #expect(try await store.runSchedule("n", id: "a")?.outcome == .duplicate)
            let refused = try await store.runSchedule("n", id: "b")
            #expect(refused?.outcome == .overlap && refused?.job.key == "cron/n/run-a")
            #expect(try await store.runSchedule("n", id: "b", ignoresOverlap: true)?.outcome == .scheduled)
            #expect(try await store.runSchedule("none", id: "a") == nil)
            let record = try await bench.record()
            #expect(record.paused && record.nextAt == next)
            #expect(try await store.due(atMost: 10).count == 2)
        }
    }
}
