import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

/// The leader of a fleet with one fair subsystem.
private struct Leader {
    let ledger: Ledger
    let term: Int64
    var store: FleetStore { ledger.store }

    static func with(_ body: @Sendable (Leader) async throws -> Void) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setMode(.fair, of: "test")
            try await body(Leader(ledger: ledger, term: try await ledger.store.beginTerm(name: "d")))
        }
    }

    /// - Parameter options: arguments of `gaia.enqueue`.
    func enqueue(_ keys: String..., options: String = "group_name => 'g'") async throws {
        for key in keys {
            try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{\"n\":1}', '\(key)', \(options))")
        }
    }

    @discardableResult
    func stage() async throws -> Int {
        try await store.stageInBacklog(store.normalise(store.due(atMost: 100), term: term), term: term)
    }

    /// Picks and claims the next job.
    func start(_ key: String, by owner: WorkerEpoch) async throws -> (Ownership, BacklogDelivery) {
        let jobs = try await store.pick(Pick(subsystem: "test", types: nil, owner: owner, id: key, wanted: 1)).jobs
        try #require(jobs.map(\.job.key) == [key])
        let request = ClaimRequest(job: jobs[0].job, payload: Ledger.request(key).payload, attemptsMax: 5)
        return (try #require(try await ledger.claim(request, by: owner).ownership), jobs[0].delivery)
    }

    func texts(_ sql: String) async throws -> [String] {
        let statement = PostgresStatement(name: "test-\(UInt(bitPattern: sql.hashValue))", sql: sql)
        return try await ledger.pool.execute(statement).map { try $0.get(0, as: String.self) }
    }

    var rows: [String] {
        get async throws { try await texts("select key || ' ' || state from gaia.backlog order by position") }
    }
}

