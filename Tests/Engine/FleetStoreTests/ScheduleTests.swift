import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("Schedules")
struct ScheduleTests {
    private func schedule(
        _ every: String, zone: String = "UTC", catchUp: CronCatchUp = .skip
    ) throws -> CronSchedule {
        CronSchedule(
            name: "n", expression: try CronExpression(every), zone: zone, type: "test.do.v1", payload: "{}",
            catchUp: catchUp)
    }

    /// Sets the next tick, handles all due ticks, and returns the jobs and the next tick.
    private func run(_ ledger: Ledger, from start: String, term: Int64) async throws -> (keys: [String], next: String) {
        try await ledger.pool.script("select fixture.set_time('next tick', \(start))")
        for _ in 0..<200 {
            let due = try await ledger.store.dueTicks(atMost: 10)
            if due.isEmpty { break }
            for tick in due { _ = try await ledger.store.handle(tick, term: term) }
        }
        let keys = try await ledger.pool.execute(
            PostgresStatement(name: "test-keys", sql: "select key from gaia.job order by key")
        ).map { try $0.get(0, as: String.self) }
        return (keys, try #require(try await ledger.store.schedules().first?.nextAt))
    }

    @Test("A tick creates one job, due at once, however many dispatchers handle it")
    func once() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.store.put(try schedule("@yearly", catchUp: .last))
            try await ledger.pool.script("select fixture.set_time('next tick', date_trunc('minute', now()))")
            let ticks = try await ledger.store.dueTicks(atMost: 10)
            let tick = try #require(ticks.first)
            let made = try await withThrowingTaskGroup(of: Bool.self) { group in
                for _ in 0..<8 { group.addTask { try await !ledger.store.handle(tick, term: term).isEmpty } }
                return try await group.reduce(into: 0) { $0 += $1 ? 1 : 0 }
            }
            #expect(made == 1)
            let due = try await ledger.store.due(atMost: 10)
            #expect(due.count == 1 && due[0].job.key.hasPrefix("cron/n/2"))
            #expect(try await ledger.store.dueTicks(atMost: 10).isEmpty)
        }
    }

    @Test("Correcting a stored step that is too large keeps the due ticks")
    func correctedStep() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.pool.script("select fixture.add_schedule('n', '*/90 * * * *', date_trunc('hour', now()))")
            let answer = try await ledger.store.put(try schedule("0 * * * *", catchUp: .last))
            #expect(answer.isChanged && answer.skipped == 0)
            #expect(try await ledger.store.schedules().first?.expression == "0 * * * *")
            #expect(try await ledger.store.dueTicks(atMost: 10).count == 1)
        }
    }

    @Test("A deposed leader creates no job")
    func deposed() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let old = try await ledger.store.beginTerm(name: "old")
            _ = try await ledger.store.beginTerm(name: "young")
            try await ledger.store.put(try schedule("* * * * *"))
            try await ledger.pool.script("select fixture.expire('next tick')")
            for tick in try await ledger.store.dueTicks(atMost: 10) {
                #expect(try await ledger.store.handle(tick, term: old).isEmpty)
            }
            #expect(try await ledger.store.due(atMost: 10).isEmpty)
        }
    }

    @Test(
        "Of missed ticks, none, the last or all create a job, as configured, and the others are recorded",
        arguments: [(CronCatchUp.skip, 0), (.last, 1), (.all, 6)])
    func missed(_ catchUp: CronCatchUp, _ expected: Int) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            // Every ten minutes, with the last tick about five minutes ago, whatever the time is now.
            let clock = PostgresStatement(name: "test-minute", sql: "select extract(minute from now())::int4")
            let minute: Int32 = try await ledger.pool.execute(clock).single().get(0)
            try await ledger.store.put(try schedule("\((minute + 5) % 10)-59/10 * * * *", catchUp: catchUp))
            let start = "date_trunc('minute', now()) - interval '55 minutes'"
            let (keys, _) = try await run(ledger, from: start, term: term)
            #expect(keys.count == expected)
            let skipped = try await ledger.store.skippedTicks(of: "n")
            #expect(skipped.map(\.reason) == Array(repeating: .missed, count: 6 - expected))
            #expect(try await ledger.store.dueTicks(atMost: 10).isEmpty)
        }
    }

    /// Berlin time: 2024-03-31 02:00 to 03:00 does not exist, and 2024-10-27 02:00 to 03:00 occurs twice.
    @Test(
        "A change to or from summer time neither loses nor repeats a tick, and hourly schedules follow the real time",
        arguments: [
            ("30 2 * * *", "2024-03-30 01:30Z", ["2024-03-30T01:30Z", "2024-03-31T01:30Z", "2024-04-01T00:30Z"]),
            ("30 2 * * *", "2024-10-26 00:30Z", ["2024-10-26T00:30Z", "2024-10-27T00:30Z", "2024-10-28T01:30Z"]),
            (
                "0 * * * *", "2024-10-26 23:00Z",
                ["2024-10-26T23:00Z", "2024-10-27T00:00Z", "2024-10-27T01:00Z", "2024-10-27T02:00Z"]
            ),
            ("0 * * * sat", "2024-10-26 21:00Z", ["2024-10-26T21:00Z", "2024-11-01T23:00Z", "2024-11-02T00:00Z"]),
            ("0 * * * *", "2024-03-31 00:00Z", ["2024-03-31T00:00Z", "2024-03-31T01:00Z", "2024-03-31T02:00Z"]),
        ])
    func clocks(_ every: String, _ start: String, _ ticks: [String]) async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.store.put(try schedule(every, zone: "Europe/Berlin", catchUp: .all))
            try await ledger.pool.script("select fixture.set_time('next tick', '\(start)')")
            for _ in ticks {
                for tick in try await ledger.store.dueTicks(atMost: 10) {
                    _ = try await ledger.store.handle(tick, term: term)
                }
            }
            let keys = try await ledger.pool.execute(
                PostgresStatement(name: "test-keys", sql: "select key from gaia.job order by key")
            ).map { try $0.get(0, as: String.self) }
            #expect(keys == ticks.map { "cron/n/\($0)" })
        }
    }

    @Test("The error for an invalid schedule that was written by hand names it, so that it can be paused")
    func unfit() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            try await ledger.store.put(try schedule("* * * * *"))
            for damage in ["expression = '* * 31 feb *'", "type = 'nonsense'"] {
                try await ledger.pool.script("update gaia.cron set next_at = now(), \(damage)")
                let error = await #expect(throws: InvalidSchedule.self) { try await ledger.store.dueTicks(atMost: 10) }
                #expect(error?.name == "n")
            }
        }
    }

    @Test("An unknown time zone is refused, and a schedule can be paused, resumed and removed")
    func life() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let store = ledger.store
            for (zone, closest) in [
                ("Mars/Base", nil), ("Europe/Berln", "Europe/Berlin"), ("europe/berlin", "Europe/Berlin"),
                ("Berlin", "Europe/Berlin"),
            ] {
                let error = await #expect(throws: UnknownZone.self) {
                    try await store.put(try schedule("@daily", zone: zone))
                }
                #expect(error?.closest == closest)
            }
            try await store.put(try schedule("@daily", zone: "Europe/Berlin"))
            #expect(try await store.pauseSchedule("n", true))
            try await ledger.pool.script("select fixture.expire('next tick')")
            #expect(try await store.dueTicks(atMost: 10).isEmpty)
            #expect(try await store.pauseSchedule("n", false))
            #expect(try await store.dueTicks(atMost: 10).count == 1)
            #expect(try await store.removeSchedule("n"))
            #expect(try await !store.removeSchedule("n"))
        }
    }
}

