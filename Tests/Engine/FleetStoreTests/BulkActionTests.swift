import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Bulk actions", .timeLimit(.minutes(30)))
struct BulkActionTests {
    @Test("A retry runs in waves, under the current leader only, and without jobs that failed after its count")
    func waves() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add(36, to: "acme")
            try await ledger.end("key !~ '^acme-3[456]'", as: "discarded")
            let id = try await ledger.start(.retry, JobFilter(subject: "acme"))
            #expect(try await ledger.store.bulkAction(id)?.leftAlone == ["scheduled": 3])
            #expect(try await !ledger.store.startBulkAction(id, by: "bo"))
            try await ledger.end("key ~ '^acme-3[456]'", as: "discarded")
            for size in [1, 5, 25, 2, 0] {
                let term = try await ledger.store.beginTerm(name: "d")
                try await ledger.store.advanceBulkActions(term: term - 1)
                #expect(try await ledger.keys("queued").isEmpty)
                for _ in 1...3 { try await ledger.store.advanceBulkActions(term: term) }
                #expect(try await ledger.keys("queued").count == size)
                try await ledger.end("state = 'queued'", as: "succeeded")
            }
            #expect(try await ledger.progress(id) == "done 33+0/33")
            #expect(try await ledger.keys("discarded") == ["acme-34", "acme-35", "acme-36"])
            #expect(try await ledger.lines("select key from gaia.bulk_job").isEmpty)
        }
    }

    @Test("An action on a selection takes only those jobs, and 'run' only those that wait for a time")
    func selection() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                "select gaia.enqueue_known('test.do.v1', '{}', 'k' || n, delay => '1 day') from generate_series(1, 12) n"
            )
            try await ledger.end("key = 'k2'", as: "discarded")
            var filter = JobFilter()
            filter.jobs = ["test/k1", "test/k2", "other/k3"]
            let id = try await ledger.start(.run, filter)
            #expect(try await ledger.store.bulkAction(id)?.leftAlone == ["no-time": 1])
            try await ledger.lead()
            #expect(try await ledger.lines("select key from gaia.job where not_before <= now()") == ["k1"])
            for (state, listed) in [("discarded", 1), ("", 12)] {
                let found = try await ledger.store.searchByState(JobFilter(key: "k", state: state), within: testTimeout)
                let counts: [Int?] = ["", "scheduled", "discarded", "running"].map { found.counts[$0]?.jobs }
                #expect(counts == [12, 11, 1, 0])
                #expect(found.page.jobs.count == listed)
            }
        }
    }

    @Test("'run' waits for the jobs in the broker, and ends only the waits that it has counted")
    func countedWaits() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script(
                """
                insert into gaia.subsystem (name, since) values ('test', now()) on conflict (name) do update set since = now();
                select gaia.enqueue_known('test.do.v1', '{}', 'k' || n, delay => '1 day') from generate_series(1, 2) n
                """)
            let unread = try await ledger.store.addBulkAction(.run, on: JobFilter(), by: "bo", within: .zero)
            #expect(try await ledger.store.bulkAction(unread)?.waitsFor != nil)
            let id = try await ledger.start(.run, JobFilter())
            try await ledger.pool.script("select gaia.make_due('test', 'k2', now() + interval '14 days')")
            try await ledger.lead()
            #expect(try await ledger.progress(id) == "done 1+1/2")
            #expect(try await ledger.lines("select key from gaia.job where not_before <= now()") == ["k1"])
        }
    }

    @Test("A retry stops at a failure, can continue past failures, and retries no job twice")
    func failures() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add(8, to: "acme")
            try await ledger.end("true", as: "discarded")
            let id = try await ledger.start(.retry, JobFilter())
            // It was counted before the first one has run.
            let other = try await ledger.count(.retry, JobFilter())
            func fail() async throws {
                try await ledger.lead()
                try await ledger.end("state = 'queued'", as: "discarded")
                try await ledger.lead()
            }
            for _ in 1...2 { try await fail() }
            #expect(try await ledger.progress(id) == "failed 1+0/8")
            #expect(try await !ledger.store.startBulkAction(id, by: "ada"))
            #expect(try await ledger.store.startBulkAction(id, from: .failed, by: "ada", continues: true))
            for _ in 1...2 { try await fail() }
            #expect(try await ledger.progress(id) == "done 8+0/8")
            #expect(try await ledger.store.bulkAction(id)?.failures == 8)

            #expect(try await ledger.store.startBulkAction(other, by: "ada"))
            try await ledger.lead()
            #expect(try await ledger.progress(other) == "done 0+8/8")
        }
    }

    @Test("A job of a wave that is cancelled has not failed, and does not make the next wave larger")
    func cancelledInWave() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add(3, to: "acme")
            try await ledger.end("true", as: "discarded")
            let id = try await ledger.start(.retry, JobFilter())
            try await ledger.lead()
            try await ledger.end("state = 'queued'", as: "cancelled")
            try await ledger.lead()
            #expect(try await ledger.progress(id) == "running 2+0/3")
            #expect(try await ledger.store.bulkAction(id)?.failures == 0)
        }
    }

    @Test("A retry can patch payloads, keeps steps, keeps its order, and leaves alone the jobs that do not fit")
    func patchAndStep() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await ledger.add(4, to: "k")
            try await ledger.end("true", as: "discarded")
            try await ledger.pool.script(
                #"""
                select fixture.add_step(key, 'mail', 1, '1', finished_at => null) from gaia.job;
                select fixture.set_step_usage(new_steps => 1, keys => array[key]),
                    fixture.set_time('job finished', now() - right(key, 1)::int * interval '1 minute', array[key]),
                    fixture.set_payload(case key when 'k-4' then '{"a":"\u0000"}' else '{"b":1,"c":1.50}' end, array[key])
                from gaia.job
                """#)
            let id = try await store.addBulkAction(
                .retry, on: JobFilter(), by: "ada", patch: RawJSON(#"{"b":null,"a":[2]}"#),
                within: testTimeout)
            #expect(try await store.bulkAction(id)?.leftAlone == ["unpatchable": 1])
            #expect(try await store.startBulkAction(id, by: "ada"))
            try await ledger.lead()
            try await ledger.end("state = 'queued'", as: "succeeded")
            try await ledger.lead()
            let queued = """
                select key || payload || steps from gaia.scheduled_job join fixture.job j using (subsystem, key)
                where state = 'queued' order by scheduled_job.due_at, key
                """
            #expect(try await ledger.lines(queued) == ["k-2", "k-1"].map { $0 + #"{"c":1.50,"a":[2]}1"# })
            try await ledger.end("state = 'queued'", as: "succeeded")
            for _ in 1...2 { try await ledger.lead() }
            #expect(
                try await ledger.lines("select id from gaia.bulk_action where state = 'done' and patch is null") == [id]
            )
        }
    }

    @Test("A wave does not wait for a job that sleeps for a day, and a stopped action changes no more jobs")
    func sleepAndStop() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            for number in 1...7 { try await ledger.store.playAttempt("k\(number)", [:], then: .broken) }
            let id = try await ledger.start(.retry, JobFilter())
            try await ledger.lead()
            #expect(try await ledger.keys("queued") == ["k1"])
            try await ledger.store.playAttempt("k1", ["cool-off": .sleep(.seconds(86_400))], then: .suspend)
            try await ledger.lead()
            #expect(try await ledger.store.stopBulkAction(id))
            try await ledger.end("state = 'queued'", as: "succeeded")
            try await ledger.lead()
            #expect(try await ledger.progress(id) == "stopped 6+0/7")
            #expect(try await ledger.keys("discarded") == ["k7"])
        }
    }

    @Test("A cancel takes a group from its end, and leaves the group alone while a later job is locked")
    func groups() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.seedBacklog("b", "c", "a", group: "order")
            try await ledger.store.seedBacklog("single")
            let id = try await ledger.start(.cancel, JobFilter())
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select from gaia.job where key = 'c' for no key update")
                try await ledger.lead()
                #expect(try await ledger.keys("cancelled") == ["a", "single"])
                try await application.script("rollback")
            }
            try await ledger.lead()
            #expect(try await ledger.progress(id) == "done 4+0/4")
        }
    }

    @Test("A cancel spares clean-up jobs, and a job whose transaction commits after the count")
    func cancel() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add(700, to: "acme")
            try await ledger.end("key = 'acme-1'", as: "indeterminate")
            try await ledger.pool.script("select fixture.mark_cleanup('{acme-2}')")
            let id = try await ledger.pool.withConnection { application in
                try await application.script(
                    "begin; select gaia.enqueue_known('test.do.v1', '{}', 'late', options => '{\"subject\": \"acme\"}')"
                )
                let id = try await ledger.count(.cancel, JobFilter(subject: "acme"))
                try await application.script("commit")
                return id
            }
            #expect(try await ledger.store.bulkAction(id)?.leftAlone == ["indeterminate": 1, "clean-up": 1])
            try await ledger.end("key = 'acme-3'", as: "succeeded")
            #expect(try await ledger.store.startBulkAction(id, by: "ada"))
            try await ledger.lead()
            #expect(try await ledger.progress(id) == "done 697+1/698")
            #expect(try await ledger.keys("scheduled") == ["acme-2", "late"])
        }
    }

    @Test("A count tells how many jobs have a longer subject, and how many others would be cancelled")
    func reach() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            _ = try await ledger.worker()
            try await ledger.add(2, to: "c1")
            try await ledger.add(3, to: "c10")
            try await ledger.pool.script(
                """
                select gaia.enqueue_after('["test/c1-1", "test/c1-2"]', 'test.do.v1', '{}', 'own', subject => 'c1');
                select gaia.enqueue_after('["test/own"]', 'test.do.v1', '{}', 'report');
                select gaia.enqueue_after('["test/report"]', 'test.do.v1', '{}', 'mail');
                """)
            for (isExact, expected) in [(false, [6, 3, 2]), (true, [3, 0, 2])] {
                let id = try await ledger.count(.cancel, JobFilter(subject: "c1", isExact: isExact))
                let action = try #require(try await ledger.store.bulkAction(id))
                #expect([action.jobs, action.longerSubjects, action.downstream] == expected)
            }
        }
    }

    @Test("A cancel of a whole type does not count the jobs that have ended, which can be millions")
    func wholeType() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add(5, to: "acme")
            try await ledger.end("key in ('acme-1', 'acme-2')", as: "succeeded")
            try await ledger.end("key = 'acme-3'", as: "indeterminate")
            let action = try await ledger.store.bulkAction(ledger.count(.cancel, JobFilter(type: "test")))
            #expect(action?.states == ["scheduled": 2] && action?.leftAlone == ["indeterminate": 1])
        }
    }

    @Test("A retried on_failure job waits for the job before it, and is not needed if that succeeds")
    func cleanup() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            func judge() async throws {
                let term = try await store.beginTerm(name: "d")
                while try await store.followWakes(atMost: 100, term: term).followed > 0 {}
            }
            _ = try await ledger.worker()
            try await store.playAttempt("charge", [:], then: .broken)
            try await ledger.pool.script(
                #"select gaia.enqueue_after('[{"job": "test/charge", "on_failure": true}]', 'test.do.v1', '{}', 'refund')"#
            )
            try await judge()
            try await ledger.end("key = 'refund'", as: "discarded")
            try await store.playAttempt("later", [:], then: .broken)
            let id = try await ledger.start(.retry, JobFilter())
            for key in ["charge", "later"] {
                try await ledger.lead()
                #expect(try await ledger.keys("queued") == [key])
                try await ledger.end("key = '\(key)'", as: "succeeded")
                try await judge()
            }
            try await ledger.lead()
            #expect(try await ledger.keys("cancelled") == ["refund"])
            #expect(try await ledger.progress(id) == "done 3+0/3")
        }
    }

    @Test("A retry keeps the order of a group whose jobs have steps, whenever they have failed")
    func order() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let call = StepWrite.call(document: #"{"type": "test.do.v1", "payload": {}, "key": "child"}"#)
            try await ledger.store.playAttempt("first", ["call": call], then: .suspend)
            try await ledger.add(1, to: "second")
            try await ledger.pool.script(
                "select fixture.set_group('g', array(select key from gaia.job where key <> 'child'))")
            for key in ["second-1", "child", "first"] { try await ledger.end("key = '\(key)'", as: "discarded") }
            _ = try await ledger.count(.retry, JobFilter())
            #expect(
                try await ledger.lines("select key from gaia.bulk_job order by place") == [
                    "first", "second-1", "child",
                ])
        }
    }

    @Test("The retry of a run restores the order of a group that was cancelled with it")
    func retriedRun() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.seedBacklog("b", "c", "a", group: "order")
            try await ledger.pool.script("select fixture.set_run('r')")
            _ = try await ledger.store.cancelRun("r", reason: "stop")
            #expect(try await ledger.store.retryRun("r").retried == 3)
            #expect(try await ledger.lines("select key from gaia.backlog order by position") == ["b", "c", "a"])
        }
    }

    @Test(
        "A restore stops a retry, whose jobs may have run since the backup, and not a cancel",
        arguments: [false, true])
    func restore(isNoticed: Bool) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.checkTimeline()
            try await ledger.add(2, to: "acme")
            try await ledger.end("key = 'acme-1'", as: "discarded")
            let (retry, cancel) = try await (ledger.start(.retry, JobFilter()), ledger.start(.cancel, JobFilter()))
            try await ledger.pool.script("select fixture.pretend_restore()")
            if isNoticed { try await ledger.store.checkTimeline() }
            try await ledger.lead()
            #expect(try await ledger.progress(retry) == "stopped 0+0/1")
            #expect(try await ledger.progress(cancel) == "done 1+0/1")

            try await ledger.store.checkTimeline()
            let again = try await ledger.start(.retry, JobFilter())
            try await ledger.lead()
            #expect(try await ledger.progress(again) == "running 1+0/1")
        }
    }

    @Test("A restore also stops the retries that have failed or have only been counted")
    func restoreOfWaitingRetries() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.checkTimeline()
            try await ledger.add(2, to: "acme")
            try await ledger.end("true", as: "discarded")
            let (counted, failed) = try await (ledger.count(.retry, JobFilter()), ledger.start(.retry, JobFilter()))
            try await ledger.lead()
            try await ledger.end("state = 'queued'", as: "discarded")
            for _ in 1...2 { try await ledger.lead() }
            #expect(try await ledger.progress(failed) == "failed 1+0/2")

            try await ledger.pool.script("select fixture.pretend_restore()")
            try await ledger.store.checkTimeline()
            #expect(try await ledger.store.startBulkAction(counted, by: "ada"))
            try await ledger.lead()
            #expect(try await ledger.progress(failed) == "stopped 1+0/2")
            #expect(try await ledger.progress(counted) == "stopped 0+0/2")
        }
    }

    @Test("Jobs are retried in the order of their failures, but a clean-up job comes last")
    func orderAfterSecondFailure() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.add(3, to: "k")
            try await ledger.end("true", as: "discarded")
            try await ledger.pool.script(
                """
                select fixture.mark_cleanup('{k-3}');
                select fixture.set_time('job finished', now() - right(key, 1)::int * interval '1 second', array[key]) from gaia.job
                """
            )
            _ = try await ledger.count(.retry, JobFilter())
            #expect(try await ledger.lines("select key from gaia.bulk_job order by place") == ["k-2", "k-1", "k-3"])
        }
    }

    @Test("An erasure stops a retry whose patch names the person, and no other")
    func erasedInPatch() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await ledger.add(1, to: "acme")
            try await ledger.end("true", as: "discarded")
            for name in ["mina", "minator"] {
                let id = try await store.addBulkAction(
                    .retry, on: JobFilter(), by: "ada", patch: RawJSON(#"{"to":"\#(name)"}"#), within: testTimeout)
                #expect(try await store.startBulkAction(id, by: "ada"))
            }
            _ = try await store.beginErasure(of: "mina", patience: .zero)
            _ = try await store.eraseJobs(of: "mina", patience: .zero)
            let actions = try await ledger.lines("select concat(state, patch) from gaia.bulk_action order by 1")
            #expect(actions == [#"running{"to":"minator"}"#, "stopped"])
        }
    }

    @Test("The leader finishes a count, old counts expire, and an erasure removes the filter")
    func upkeep() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            try await ledger.add(3, to: "mina")
            try await ledger.end("true", as: "discarded")
            var ids: [String] = []
            for _ in 0...BulkAction.runningMax {
                ids.append(
                    try await store.addBulkAction(.drop, on: JobFilter(subject: "mina"), by: "ada", within: .zero))
            }
            #expect(try await store.bulkAction(ids[0]) == nil)
            #expect(try await !store.startBulkAction(ids[1], by: "ada"))
            try await ledger.lead()
            #expect(try await store.startBulkAction(ids[1], by: "ada", atMost: 2))
            try await ledger.pool.script("select fixture.set_time('bulk action changed', now() - interval '2 hours')")
            #expect(try await !store.startBulkAction(ids[2], by: "ada"))
            try await ledger.lead()
            #expect(try await ledger.progress(ids[1]) == "done 2+0/2")
            #expect(try await ledger.lines("select id from gaia.bulk_action") == [ids[1]])
            #expect(try await ledger.lines("select key from gaia.discarded_job").count == 1)

            _ = try await store.beginErasure(of: "mina", patience: .zero)
            _ = try await store.eraseJobs(of: "mina", patience: .zero)
            _ = try await ledger.count(.cancel, JobFilter(subject: "mina"))
            #expect(try await ledger.lines("select id from gaia.bulk_action a where a::text ~ 'mina'").isEmpty)
        }
    }
}

extension Ledger {
    fileprivate func add(_ count: Int, to subject: String) async throws {
        try await pool.script(
            """
            select gaia.enqueue_known('test.do.v1', '{}', '\(subject)-' || n, options => '{"subject": "\(subject)"}')
            from generate_series(1, \(count)) n
            """)
    }

    fileprivate func end(_ condition: String, as state: String) async throws {
        try await pool.script(
            """
            select fixture.set_errors('[{"kind": "permanent", "code": "broken", "message": "broken"}]', keys),
                fixture.end_unstaged_jobs('\(state)', keys)
            from (select array(select key from gaia.job where \(condition))) selected (keys)
            """)
    }

    fileprivate func count(_ verb: BulkAction.Verb, _ filter: JobFilter) async throws -> String {
        let id = try await store.addBulkAction(verb, on: filter, by: "ada", within: .zero)
        try await pool.script("select fixture.pretend_queues_read()")
        try await store.countBulkAction(id, within: testTimeout)
        return id
    }

    fileprivate func start(_ verb: BulkAction.Verb, _ filter: JobFilter) async throws -> String {
        let id = try await count(verb, filter)
        #expect(try await store.startBulkAction(id, by: "ada"))
        return id
    }

    /// Lets a new leader do all that it can.
    fileprivate func lead() async throws {
        let term = try await store.beginTerm(name: "d")
        while try await store.advanceBulkActions(term: term).hasMore {}
    }

    fileprivate func keys(_ state: String) async throws -> [String] {
        try await lines("select key from gaia.job where state = '\(state)' order by key")
    }

    /// The state, and the changed and the skipped jobs of all.
    fileprivate func progress(_ id: String) async throws -> String {
        let action = try #require(try await store.bulkAction(id))
        return "\(action.state) \(action.changed)+\(action.skipped)/\(action.jobs)"
    }
}
