import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

/// The ledger's part of `QueueComparison`.
@Suite("Jobs without a message", .timeLimit(.minutes(30)))
struct LostMessageTests {
    /// - Returns: the keys that are due after a pass over the ledger.
    private func scan(_ ledger: Ledger) async throws -> [String] {
        var findings: [String: QueueFindings] = [:]
        _ = try await ledger.store.compare(pages: 0..<1_000, wait: .zero, into: &findings)
        return try await ledger.lines("select key from gaia.scheduled_job where due_at <= now() order by key")
    }

    private func marker(_ ledger: Ledger) async throws -> QueueMarker {
        try #require(try await ledger.store.marker(for: Ledger.subsystem, patience: .zero)).marker
    }

    /// Enqueues jobs, and does what the leader does when the broker has confirmed them.
    private func publish(_ keys: [String], in ledger: Ledger) async throws {
        let term = try await ledger.store.beginTerm(name: "d")
        for key in keys { try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{\"n\": 1}', '\(key)')") }
        try await ledger.store.staged(ledger.store.normalise(ledger.store.due(atMost: 100), term: term), term: term)
    }

    @Test("Only a job that a marker has passed and that no worker holds is lost")
    func verdicts() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            try await publish(["lost", "held", "claimed", "parked", "dead-lettered"], in: ledger)
            try await ledger.pool.script("select gaia.enqueue('test.do.v1', '{}', 'delayed', '1 hour')")
            #expect(try await scan(ledger) == [])
            let marker = try await marker(ledger)
            try await publish(["behind"], in: ledger)
            try await ledger.own("claimed", by: worker)
            try await store.noteMessages(of: [Ledger.identity("parked")], for: .seconds(600))
            try await store.noteDeadLetters(.added, of: [Ledger.identity("dead-lettered")])
            try await store.passed(marker)
            #expect(try await store.confirmMarkers() == 0, "the worker has not reported")
            #expect(try await scan(ledger) == [])

            let time = try await eventually("a report to be due") { try await store.upkeep(of: worker.worker).report }
            try await store.report([Ledger.identity("held")], by: worker.worker, at: time)
            #expect(try await store.upkeep(of: worker.worker).report == nil)
            #expect(try await store.confirmMarkers() == 1)
            #expect(try await store.diagnostics(of: Ledger.identity("lost"))?.isMessageLost == true)
            #expect(try await scan(ledger) == ["lost"])
            try await publish([], in: ledger)
            #expect(try await scan(ledger) == [], "its new message is behind the marker")
            #expect(try await store.overview().lostMessages == 1)
        }
    }

    @Test("The job of a dead worker is lost only if a marker from after the death has passed")
    func deadWorker() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            try await publish(["running", "returned"], in: ledger)
            try await ledger.own("running", by: worker)
            _ = try await ledger.complete("returned", ledger.own("returned", by: worker), .handBack)
            let early = try await marker(ledger)
            try await store.passed(early)
            #expect(try await store.endEpoch(of: worker, term: store.beginTerm(name: "d")))
            #expect(try await store.confirmMarkers() == 0, "the worker's messages are in the queue again")
            try await store.passed(early)
            #expect(try await store.confirmMarkers() == 1)
            #expect(try await scan(ledger) == [])
            try await store.passed(marker(ledger))
            #expect(try await store.confirmMarkers() == 1)
            #expect(try await scan(ledger) == ["returned", "running"])
        }
    }

    @Test("A marker does not count if a worker has returned messages since, as it does for a pause")
    func returnedMessages() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            try await publish(["k"], in: ledger)
            try await store.passed(marker(ledger))
            let time = try await eventually("a report to be due") { try await store.upkeep(of: worker.worker).report }
            try await store.report([], by: worker.worker, at: time, returned: .now)
            #expect(try await store.confirmMarkers() == 0)
            #expect(try await scan(ledger) == [])
        }
    }

    @Test("A marker that is forged, from the future, or from before the clock was set back proves nothing")
    func falseMarkers() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            try await publish(["k"], in: ledger)
            let real = try await marker(ledger)
            try await store.passed(QueueMarker(subsystem: Ledger.subsystem, time: real.time, secret: "guessed"))
            try await store.passed(QueueMarker(subsystem: Ledger.subsystem, time: real.time * 2, secret: real.secret))
            try await ledger.pool.script("select fixture.set_time('queue marked', now() + interval '1 hour')")
            #expect(try await store.confirmMarkers() == 0)
            #expect(try await store.marker(for: Ledger.subsystem, patience: .zero)?.isDue == nil)
            _ = try await marker(ledger)
            try await store.passed(real)
            #expect(try await store.confirmMarkers() == 0)
            #expect(try await scan(ledger) == [])
        }
    }

    @Test("The last results of a worker are published again once, if it died and its messages may be lost")
    func results() async throws {
        try await Ledger.with { ledger in
            let (store, term) = (ledger.store, try await ledger.store.beginTerm(name: "d"))
            var workers: [String: WorkerEpoch] = [:]
            for name in ["died", "drained", "lives", "started later"] {
                if name == "started later" {
                    try await store.doubtWorkers(of: [Ledger.subsystem], for: .seconds(3_600))
                }
                let worker = try await ledger.worker(name)
                _ = try await ledger.complete(name, ledger.own(name, by: worker), .succeed(output: "1"))
                workers[name] = worker
            }
            try await store.release(#require(workers["drained"]))
            for name in ["died", "started later"] {
                _ = try await store.endEpoch(of: #require(workers[name]), term: term)
            }
            #expect(try await store.resendResults(term: term - 1) == 0)
            try await ledger.pool.withConnection { application in
                try await application.script("begin; select from gaia.job where key = 'died' for update")
                #expect(try await store.resendResults(term: term) == 0)
                try await application.script("rollback")
            }
            #expect(try await store.resendResults(term: term) == 1)
            #expect(try await store.resendResults(term: term) == 0)
            #expect(try await scan(ledger) == ["died"])
        }
    }
}
