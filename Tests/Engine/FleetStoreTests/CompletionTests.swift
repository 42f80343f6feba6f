import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

private let failure = JobFailure(.transient, code: "t", message: "later")

@Suite("Completions")
struct CompletionTests {
    @Test("An outdated token cannot write any outcome")
    func stale() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let old = try await ledger.own("k", by: worker)
            let fresh = try await ledger.own("k", by: worker)
            for settlement in [
                Settlement.succeed(output: "0"), .discard(failure), .markIndeterminate(failure), .handBack,
                .retry(failure, delay: .zero, spendsAttempt: true),
            ] {
                #expect(try await ledger.complete("k", old, settlement) == .fenced)
                let record = try await ledger.record("k")
                #expect(
                    (record.state, record.token, record.attempt, record.errors) == ("running", fresh.token, 1, "[]"))
            }
            #expect(try await ledger.scheduledJob("k") == nil)
            let stranger = Completion(
                identity: Ledger.identity("none"), owner: WorkerEpoch(worker: 1, epoch: 1), token: 1, attempt: 1,
                settlement: .succeed(output: "1"))
            #expect(try await ledger.store.complete([stranger], worker: "w") == [.fenced])
        }
    }

    @Test("If the answer to a completion is lost, the repeated call finds the completion and its waiters")
    func repeated() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.claim(Ledger.request("k", replyTo: "r"), by: other)
            let first = try await ledger.complete("k", owned, .succeed(output: "1"))
            guard case .settled(.some, 1, let waiters) = first, waiters.count == 1 else {
                Issue.record("\(first)")
                return
            }
            #expect(try await ledger.complete("k", owned, .succeed(output: "1")) == first)
            #expect(
                try await ledger.complete("k", owned, .discard(failure)) == .fenced,
                "another outcome than the one written is not ours")
            #expect(try await ledger.record("k").errors == "[]")
        }
    }

    @Test("Answers have the order of the batch, whether settled or fenced")
    func mixed() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            var completions: [Completion] = []
            for number in 0..<20 {
                let owned = try await ledger.own("k\(number)", by: worker)
                completions.append(
                    Completion(
                        identity: Ledger.identity("k\(number)"), owner: worker,
                        token: owned.token + (number % 3 == 0 ? 5 : 0),
                        attempt: 1,
                        settlement: .succeed(output: "\(number)"), place: owned.place))
            }
            let answers = try await ledger.store.complete(completions.reversed(), worker: "w")
            #expect(answers.reversed().map { $0 == .fenced } == (0..<20).map { $0 % 3 == 0 })
        }
    }

    @Test("If a job has very many errors, the first ones and the last one are kept")
    func manyErrors() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let worker = try await ledger.worker()
            for number in 1...60 {
                let owned = try await ledger.own("k", by: worker)
                let failure = JobFailure(.transient, code: "t", message: "error \(number).")
                _ = try await ledger.complete("k", owned, .retry(failure, delay: .zero, spendsAttempt: false))
            }
            let errors = try await ledger.record("k").errors
            for number in [1, 12, 60] { #expect(errors.contains("error \(number).")) }
            for number in [2, 11] { #expect(!errors.contains("error \(number).")) }
        }
    }

    @Test("A retry is scheduled for its time, and costs an attempt unless it was throttled")
    func retry() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            #expect(
                try await ledger.complete("k", owned, .retry(failure, delay: .seconds(3_000), spendsAttempt: true))
                    == .settled(finishedAt: nil, attempt: 1, waiters: []))
            var row = try #require(try await ledger.scheduledJob("k"))
            #expect((row.reason, row.worker) == ("retry", nil))
            #expect((2_000_000...3_000_000).contains(row.due))
            try await ledger.passTime(of: "k")
            let next = try await ledger.own("k", by: worker)
            #expect(next.attempt == 2)
            #expect(
                try await ledger.complete("k", next, .retry(failure, delay: .seconds(1_500), spendsAttempt: false))
                    == .settled(finishedAt: nil, attempt: 1, waiters: []))
            row = try #require(try await ledger.scheduledJob("k"))
            #expect((500_000...1_500_000).contains(row.due), "the row's time is the later one's")
            try await ledger.passTime(of: "k")
            #expect(try await ledger.own("k", by: worker).attempt == 2)
        }
    }

    @Test("A retry replaces a scheduled recheck, and the waiters keep waiting")
    func retryOverRecheck() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: worker)
            _ = try await ledger.claim(Ledger.request("k", replyTo: "r"), by: other)
            #expect(
                try await ledger.complete("k", owned, .retry(failure, delay: .seconds(600), spendsAttempt: true))
                    == .settled(finishedAt: nil, attempt: 1, waiters: []))
            let row = try #require(try await ledger.scheduledJob("k"))
            #expect((row.reason, row.worker, row.epoch) == ("retry", nil, nil))
            #expect(try await ledger.waiters("k").count == 1)
        }
    }

    @Test("A job that is returned can be claimed at once, and costs no attempt")
    func handBack() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: worker)
            #expect(
                try await ledger.complete("k", owned, .handBack) == .settled(finishedAt: nil, attempt: 0, waiters: []))
            let next = try await ledger.own("k", by: other)
            #expect((next.attempt, next.token) == (1, 2))
        }
    }

    @Test("An indeterminate job is final, and a repeat gets that result")
    func doubt() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            let owned = try await ledger.own("k", by: worker)
            guard case .settled(.some, 1, _) = try await ledger.complete("k", owned, .markIndeterminate(failure)) else {
                Issue.record("not settled")
                return
            }
            #expect(try await ledger.claim(Ledger.request("k"), by: worker).result?.state == .indeterminate)
        }
    }

    @Test("Only answered waiters are deleted; the recheck stays while others wait")
    func answered() async throws {
        try await Ledger.with { ledger in
            let (worker, other) = (try await ledger.worker(), try await ledger.worker())
            let owned = try await ledger.own("k", by: worker)
            for reply in ["r1", "r2"] { _ = try await ledger.claim(Ledger.request("k", replyTo: reply), by: other) }
            guard case .settled(_, _, let waiters) = try await ledger.complete("k", owned, .succeed(output: "1")) else {
                Issue.record("not settled")
                return
            }
            #expect(Set(waiters.map(\.replyTo)) == ["r1", "r2"])
            #expect(try await ledger.scheduledJob("k")?.reason == "recheck", "the recheck stays until all are answered")
            try await ledger.store.answered(waiters)
            #expect(try await ledger.waiters("k").isEmpty)
            #expect(try await ledger.scheduledJob("k") == nil)
        }
    }

    /// Each job is completed by its owner while a repeat arrives at another worker. The repeat must get the result in one of two
    /// ways: it finds the job finished, or the completion finds it as a waiter.
    @Test("200 repeats race the completion of their jobs, and each gets the result")
    func parkAgainstCompletion() async throws {
        try await Ledger.with { ledger in
            let (owner, other) = (try await ledger.worker("owner"), try await ledger.worker("other"))
            let keys = (0..<200).map { "key-\($0)" }
            let claims = try await ledger.store.claim(keys.map { Ledger.request($0) }, by: owner)
            let tokens = Dictionary(uniqueKeysWithValues: zip(keys, claims.map { $0.ownership?.token ?? -1 }))
            let places = Dictionary(uniqueKeysWithValues: zip(keys, claims.map { $0.ownership?.place }))
            let steady = RetryLoop(initial: .milliseconds(1), cap: .milliseconds(20), limit: testTimeout)
            struct Side: Sendable {
                var answered: Set<String> = []
                var parked: Set<String> = []
                var completed: Set<String> = []
            }
            let all = try await withThrowingTaskGroup(of: Side.self) { group in
                // Batches of different sizes and orders, to cover many interleavings.
                var parks = keys.shuffled()[...]
                var ends = keys.shuffled()[...]
                while !parks.isEmpty || !ends.isEmpty {
                    let (park, end) = (Array(parks.prefix(.random(in: 1...4))), Array(ends.prefix(.random(in: 1...4))))
                    (parks, ends) = (parks.dropFirst(park.count), ends.dropFirst(end.count))
                    group.addTask {
                        let answers = try await steady {
                            try await ledger.store.classify(park.map { Ledger.request($0, replyTo: "r") }, by: other)
                        }
                        var side = Side()
                        for (key, answer) in zip(park, answers) {
                            if answer.result != nil {
                                side.answered.insert(key)
                            } else if answer.word == "parked" {
                                side.parked.insert(key)
                            }
                        }
                        return side
                    }
                    group.addTask {
                        let completions = end.map {
                            Completion(
                                identity: Ledger.identity($0), owner: owner, token: tokens[$0] ?? -1, attempt: 1,
                                settlement: .succeed(output: "1"), place: places[$0] ?? nil)
                        }
                        var side = Side()
                        for (key, answer) in zip(
                            end, try await steady { try await ledger.store.complete(completions, worker: "owner") })
                        {
                            guard case .settled(_, _, let waiters) = answer else { continue }
                            side.completed.insert(key)
                            if !waiters.isEmpty { side.answered.insert(key) }
                        }
                        return side
                    }
                }
                return try await group.reduce(into: Side()) { all, side in
                    all.answered.formUnion(side.answered)
                    all.parked.formUnion(side.parked)
                    all.completed.formUnion(side.completed)
                }
            }
            #expect(all.completed.count == 200)
            let forgotten = Set(keys).subtracting(all.answered)
            #expect(forgotten.isEmpty, "parked \(all.parked.count), forgotten: \(forgotten.sorted())")
        }
    }

    @Test("The result of a job that is resolved while the leader reads due results is published")
    func resolvedDuringRead() async throws {
        try await Ledger.with { ledger in
            let term = try await ledger.store.beginTerm(name: "d")
            let failure = JobFailure(.unsafe, code: "u", message: "")
            _ = try await ledger.complete("k", ledger.own("k", by: ledger.worker()), .markIndeterminate(failure))
            // The view stops the leader after it has taken its snapshot.
            try await ledger.pool.script(
                """
                select gaia.publish_now('test', 'k');
                alter table gaia.leader rename to real_leader;
                create view gaia.leader as select * from gaia.real_leader where pg_advisory_xact_lock(7)::text = ''
                """)
            let resolving = "select pg_advisory_xact_lock(7), gaia.resolve('test', 'k', 'succeeded', '1')"
            let due = try await ledger.pool.overlap(resolving) {
                try await ledger.store.dueResults(atMost: 10, term: term)
            }
            try await ledger.store.published(due.map { ($0, nil) }, term: term)
            #expect(try await ledger.store.dueResults(atMost: 10, term: term).map(\.result?.state) == [.succeeded])
        }
    }

    /// How many statements are waiting for a lock.
    private static func blocked(_ ledger: Ledger) async throws -> Int64 {
        let statement = PostgresStatement(
            name: "test-blocked",
            sql: """
                select count(*) from pg_stat_activity
                where datname = current_database() and wait_event_type = 'Lock'
                """)
        return try await ledger.pool.execute(statement).single().get(0)
    }

    @Test("A repeat that arrives during the completion waits for it and finds the job finished")
    func completionFirst() async throws {
        try await Ledger.with { ledger in
            let (owner, other) = (try await ledger.worker("owner"), try await ledger.worker("other"))
            let owned = try await ledger.own("k", by: owner)
            let parking = try await ledger.pool.withTransaction { session in
                try await session.script(
                    """
                    update gaia.job set state = 'succeeded', output = '7', finished_at = now()
                    where key = 'k' and token = \(owned.token)
                    """)
                let parking = Task { try await ledger.store.classify([Ledger.request("k", replyTo: "r")], by: other) }
                try await eventually("the parking to wait") { try await Self.blocked(ledger) == 1 }
                return parking
            }
            #expect(try await parking.value.first?.result?.output == "7")
            #expect(try await ledger.waiters("k").isEmpty)
        }
    }

    @Test("A completion that comes while a repeat is being parked waits for that and answers the repeat")
    func repeatFirst() async throws {
        try await Ledger.with { ledger in
            let (owner, other) = (try await ledger.worker("owner"), try await ledger.worker("other"))
            let owned = try await ledger.own("k", by: owner)
            let (parking, ending) = try await ledger.pool.withTransaction { session in
                // The same waiter in an open transaction blocks the repeat after it has read the job and before it commits.
                try await session.script(
                    "select fixture.add_waiter('k', 'r', 'k')")
                let parking = Task { try await ledger.store.classify([Ledger.request("k", replyTo: "r")], by: other) }
                try await eventually("the parking to wait") { try await Self.blocked(ledger) == 1 }
                let ending = Task { try await ledger.complete("k", owned, .succeed(output: "7")) }
                try await eventually("both to wait") { try await Self.blocked(ledger) == 2 }
                try await session.script("select fixture.lose_waiters()")
                return (parking, ending)
            }
            #expect(try await parking.value.first?.word == "parked")
            guard case .settled(_, _, let waiters) = try await ending.value else {
                Issue.record("not settled")
                return
            }
            #expect(waiters == [Waiter(identity: Ledger.identity("k"), replyTo: "r", correlationID: "k")])
        }
    }
}