@Suite("What the leader and an erasure do with the backlog", .timeLimit(.minutes(30)))
struct BacklogUpkeepTests {
    @Test("Delayed jobs keep the order of their sending in a group, and an old term stages nothing")
    func dueOrder() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("a", "b", "c", options: "group_name => 'g', delay => '1 hour'")
            for (key, hours) in [("a", 2), ("b", 4), ("c", 3)] {
                try await leader.ledger.passTime(of: key, hours: hours)
            }
            let due = try await leader.store.normalise(leader.store.due(atMost: 10), term: leader.term)
            #expect(try await leader.store.stageInBacklog(due, term: leader.term - 1) == 0)
            #expect(try await leader.stage() == 3)
            #expect(try await leader.rows == ["a ready", "b behind", "c behind"])
            #expect(try await leader.store.nextDue() == nil)
        }
    }

    @Test("Only a fifo job needs the broker")
    func destinations() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("grouped")
            try await leader.store.setMode(.fifo, of: "test")
            try await leader.enqueue("plain", options: "priority => 0")
            #expect(try await leader.store.due(atMost: 10).map(\.isForBacklog) == [true, false])
            let found = try await leader.store.readDueJobs(atMost: 10, payloadBytesMax: 100, isBacklogOnly: true)
            #expect(found.deliveries.map(\.job.key) == ["grouped"])
            try await leader.ledger.pool.script("select fixture.force_mode('fair')")
            #expect(try await leader.store.due(atMost: 10).map(\.isForBacklog) == [true, true])
        }
    }

    @Test("A due retry of a job that has ended gets a result only if no worker ran it", arguments: [true, false])
    func endedRetry(didRun: Bool) async throws {
        try await Leader.with { leader in
            try await leader.enqueue("job", options: "priority => 0")
            try await leader.stage()
            let worker = try await leader.ledger.worker()
            let (first, delivery) = try await leader.start("job", by: worker)
            let failure = JobFailure(.permanent, code: "busy", message: "no")
            _ = try await leader.ledger.complete("job", first, .retry(failure, delay: .zero, spendsAttempt: true))
            try await leader.store.settle([delivery], isPublished: true)
            if didRun {
                let (second, again) = try await leader.start("job", by: worker)
                _ = try await leader.ledger.complete("job", second, .succeed(output: "1"))
                try await leader.store.settle([again], isPublished: true)
                try await leader.store.setMode(.fifo, of: "test")
            } else {
                try await leader.ledger.pool.script(
                    "select gaia.end_job('test', 'job', 'discarded', null, publishes => false)")
            }
            #expect(try await leader.store.due(atMost: 10).map(\.isForBacklog) == [true])
            #expect(try await leader.stage() == 0)
            #expect(try await leader.ledger.scheduledJob("job")?.reason == (didRun ? nil : "answer"))
        }
    }

    @Test("A job that cannot start does not stay due")
    func cannotStart() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("running")
            try await leader.stage()
            _ = try await leader.start("running", by: leader.ledger.worker())
            try await leader.enqueue("early", options: "delay => '1 hour'")
            try await leader.ledger.pool.script(
                "select gaia.publish_now('test', 'running'), gaia.publish_now('test', 'early')")
            #expect(try await leader.stage() == 0)
            #expect(try await leader.store.due(atMost: 10).isEmpty)
            #expect(try await leader.ledger.scheduledJob("running") == nil)
            #expect(try await leader.ledger.scheduledJob("early")?.reason == "scheduled")
        }
    }

    @Test("A job that is cancelled or refused before it starts leaves its group")
    func endedWithoutWorker() async throws {
        try await Leader.with { leader in
            try await leader.enqueue(
                "cancelled", "refused", "next", options: "group_name => 'g', group_failure => 'skip'")
            try await leader.stage()
            _ = try await leader.store.cancel(Ledger.identity("cancelled"), reason: "no")
            let message = RejectedMessage(
                identity: Ledger.identity("refused"), type: "test.do.v1", payloads: [#"{"n":1}"#], bytes: 7,
                replyTo: nil, correlationID: nil, failure: JobFailure(.permanent, code: "malformed", message: "no"))
            #expect(try await leader.store.refuse(message, worker: "w")?.isNew == true)
            #expect(
                try await leader.store.dueResults(atMost: 10, term: leader.term).map(\.isInBacklog) == [true, true])
            try await leader.store.settleEnded(leader.store.endedInBacklog(atMost: 10), term: leader.term)
            #expect(try await leader.rows == ["next ready"])
        }
    }

    @Test("A job that is cancelled while its worker settles it leaves its group")
    func cancelledWhileSettling() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("retried", "next")
            try await leader.stage()
            _ = try await leader.start("retried", by: leader.ledger.worker())
            try await leader.ledger.pool.script(
                "select fixture.back_off_jobs('1 hour', '{retried}')")
            try await leader.ledger.pool.withConnection { worker in
                try await worker.script(
                    "begin; select gaia.settle('test', '{retried}', array[taken_at], true) from gaia.backlog where key = 'retried'"
                )
                _ = try await leader.store.cancel(Ledger.identity("retried"), reason: "no")
                let due = try await leader.store.dueResults(atMost: 10, term: leader.term)
                try await worker.script("commit")
                try await leader.store.settleEnded(due.filter(\.isInBacklog).map(\.identity), term: leader.term)
            }
            #expect(try await leader.rows == ["next ready"])
        }
    }

    @Test("A job that is refused before its turn blocks its group, and no worker gets it")
    func refusedBeforeItsTurn() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("refused", "next")
            try await leader.ledger.pool.script(
                """
                select fixture.mark_normalised('{refused}'), fixture.end_jobs('discarded', '{refused}');
                select gaia.settle('test', '{refused}', null, true)
                """)
            #expect(try await leader.rows == ["refused blocked", "next new"])
        }
    }

    @Test("A replaced job expires like any other, and an expired job is not replaced")
    func expiredDebounce() async throws {
        try await Leader.with { leader in
            let (pool, options) = (leader.ledger.pool, "group_name => 'g', debounce => '1 hour'")
            let expire =
                "select fixture.expire('job expiry', '{old,late}'); select gaia.expire_jobs(9)"
            try await leader.enqueue("first")
            try await leader.enqueue("old", "late", options: options)
            try await leader.stage()
            try await pool.script(expire)
            #expect(try await leader.texts("select key from gaia.discarded_job order by key") == ["late", "old"])
            try await pool.script("select gaia.settle('test', '{late,old}', null, true)")
            #expect(try await leader.texts("select key from fixture.job where replaced_by is not null") == [])
            try await leader.enqueue("new", options: options)
            try await leader.stage()
            #expect(try await leader.rows == ["first ready", "late behind", "new behind"])
        }
    }

    @Test("A debounced job starts although a job that it replaces is committed after its quiet time")
    func lateCommit() async throws {
        try await Leader.with { leader in
            let endQuietTime = "select fixture.set_time('backlog delay', now() - interval '1 second')"
            let options = "group_name => 'g', debounce => '1 hour'"
            try await leader.ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.enqueue('test.do.v1', '{}', 'late', \(options))")
                try await leader.enqueue("latest", options: options)
                try await leader.stage()
                try await leader.ledger.pool.script("\(endQuietTime); select gaia.wake_backlog('test')")
                try await application.script("commit")
            }
            try await leader.stage()
            try await leader.ledger.pool.script(endQuietTime)
            _ = try await leader.start("latest", by: leader.ledger.worker())
            #expect(try await leader.rows == ["late replaced", "latest taken"])
        }
    }

    @Test(
        "A job that the sweep takes back while it is claimed does not run beside the backlog", arguments: [true, false])
    func sweptDuringClaim(isSweepFirst: Bool) async throws {
        try await Leader.with { leader in
            let (ledger, worker) = (leader.ledger, try await leader.ledger.worker())
            try await leader.enqueue("k")
            try await leader.stage()
            _ = try await leader.store.pick(Pick(subsystem: "test", types: nil, owner: worker, id: "p", wanted: 1))
            try await ledger.pool.script("select fixture.age('backlog taken', '1 hour')")
            let sweep = "select gaia.sweep_backlog('test')"
            if isSweepFirst {
                _ = try await ledger.pool.overlap(sweep) { try await ledger.claim(Ledger.request("k"), by: worker) }
            } else {
                // Stops the sweep after it has read the job.
                try await ledger.pool.script(
                    """
                    create or replace function gaia.backlog_priority(job gaia.job, own_priority smallint) returns smallint
                    language plpgsql stable as 'begin perform pg_advisory_xact_lock(7); return own_priority; end'
                    """)
                try await ledger.pool.overlap("select pg_advisory_xact_lock(7)") {
                    try await ledger.pool.script(sweep)
                } meanwhile: {
                    try await ledger.own("k", by: worker)
                }
            }
            let states = try await leader.texts("select j.state || ' ' || b.state from gaia.job j, gaia.backlog b")
            #expect(states == [isSweepFirst ? "queued ready" : "running taken"])
        }
    }

    @Test("Workers are notified when a debounced job is next in its group")
    func debouncedFirst() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("first")
            try await leader.enqueue("debounced", options: "group_name => 'g', debounce => '1 hour'")
            try await leader.stage()
            let listener = PostgresListener(
                configuration: leader.ledger.configuration, channels: [FleetStore.backlogChannel], logger: Ledger.logger
            )
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await listener.run() }
                var heard = listener.notifications.makeAsyncIterator()
                #expect(await heard.next() == .reconnected)
                try await leader.ledger.pool.script(
                    "select gaia.cancel('test', 'first'); select gaia.settle('test', '{first}', null, true)")
                #expect(await heard.next() != nil)
                group.cancelAll()
            }
            #expect(try await leader.rows == ["debounced away"])
        }
    }

    @Test("The sweep notices a limit that came and went between two rounds, and no pick waits for its removal")
    func briefLimit() async throws {
        try await Leader.with { leader in
            let worker = try await leader.ledger.worker()
            try await leader.enqueue("a", "b", options: "subject => 'zoe'")
            try await leader.stage()
            try await leader.store.sweepBacklog(of: "test", term: leader.term)
            try await leader.ledger.pool.script("select gaia.limit_set('subject.test.*', 0.0001)")
            _ = try await leader.start("a", by: leader.ledger.worker("other"))
            let pick = Pick(subsystem: "test", types: nil, owner: worker, id: "none", wanted: 1)
            #expect(try await leader.store.pick(pick).jobs.isEmpty)
            try await leader.ledger.pool.withConnection { application in
                try await application.script("begin; select gaia.limit_remove('subject.test.*')")
                try await leader.ledger.pool.script("select from gaia.limit_bucket for update nowait")
                try await application.script("commit")
            }
            try await leader.store.sweepBacklog(of: "test", term: leader.term)
            _ = try await leader.start("b", by: worker)
        }
    }

    @Test("Jobs of a paused type do not use up the limit that others wait for")
    func pausedAndLimited() async throws {
        try await Leader.with { leader in
            try await leader.store.seedBacklog("paused", type: "test.other.v1")
            try await leader.enqueue("free", options: "priority => 0")
            try await leader.stage()
            try await leader.ledger.pool.script(
                """
                select gaia.limit_set('x', concurrency => 1);
                select fixture.add_pauses('{test.other.v1}');
                select gaia.await_limits('test', '{paused,free}', '{x,x}', '{1,1}', '{0,0}');
                select gaia.forget_waits('test')
                """)
            _ = try await leader.start("free", by: leader.ledger.worker())
            #expect(try await leader.rows == ["paused limited", "free taken"])
        }
    }

    @Test("A failed job outlasts its retention while it blocks a group, and the group goes on when it is dropped")
    func blocked() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("failed", "next")
            try await leader.stage()
            let (ownership, delivery) = try await leader.start("failed", by: leader.ledger.worker())
            _ = try await leader.ledger.complete(
                "failed", ownership, .discard(JobFailure(.permanent, code: "no", message: "no")))
            try await leader.store.settle([delivery], isPublished: true)
            try await leader.ledger.pool.script("select fixture.age('job finished', '1 year')")
            #expect(try await leader.store.retainAll(term: leader.term) == 0)
            try await leader.store.sweepBacklog(of: "test", term: leader.term)
            #expect(try await leader.rows == ["failed blocked", "next behind"])
            #expect(try await leader.store.dropDiscarded([Ledger.identity("failed")]) == 1)
            try await leader.store.sweepBacklog(of: "test", term: leader.term)
            #expect(try await leader.rows == ["next ready"])
            #expect(try await leader.store.retainAll(term: leader.term) == 1)
        }
    }

    @Test("A job that its worker releases after a restore runs again before the rest of its group")
    func abandoned() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("first", "next")
            try await leader.stage()
            _ = try await leader.start("first", by: leader.ledger.worker())
            // As `SQL.abandon` leaves it.
            try await leader.ledger.pool.script(
                """
                update gaia.job set epoch = 0 where key = 'first';
                select gaia.publish_now('test', 'first');
                select fixture.age('backlog taken', '1 minute')
                """)
            try await leader.stage()
            #expect(try await leader.store.sweepBacklog(of: "test", term: leader.term) == 1)
            #expect(try await leader.rows == ["first ready", "next behind"])
        }
    }

    @Test("An erased person's id leaves the backlog, and the group goes on when their handler has stopped")
    func erasure() async throws {
        try await Leader.with { leader in
            try await leader.enqueue("running", "waiting", options: "group_name => 'g', subject => 'zoe'")
            try await leader.enqueue("own", options: "group_name => 'zoe', subject => 'user:zoe'")
            try await leader.enqueue("other")
            try await leader.stage()
            try await leader.ledger.pool.script(
                """
                select fixture.add_weight('zoe', 2);
                select gaia.limit_set('subject.test.zoe', 100)
                """)
            let (_, delivery) = try await leader.start("running", by: leader.ledger.worker())
            #expect(try await leader.store.beginErasure(of: "zoe", patience: .zero) == 0)
            #expect(try await leader.store.eraseJobs(of: "zoe", patience: .zero) == (3, 0))
            for table in ["job", "job_order", "backlog", "lane", "subject_weight", "limit_rule", "limit_bucket"] {
                #expect(try await leader.texts("select t::text from gaia.\(table) t where t::text like '%zoe%'") == [])
            }
            #expect(try await leader.rows == ["running taken", "other behind"])
            try await leader.store.settle([delivery], isPublished: true)
            #expect(try await leader.rows == ["other ready"])
        }
    }

    @Test("An erasure also removes the copy of an output that a replaced job has")
    func copiedOutput() async throws {
        try await Leader.with { leader in
            try await leader.ledger.pool.script(
                """
                select gaia.declare_people('test.do.v1', 'n');
                select gaia.enqueue('test.do.v1', '{"n":2}', 'replaced', group_name => 'g', debounce => '1 hour')
                """)
            try await leader.enqueue("ran", options: "group_name => 'g', debounce => '1 hour'")
            try await leader.stage()
            try await leader.ledger.pool.script("select fixture.expire('backlog delay', '{ran}')")
            let (ownership, delivery) = try await leader.start("ran", by: leader.ledger.worker())
            _ = try await leader.ledger.complete("ran", ownership, .succeed(output: #""secret""#))
            try await leader.store.settle([delivery], isPublished: true)
            #expect(try await leader.texts("select output from gaia.job") == [#""secret""#, #""secret""#])
            #expect(try await leader.store.beginErasure(of: "1", patience: .zero) == 0)
            #expect(try await leader.store.eraseJobs(of: "1", patience: .zero) == (2, 0))
            #expect(try await leader.texts("select output from gaia.job") == ["null", "null"])
        }
    }
}
