import FleetOperator
import FleetStore
import Testing

@testable import FleetStatus

@Suite("Rates from the workers' counters")
struct HistoryTests {
    private func history(_ looks: [[WorkerRecord]]) -> History {
        var history = History()
        for (index, workers) in looks.enumerated() { history.add(ledger(workers), at: Double(index)) }
        return history
    }

    @Test("A rate is the difference between two reports, divided by the time between them on the database's clock")
    func rate() throws {
        let history = history([
            [worker(reported: 100, load: [counters("api", ended: 50, failed: 1, retried: 10)])],
            [worker(reported: 104, load: [counters("api", ended: 90, failed: 3, retried: 10)])],
        ])
        let rates = try #require(history.rates["api"])
        #expect((rates.ended, rates.failed, rates.retried) == (10, 0.5, 0))
    }

    @Test("The rate is unknown before the second report, and for a worker without counters")
    func unknown() throws {
        let silent = WorkerLoad.Subsystem(name: "api", busy: 0, slots: 1, waiting: 0)
        let once = history([[worker(load: [counters("api", ended: 5)])]])
        #expect(once.rates["api"]?.ended == nil && once.rates["api"]?.silent == 1)
        let old = history([[worker(reported: 1, load: [silent])], [worker(reported: 2, load: [silent])]])
        #expect(old.rates["api"]?.ended == nil)
        // If another worker reports, its rate is the minimum.
        let mixed = history(
            [1.0, 2].map { at in
                [
                    worker(id: 1, reported: at, load: [silent]),
                    worker(id: 2, reported: at, load: [counters("api", ended: Int(at) * 7)]),
                ]
            })
        #expect(mixed.rates["api"]?.ended == 7 && mixed.rates["api"]?.silent == 1)
    }

    @Test("A remote worker does not make a rate a minimum, because gaia web counts its jobs")
    func remote() {
        let load = WorkerLoad.Subsystem(name: "api", busy: 1, slots: 1, waiting: 0)
        let history = history(
            [1.0, 2].map { at in
                [
                    worker(id: 1, reported: at, load: [load], mode: .remote),
                    worker(id: 2, reported: at, load: [counters("api", ended: Int(at) * 7)], mode: .intake),
                ]
            })
        #expect(history.rates["api"]?.ended == 7 && history.rates["api"]?.silent == 0)
    }

    @Test("Reading the same report twice changes nothing")
    func unchanged() {
        let first = worker(reported: 100, load: [counters("api", ended: 0)])
        let second = worker(reported: 110, load: [counters("api", ended: 100)])
        let history = history([[first], [first], [second], [second], [second]])
        #expect(history.rates["api"]?.ended == 10)
    }

    @Test("If the counters of a worker drop, it was restarted, and they count from zero")
    func restarted() {
        let history = history([
            [worker(reported: 100, load: [counters("api", ended: 1_000, runs: [.seconds(1)])])],
            [worker(reported: 101, load: [counters("api", ended: 1_010, runs: [.seconds(1)])])],
            [worker(reported: 103, load: [counters("api", ended: 6)])],
        ])
        #expect(history.rates["api"]?.ended == 3)
    }

    @Test("The counters of a worker that started since the last poll count from zero")
    func joined() {
        let old = worker("a", id: 1, reported: 100, load: [counters("file", ended: 0)])
        let history = history([
            [old],
            [old, worker("b", id: 2, started: 101, reported: 103, load: [counters("api", ended: 8)])],
        ])
        #expect(history.rates["api"]?.ended == 4)
        // This does not apply to a worker that had started before.
        let late = self.history([
            [old], [old, worker("b", id: 2, started: 50, reported: 103, load: [counters("api", ended: 8)])],
        ])
        #expect(late.rates["api"]?.ended == nil)
    }

    @Test("Workers that have stopped or no longer report do not count")
    func gone() {
        let looks = [100.0, 101].map { [worker(reported: $0, load: [counters("api", ended: Int($0))])] }
        #expect(history(looks).rates["api"]?.ended == 1)
        #expect(history(looks + [[worker(state: "gone", reported: 101)]]).rates["api"] == nil)
        let silent = worker(reported: 101, now: 120, load: [counters("api", ended: 101)])
        #expect(history(looks + [[silent]]).rates["api"] == nil)
    }

    @Test("Rates cover the last ten seconds")
    func window() {
        var history = History()
        for second in 0..<1_000 {
            // 100 jobs per second until the last ten seconds, then 1 per second.
            let ended = second < 989 ? second * 100 : 98_900 + (second - 989)
            history.add(
                ledger([worker(reported: Double(second), load: [counters("api", ended: ended)])]), at: Double(second))
        }
        #expect(history.rates["api"]?.ended == 1)
    }

    @Test("Latencies combine the jobs of all workers in this time, without earlier ones")
    func latencies() throws {
        let before = [Duration](repeating: .seconds(30), count: 50)
        let history = history([
            [
                worker(id: 1, reported: 100, load: [counters("api", ended: 0, runs: before)]),
                worker(id: 2, reported: 100),
            ],
            [
                worker(
                    id: 1, reported: 101,
                    load: [
                        counters("api", ended: 0, runs: before + Array(repeating: .milliseconds(5), count: 90))
                    ]),
                worker(
                    id: 2, reported: 101,
                    load: [
                        counters("api", ended: 0, runs: Array(repeating: .milliseconds(500), count: 10))
                    ]),
            ],
        ])
        let run = try #require(history.rates["api"]?.run)
        #expect(run.total == 100)
        #expect((0.004...0.0063).contains(try #require(run.quantile(0.5))))
        #expect((0.4...0.63).contains(try #require(run.quantile(0.95))))
    }
}