@Suite("Enqueueing by SQL")
struct SQLEnqueueTests {
    private func enqueue(_ ledger: Ledger, _ arguments: String) async throws -> String {
        try await ledger.pool.execute(
            PostgresStatement(name: "test-\(arguments.hashValue)", sql: "select gaia.enqueue(\(arguments))")
        ).single().get(0)
    }

    @Test("A job enqueued in a transaction exists after the commit, and does not after a rollback")
    func transactional() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            struct Undo: Error {}
            await #expect(throws: Undo.self) {
                try await ledger.pool.withTransaction { session in
                    try await session.script("select gaia.enqueue('test.do.v1', '{}', 'k')")
                    throw Undo()
                }
            }
            #expect(try await ledger.store.due(atMost: 10).isEmpty)
            #expect(try await enqueue(ledger, "'test.do.v1', '{}', 'k'") == "scheduled")
            #expect(try await ledger.store.due(atMost: 10).map(\.job.key) == ["k"])
            #expect(try await enqueue(ledger, "'test.do.v1', '{}', 'k'") == "duplicate")
        }
    }

    @Test("A job from SQL is published with its normalised payload and claimed like any other")
    func sealed() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            let worker = try await ledger.worker()
            _ = try await enqueue(ledger, #"'test.do.v1', '{"zebra": 1, "a": {"c": [1, 2.50], "b": "ä"}}', 'k'"#)
            let canonical = #"{"a":{"b":"ä","c":[1,2.50]},"zebra":1}"#
            // Nobody can claim it before that, but another payload is already a conflict.
            #expect(try await ledger.claim(Ledger.request("k", payload: canonical), by: worker).word == "parked")
            #expect(
                try await ledger.claim(Ledger.request("k", payload: #"{"a":1}"#), by: worker).word
                    == "conflict with test.do.v1")
            let found = try await ledger.store.due(atMost: 10)
            #expect(try await ledger.store.normalise(found, term: term - 1).isEmpty)
            #expect(try await ledger.store.due(atMost: 10).map(\.needsNormalising) == [true])
            // The returned jobs can be published at once, with the payloads that are now stored.
            for due in [try await ledger.store.normalise(found, term: term), try await ledger.store.due(atMost: 10)] {
                #expect(due.map(\.needsNormalising) == [false])
                #expect(due.map { String(decoding: $0.job.payload, as: UTF8.self) } == [canonical])
            }
            // Another dispatcher has normalised it, so it must be read again.
            #expect(try await ledger.store.normalise(found, term: term).isEmpty)
            #expect(try await ledger.claim(Ledger.request("k", payload: canonical), by: worker).word == "claimed")
        }
    }

    @Test("An invalid job fails in the caller's transaction with the reason")
    func refused() async throws {
        let jobs: [(String, String)] = [
            ("'Bad', '{}', 'k'", "22023"), ("'ordered.do.v1', '{}', 'k'", "22023"), ("'test.do', '{}', 'k'", "22023"),
            ("'test.do.v1', '[]', 'k'", "22023"), ("'test.do.v1', '{}', ''", "22023"),
            ("'test.do.v1', '{}', repeat('k', 201)", "22023"), ("'test.do.v1', '{}', E'a\\nb'", "22023"),
            ("'test.do.v1', '{}', 'k', max_attempts => 1001", "22023"),
            ("'test.do.v1', '{}', 'k', delay => interval '-1 s'", "22023"),
            ("'test.do.v1', '{}', 'k', backoff => 'now and then'", "22023"),
            ("'test.do.v1', '{}', 'k', backoff => 'fixed 1s 2s'", "22023"),
            ("'test.do.v1', '{\"other\": 1}', 'taken'", "23505"), ("'test.other.v1', '{}', 'taken'", "23505"),
        ]
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            _ = try await enqueue(ledger, "'test.do.v1', '{}', 'taken'")
            for (arguments, state) in jobs {
                let error = await #expect(throws: PostgresError.self) { try await enqueue(ledger, arguments) }
                #expect(error?.sqlState == state, "\(arguments)")
            }
        }
    }

    @Test("A job from SQL that cannot run is discarded with the reason, and does not hold up others")
    func flawed() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            let term = try await ledger.store.beginTerm(name: "d")
            let worker = try await ledger.worker()
            // Two days exceed the longest pause. Release 0.1.0 has no check for that, and can have stored such a job.
            try await ledger.pool.script(
                "create or replace function gaia.check_backoff(backoff text) returns void language sql as ''")
            _ = try await enqueue(ledger, "'test.do.v1', '{}', 'flawed', backoff => 'fixed 2d'")
            _ = try await enqueue(ledger, "'test.do.v1', '{}', 'sound', backoff => 'fixed 5s'")
            let sealed = try await ledger.store.normalise(try await ledger.store.due(atMost: 10), term: term)
            #expect(sealed.map(\.job.key) == ["sound"])
            let due = try await ledger.store.due(atMost: 10)
            #expect(Set(due.map(\.job.key)) == ["flawed", "sound"])
            #expect(due.first { $0.job.key == "sound" }?.job.backoff == .fixed(.seconds(5)))
            let result = try #require(
                try await ledger.claim(Ledger.request("flawed", payload: "{}"), by: worker).result)
            #expect(result.state == .discarded && result.error?.contains("fixed 2d") == true)
            #expect(try await ledger.claim(Ledger.request("sound", payload: "{}"), by: worker).word == "claimed")
        }
    }

    @Test("A delay, a deadline and other options apply to a job from SQL")
    func options() async throws {
        try await Ledger.with { (ledger: Ledger) async throws -> Void in
            _ = try await enqueue(
                ledger,
                """
                'test.do.v1', '{}', 'k', delay => interval '1 hour', reply_to => 'r', correlation_id => 'c',
                subject => 's', max_attempts => 3, deadline => interval '1 minute', backoff => 'fixed 1s'
                """)
            #expect(try await ledger.store.due(atMost: 10).isEmpty)
            let record = try await ledger.record("k")
            #expect((record.state, record.attemptsMax) == ("scheduled", 3))
            #expect((record.replyTo, record.correlationID, record.subject) == ("r", "c", "s"))
            #expect(try await ledger.lines("select deadline::text from fixture.job") == ["00:01:00"])
            #expect(record.deadlineAt == nil && record.backoff == "fixed 1s" && record.producer == "sql")
        }
    }
}
