import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Keys and payloads in different notations")
struct SpellingTests {
    /// A payload as an AMQP client sent it, and the same content in other notations.
    private let payload = #"{"n":1e2,"s":"\u00fc\/"}"#
    private let others = [#"{"n":100,"s":"ü/"}"#, #"{"n":100.0,"\u0073":"\u00FC/"}"#]

    @Test("Keys that differ only in Unicode normalisation are different jobs in every batch")
    func keys() async throws {
        // Å in three forms.
        let keys = ["\u{C5}", "A\u{30A}", "\u{212B}"]
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let requests = keys.map { Ledger.request($0, payload: #"{"bytes":\#($0.utf8.count)}"#, replyTo: "r") }
            let owned = try await ledger.store.claim(requests, by: worker).map { try #require($0.ownership) }
            #expect(owned.map(\.token) == [1, 1, 1])
            // Only a repeat of the second waits for a result.
            let other = try await ledger.worker("other")
            #expect(
                try await ledger.claim(
                    Ledger.request(keys[1], payload: #"{"bytes":3}"#, replyTo: "q"), by: other
                ).word == "parked")
            let completions = zip(keys, owned).map { key, owned in
                Completion(
                    identity: Ledger.identity(key), owner: worker, token: owned.token, attempt: 1,
                    settlement: .succeed(output: "\(key.utf8.count)"), place: owned.place)
            }
            let waiters = try await ledger.store.complete(completions, worker: "w").map { answer in
                if case .settled(_, _, let waiters) = answer { waiters.count } else { -1 }
            }
            #expect(waiters == [0, 1, 0])
            #expect(
                try await ledger.store.claim(requests, by: worker).map { $0.result?.output } == ["2", "3", "3"])

            let later = keys.map { key in
                JobDocument(job: Ledger.request("later " + key).job, payload: #"{"n":1}"#, delay: .seconds(60))
            }
            #expect(try await ledger.store.schedule(later) == [.scheduled, .scheduled, .scheduled])
        }
    }

    @Test("A payload in another notation is the same job in every state")
    func payloads() async throws {
        try await Ledger.with { ledger in
            let (first, second) = (try await ledger.worker(), try await ledger.worker("second"))
            let requests = others.map { Ledger.request("k", payload: $0) }
            let owned = try #require(
                try await ledger.claim(Ledger.request("k", payload: payload), by: first).ownership)
            for request in requests {
                #expect(try await ledger.claim(request, by: second).word == "parked")
                #expect(try await ledger.store.classify([request], by: first).map(\.word) == ["parked"])
            }
            let failure = JobFailure(.transient, code: "t", message: "later")
            _ = try await ledger.complete("k", owned, .retry(failure, delay: .seconds(60), spendsAttempt: true))
            #expect(try await ledger.claim(requests[0], by: second).word == "parked")
            try await ledger.passTime(of: "k")
            let again = try #require(try await ledger.claim(requests[1], by: second).ownership)
            #expect((again.attempt, again.token) == (2, 2))
            _ = try await ledger.complete("k", again, .succeed(output: "1"))
            for request in requests { #expect(try await ledger.claim(request, by: first).result?.output == "1") }
            // The stored text is the same as in the last release.
            #expect(try await ledger.record("k").payload == payload)

            #expect(
                try await ledger.claim(Ledger.request("k", payload: #"{"n":100,"s":"u/"}"#), by: first).word
                    == "conflict with test.do.v1")
            #expect(
                try await ledger.claim(Ledger.request("k", type: "test.do.v2", payload: payload), by: first).word
                    == "conflict with test.do.v1")
        }
    }

    @Test("The same job by SQL, by message and as a delayed job is one job, in any order")
    func ways() async throws {
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            let worker = try await ledger.worker()
            func enqueue(_ key: String, _ payload: String) async throws -> String {
                let rows = try await ledger.pool.execute(
                    PostgresStatement(
                        name: "test-enqueue-way", sql: "select gaia.enqueue('test.do.v1', $1::text::jsonb, $2)"),
                    [.text(payload), .text(key)])
                return try #require(rows.first).get(0)
            }
            func schedule(_ key: String, _ payload: String) async throws -> ScheduleAnswer? {
                let request = JobDocument(
                    job: Ledger.request(key, payload: payload).job, payload: payload, delay: .zero)
                return try await ledger.store.schedule([request]).first
            }
            #expect(try await enqueue("sql", payload) == "scheduled")
            #expect(try await schedule("sql", payload) == .duplicate(.scheduled), "before its payload is normalised")
            _ = try await ledger.store.normalise(try await ledger.store.due(atMost: 10), term: term)
            #expect(try await schedule("sql", payload) == .duplicate(.scheduled))
            #expect(try await ledger.claim(Ledger.request("sql", payload: payload), by: worker).word == "claimed")

            #expect(try await ledger.claim(Ledger.request("message", payload: payload), by: worker).word == "claimed")
            for other in others {
                #expect(try await enqueue("message", other) == "duplicate")
                #expect(try await schedule("message", other) == .duplicate(.running))
            }
            #expect(try await schedule("message", #"{"n":101,"s":"ü/"}"#) == .conflict("payload"))
        }
    }

    @Test("A job is stored in the backlog in any notation")
    func stored() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let requests = ([payload] + others + ["{}"]).map { Ledger.request("k", payload: $0) }
            let answers = try await ledger.store.store(requests, by: worker)
            #expect(answers.map(\.word) == ["parked", "parked", "parked", "conflict with test.do.v1"])
        }
    }
}
