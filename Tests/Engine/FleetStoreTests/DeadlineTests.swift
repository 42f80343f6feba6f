import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("When a deadline starts", .timeLimit(.minutes(30)))
struct DeadlineTests {
    private static let length: Duration = .seconds(3_600)

    @Test("A job has its whole deadline after a pause, and again after each retry")
    func pause() async throws {
        try await Ledger.with { ledger in
            let (store, worker) = (ledger.store, try await ledger.worker())
            _ = try await store.store([Ledger.request("k", deadline: Self.length)], by: worker)
            let picked = try await store.pick(Pick(subsystem: "test", types: nil, owner: worker, id: "p", wanted: 1))
            for _ in 0..<3 {
                let owned = try await ledger.own("k", by: worker)
                #expect(owned.remaining == Self.length)
                _ = try await ledger.complete("k", owned, .discard(JobFailure(.permanent, code: "no", message: "")))
                try await store.settle(picked.jobs.map(\.delivery), isPublished: true)
                _ = try await store.retry(Ledger.identity("k"))
            }
        }
    }

    @Test("A second attempt has only the rest of the deadline")
    func retry() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let first = try #require(
                try await ledger.claim(Ledger.request("k", deadline: Self.length), by: worker).ownership)
            let deadline = try #require(try await ledger.record("k").deadlineAt)
            _ = try await ledger.complete("k", first, .snooze(delay: .zero))
            try await ledger.own("k", by: worker)
            #expect(try await ledger.record("k").deadlineAt == deadline)
        }
    }

    @Test("A claim discards a job whose deadline has passed, and starts no attempt")
    func passed() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let first = try #require(
                try await ledger.claim(Ledger.request("k", deadline: Self.length), by: worker).ownership)
            _ = try await ledger.complete("k", first, .snooze(delay: .zero))
            try await ledger.pool.script("select fixture.expire('job deadline')")
            #expect(try await ledger.claim(Ledger.request("k"), by: worker).word == "ended as discarded")
            let record = try await ledger.record("k")
            #expect(record.attempt == 0 && record.errors.contains(#""code": "deadline""#))
        }
    }

    @Test("A claim that reached no handler does not start the deadline, and does not end one that has started")
    func disowned() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            _ = try await ledger.claim(Ledger.request("k", deadline: Self.length), by: worker)
            try await ledger.store.disown([Ledger.identity("k")], by: worker)
            #expect(try await ledger.record("k").deadlineAt == nil)
            _ = try await ledger.complete("k", ledger.own("k", by: worker), .snooze(delay: .zero))
            let deadline = try #require(try await ledger.record("k").deadlineAt)
            try await ledger.own("k", by: worker)
            try await ledger.store.disown([Ledger.identity("k")], by: worker)
            #expect(try await ledger.record("k").deadlineAt == deadline)
        }
    }
}
