import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("The jobs that more workers could start", .timeLimit(.minutes(30)))
struct DemandTests {
    private func demand(_ ledger: Ledger, messages: Int = 0, after script: String = "select") async throws -> Demand {
        try await ledger.pool.script(script)
        return try #require(try await ledger.store.demand(of: "test", queued: (messages, 0)))
    }

    @Test("Jobs that wait for a time, a group, a limit or a pause do not count, and no worker is needed to end a wait")
    func backlog() async throws {
        try await Ledger.with { ledger in
            _ = try await ledger.store.setMode(.fair, of: "test")
            try await ledger.store.seedBacklog("a1", "a2", "a3", "a4", subject: "a")
            try await ledger.store.seedBacklog("b1", "b2", "b3", type: "test.other.v1", subject: "b")
            try await ledger.store.seedBacklog("g1", "g2", "g3", group: "g")
            try await ledger.store.seedBacklog("d", group: "d", debounce: "1 hour")
            let steps: [(script: String, ready: Int)] = [
                ("select gaia.enqueue('test.work.v1', '{}', 'later', '1 hour')", 8),
                ("select fixture.expire('backlog delay', '{d}')", 9),
                ("select gaia.limit_set('subject.test.*', concurrency => 2)", 6),
                ("select fixture.expire('lane wait', '{a}')", 6),
                ("select gaia.limit_set('type.test.work.v1', 1, 3)", 5),
                ("select fixture.add_pauses('{test.work.v1}')", 2),
                ("select gaia.limit_set('x', 0.001, 1)", 2),
                ("select gaia.await_limits('test', '{b1,b2,b3}', '{x,x,x}', '{1,1,1}', '{1h,1h,1h}')", 0),
                ("select gaia.limit_set('x', concurrency => 1), gaia.forget_waits('test')", 1),
                ("select gaia.limit_close('x', '1 hour')", 0),
                ("select fixture.lose_pauses()", 3),
                ("select gaia.limit_set('subsystem.test', concurrency => 2)", 2),
            ]
            for step in steps {
                let found = try await demand(ledger, after: step.script)
                #expect(found.ready == step.ready && (found.oldestSeconds > 0) == (step.ready > 0), "\(step.script)")
            }
            let pick = Pick(subsystem: "test", types: nil, owner: try await ledger.worker(), id: "1", wanted: 9)
            _ = try await ledger.store.pick(pick)
            let full = try await demand(ledger, messages: 50)
            #expect(full.ready == 0 && full.running == 2)
            #expect(try await ledger.store.demand(of: "test", queued: nil)?.running == 2)
        }
    }

    @Test("Messages count in their queue and in workers, and the ledger keeps their age for the next leader")
    func messages() async throws {
        try await Ledger.with { ledger in
            #expect(try await ledger.store.demand(of: "test", queued: nil) == nil)
            #expect(try await demand(ledger, messages: 5_000_000).ready == Demand.countMax)
            let aging = "select fixture.age('queue wait began', '1 hour')"
            #expect(try await demand(ledger, messages: 7, after: aging).oldestSeconds >= 3_600)
            #expect(try await demand(ledger).oldestSeconds == 0)
            #expect(try await demand(ledger, messages: 7).oldestSeconds == 0)
            _ = try await ledger.worker()
            #expect(try await demand(ledger).ready == 7, "the new worker has not reported them yet")
            let load = #"{"test": {"busy": 2, "waiting": 3, "waited_ms": 7200000}}"#
            let held = try await demand(
                ledger, messages: 7, after: "select fixture.report_load('\(load)', new_busy => 2)")
            #expect(held.ready == 10 && held.running == 2 && held.oldestSeconds == 7_200)
            let limiting = """
                insert into gaia.job_type values ('test.work.v1', '', '{}', 1, 1, true);
                select gaia.limit_set('type.test.work.v1', concurrency => 4)
                """
            #expect(try await demand(ledger, messages: 7, after: limiting).ready == 4)
            let paused = try await demand(ledger, messages: 7, after: "select fixture.add_pauses('{*}')")
            #expect(paused.ready == 0 && paused.running == 2 && paused.oldestSeconds == 0)
        }
    }
}
