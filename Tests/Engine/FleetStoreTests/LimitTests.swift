import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

extension Ledger {
    /// Requests units of one name.
    func take(
        _ first: Double, of name: String, wait: Duration = .zero, more: Double = 0,
        unused: Double = 0, by owner: WorkerEpoch
    ) async throws -> UnitsAnswer {
        let question = UnitsRequest(name: name, first: first, wait: wait, more: more, unused: unused)
        return try #require(try await store.takeUnits([question], by: owner).first)
    }

    /// Reports used and wanted permits of one name.
    func share(
        _ name: String, used: Int, wanted: Int, turn: Int64, by owner: WorkerEpoch
    ) async throws -> PermitsAnswer {
        let question = PermitsRequest(name: name, used: used, wanted: wanted)
        return try #require(try await store.sharePermits([question], turn: turn, by: owner).first)
    }

    /// From now on, each write to the table moves the time in this column an hour ahead.
    func addAnHour(to column: String, of table: String) async throws {
        try await pool.script(
            """
            create function later() returns trigger language plpgsql
            as $$ begin new.\(column) := new.\(column) + interval '1 hour'; return new; end $$;
            create trigger later before insert or update on \(table) for each row execute function later();
            """)
    }
}

extension UnitsAnswer {
    fileprivate var units: Double { if case .granted(let units, _, _) = self { units } else { 0 } }
    /// When the first unit is available, in seconds from now.
    fileprivate var ahead: Double? { if case .granted(_, let ahead, _) = self { ahead } else { nil } }
}

@Suite("Limits", .timeLimit(.minutes(30)))
struct LimitTests {
    @Test("A burst is available at once; further units are granted one after the other to all workers")
    func units() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            // So slow that the duration of the test does not matter.
            try await ledger.store.setLimit("n", rate: 0.0001, burst: 3)
            let first = try await ledger.take(2, of: "n", by: one)
            #expect(first.units == 2 && (first.ahead ?? 0) < -29_999)
            #expect(try await ledger.take(1, of: "n", by: two).units == 1)
            guard case .busy(let pause) = try await ledger.take(1, of: "n", by: one) else {
                Issue.record("more than the burst was available at once")
                return
            }
            #expect(pause > .seconds(9_000) && pause <= .seconds(10_000))
            let third = try await ledger.take(1, of: "n", wait: .seconds(10_100), by: one)
            #expect(third.units == 1 && abs(third.ahead ?? -10_000) < 1_000)
            let fourth = try await ledger.take(1, of: "n", wait: .seconds(20_100), by: two)
            #expect(fourth.units == 1 && abs((fourth.ahead ?? 0) - 10_000) < 1_000)
        }
    }

    @Test("Returned units are available to others, and a large request waits until enough units are available")
    func unused() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            try await ledger.store.setLimit("n", rate: 0.0001, burst: 3)
            #expect(try await ledger.take(3, of: "n", by: owner).units == 3)
            #expect(try await ledger.take(1, of: "n", unused: 2, by: owner).units == 1)
            #expect(try await ledger.take(1, of: "n", by: owner).units == 1)
            #expect(try await ledger.take(1, of: "n", by: owner).units == 0)
            // Returning more than the burst fills the bucket only up to the burst.
            #expect(try await ledger.take(0, of: "n", unused: 1_000, by: owner).units == 0)
            #expect(try await ledger.take(4, of: "n", by: owner).units == 0)
            let piece = try await ledger.take(10, of: "n", wait: .seconds(70_100), by: owner)
            #expect(piece.units == 10 && abs((piece.ahead ?? 0) + 30_000) < 1_000)
        }
    }

    @Test("A large request gets half of the available units, so that the next request gets some")
    func halves() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            try await ledger.store.setLimit("n", rate: 0.01, burst: 1_000)
            let first = try await ledger.take(1, of: "n", wait: .seconds(5), more: 10_000, by: one).units
            let second = try await ledger.take(1, of: "n", wait: .seconds(5), more: 10_000, by: two).units
            #expect(first == 500 && (250...300).contains(second))
            // No job waits, so only saved-up units are granted.
            try await ledger.store.setLimit("m", rate: 100, burst: 10)
            #expect(try await ledger.take(0, of: "m", more: 1_000, by: one).units == 5)
        }
    }

    @Test("A pattern limits each name separately, a name without a rule is unlimited, and an ended epoch gets nothing")
    func patterns() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            try await ledger.store.setLimit("host.*", rate: 0.01, burst: 1)
            for name in ["host.a", "host.b"] {
                #expect(try await ledger.take(1, of: name, by: owner).units == 1)
                #expect(try await ledger.take(1, of: name, by: owner).units == 0)
            }
            #expect(try await ledger.take(1, of: "other", by: owner) == .unlimited)
            try await ledger.bury(owner)
            #expect(try await ledger.take(1, of: "host.c", by: owner) == .fenced)
            #expect(try await ledger.share("host.c", used: 0, wanted: 1, turn: 1, by: owner) == .fenced)
        }
    }

    @Test("The buckets of a pattern are limited: further names share one, and full buckets are deleted")
    func bounded() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            try await ledger.pool.script(
                "create or replace function gaia.limit_names_max() returns integer language sql immutable as 'select 3'"
            )
            try await ledger.store.setLimit("host.*", rate: 0.001, burst: 1)
            for name in ["host.1", "host.2", "host.3", "host.4"] {
                #expect(try await ledger.take(1, of: name, by: owner).units == 1)
            }
            #expect(try await ledger.take(1, of: "host.5", by: owner).units == 0)
            #expect(try await ledger.count("gaia.limit_bucket") == 4)
            let term = try await ledger.store.beginTerm(name: "d")
            try await ledger.pool.script(
                "select fixture.age('limit used', '1 hour', array(select name from gaia.limit_bucket where name <> 'host.2'))"
            )
            try await ledger.store.retainRest(Retention(), term: term)
            #expect(try await ledger.count("gaia.limit_bucket") == 1)
            #expect(try await ledger.take(1, of: "host.5", by: owner).units == 1)
        }
    }

    @Test("A late report of an ended epoch does not give away the permit of the next one")
    func lateEpoch() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setLimit("n", rate: nil, concurrency: 1)
            let old = try await ledger.worker()
            let next = """
                select fixture.raise_epoch(2);
                select gaia.limit_share(id, epoch, 1, '{n}', '{0}', '{1}') from gaia.worker
                """
            _ = try await ledger.pool.overlap(next) {
                try await ledger.share("n", used: 0, wanted: 1, turn: 5, by: old)
            }
            #expect(try await ledger.share("n", used: 0, wanted: 1, turn: 1, by: ledger.worker("other")) == .share(0))
        }
    }

    @Test("Permits never exceed the limit, become free with the epoch, and are shared by demand")
    func permits() async throws {
        try await Ledger.with { ledger in
            let (one, two, three) = (
                try await ledger.worker("one"), try await ledger.worker("two"), try await ledger.worker("three")
            )
            // A report counts for a second. These count for the whole test.
            try await ledger.addAnHour(to: "told_at", of: "gaia.limit_permit")
            try await ledger.store.setLimit("n", rate: nil, concurrency: 10)
            #expect(try await ledger.share("n", used: 0, wanted: 15, turn: 1, by: one) == .share(10))
            #expect(try await ledger.share("n", used: 0, wanted: 4, turn: 1, by: two) == .share(0))
            // The other worker wants permits too, so a free one does not go to the worker that has most.
            #expect(try await ledger.share("n", used: 10, wanted: 15, turn: 2, by: one) == .share(6))
            #expect(try await ledger.share("n", used: 0, wanted: 4, turn: 2, by: two) == .share(0))
            #expect(try await ledger.share("n", used: 7, wanted: 12, turn: 3, by: one) == .share(6))
            #expect(try await ledger.share("n", used: 0, wanted: 4, turn: 3, by: two) == .share(3))
            #expect(try await ledger.share("n", used: 6, wanted: 12, turn: 2, by: one) == .late)
            #expect(try await ledger.share("n", used: 6, wanted: 12, turn: 4, by: one) == .share(6))
            #expect(try await ledger.share("n", used: 3, wanted: 4, turn: 4, by: two) == .share(4))
            #expect(try await ledger.share("n", used: 0, wanted: 1, turn: 1, by: three) == .share(0))
            try await ledger.bury(one)
            #expect(try await ledger.share("n", used: 0, wanted: 9, turn: 2, by: three) == .share(6))
            #expect(try await ledger.share("n", used: 0, wanted: 0, turn: 5, by: two) == .share(0))
            #expect(try await ledger.share("n", used: 6, wanted: 9, turn: 3, by: three) == .share(9))
            // An operator lowers the limit: running jobs continue, but no new one starts.
            try await ledger.store.setLimit("n", rate: nil, concurrency: 2)
            #expect(try await ledger.share("n", used: 9, wanted: 9, turn: 4, by: three) == .share(2))
            #expect(try await ledger.share("n", used: 0, wanted: 1, turn: 6, by: two) == .share(0))
        }
    }

    @Test("If there are more workers than permits, they take turns")
    func turns() async throws {
        try await Ledger.with { ledger in
            // A report counts for a second. These count for the whole test.
            try await ledger.addAnHour(to: "told_at", of: "gaia.limit_permit")
            var workers: [WorkerEpoch] = []
            for number in 1...3 { workers.append(try await ledger.worker("w\(number)")) }
            try await ledger.store.setLimit("n", rate: nil, concurrency: 1)
            var turn: Int64 = 0
            func ask(_ worker: Int, used: Int) async throws -> PermitsAnswer {
                turn += 1
                return try await ledger.share("n", used: used, wanted: 5, turn: turn, by: workers[worker])
            }
            #expect(try await ask(0, used: 0) == .share(1))
            #expect(try await ask(1, used: 0) == .share(0))
            #expect(try await ask(2, used: 0) == .share(0))
            #expect(try await ask(0, used: 1) == .share(0))
            #expect(try await ask(0, used: 0) == .share(0), "the others have waited for longer")
            #expect(try await ask(2, used: 0) == .share(0))
            #expect(try await ask(1, used: 0) == .share(1))
            #expect(try await ask(1, used: 0) == .share(0), "its turn is over")
            #expect(try await ask(2, used: 0) == .share(1))
            #expect(try await ask(2, used: 0) == .share(0))
            #expect(try await ask(0, used: 0) == .share(1))
        }
    }

    @Test("A closed name grants nothing until it opens again, and a shorter pause does not end a longer one")
    func closing() async throws {
        try await Ledger.with { ledger in
            let (store, owner) = (ledger.store, try await ledger.worker())
            try await store.setLimit("host.*", rate: 1_000)
            try await store.closeLimits([("host.a", .seconds(7_200)), ("other", .seconds(3_600))], reason: "429")
            try await store.closeLimits([("host.a", .seconds(3_600))], reason: "less")
            guard case .closed(let pause) = try await ledger.take(1, of: "host.a", by: owner) else {
                Issue.record("it is open")
                return
            }
            #expect(pause > .seconds(3_600))
            #expect(try await ledger.take(1, of: "host.b", by: owner).units == 1)
            #expect(try await Set(store.limitRules().closed.map(\.name)) == ["host.a", "other"])
            let listed = try #require(try await store.limits().first { $0.name == "host.a" })
            #expect(listed.reason == "429" && listed.closedUntil != nil)
            #expect(try await store.openLimit("host.a"))
            #expect(try await !store.openLimit("host.a"))
            #expect(try await ledger.take(1, of: "host.a", by: owner).units == 1)
        }
    }

    @Test("A closed name needs no rule, and gives a worker no more permits than it uses")
    func closedPermits() async throws {
        try await Ledger.with { ledger in
            let (store, owner) = (ledger.store, try await ledger.worker())
            try await store.setLimit("n", rate: nil, concurrency: 5)
            #expect(try await ledger.share("n", used: 0, wanted: 4, turn: 1, by: owner) == .share(4))
            try await store.closeLimits([("n", .seconds(3_600)), ("other", .seconds(3_600))], reason: "")
            for name in ["n", "other"] {
                guard case .closed = try await ledger.share(name, used: 1, wanted: 4, turn: 2, by: owner),
                    case .closed = try await ledger.take(1, of: name, by: owner)
                else {
                    Issue.record("\(name) is open")
                    return
                }
            }
            #expect(try await store.limits().first?.held == 1)
        }
    }

    @Test("A name is closed by any pattern that matches it, not only by the pattern of its rule")
    func closedByPattern() async throws {
        try await Ledger.with { ledger in
            let owner = try await ledger.worker()
            try await ledger.store.setLimit("host.a", rate: 1_000)
            try await ledger.store.closeLimits([("host.*", .seconds(3_600))], reason: "")
            guard case .closed = try await ledger.take(1, of: "host.a", by: owner) else {
                Issue.record("it is open")
                return
            }
        }
    }

    @Test("Parts of a limit can be changed, the burst follows the rate, and invalid limits are refused")
    func setting() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            try await store.setLimit("n", rate: 100)
            try await store.setLimit("n", rate: nil, concurrency: 4)
            #expect(try await store.limitRules().rules == [LimitRule(name: "n", rate: 100, burst: 10, concurrency: 4)])
            try await store.setLimit("n", rate: 2, burst: 30)
            // The same rate again keeps the burst.
            try await store.setLimit("n", rate: 2)
            #expect(try await store.limitRules().rules == [LimitRule(name: "n", rate: 2, burst: 30, concurrency: 4)])
            try await store.setLimit("n", rate: 0)
            #expect(try await store.limitRules().rules == [LimitRule(name: "n", concurrency: 4)])
            for (name, rate, burst, concurrency) in [
                ("n", nil, nil, 0), ("n", nil, 5.0, nil), ("n", -1, nil, nil), ("a b", 1, nil, nil), ("", 1, nil, nil),
                ("a*", 1, nil, nil), ("*.a", 1, nil, nil), (String(repeating: "x", count: 201), 1, nil, nil),
                ("m", .nan, nil, nil), ("m", nil, nil, 1_000_001), ("m", nil, nil, nil),
            ] as [(String, Double?, Double?, Int?)] {
                let error = await #expect(throws: PostgresError.self, "\(name) \(String(describing: rate))") {
                    try await store.setLimit(name, rate: rate, burst: burst, concurrency: concurrency)
                }
                #expect(error?.sqlState == "22023", "\(String(describing: error))")
                #expect(!LimitBound.isName(name) || ["n", "m"].contains(name))
            }
            #expect(try await store.removeLimit("n"))
            #expect(try await !store.removeLimit("n"))
        }
    }

    @Test("Only roles with a grant can set, close or use limits")
    func rights() async throws {
        try await Ledger.with { ledger in
            let role = "limits_\(UInt32.random(in: 0 ... .max))"
            try await ledger.pool.script("create role \(role); grant usage on schema gaia to \(role)")
            func attempt(_ sql: String) async -> String? {
                do {
                    try await ledger.pool.script("set role \(role); \(sql); reset role")
                    return nil
                } catch { return error.sqlState }
            }
            let calls = [
                "select gaia.limit_set('n', 1)", "select gaia.limit_close('n', interval '1 second')",
                "select gaia.limit_open('n')", "select gaia.limit_remove('n')",
            ]
            for call in calls + ["select * from gaia.limit_take(1, 1, '{}', '{}', '{}', '{}', '{}')"] {
                #expect(await attempt(call) == "42501", "\(call)")
            }
            try await ledger.pool.script(
                """
                reset role;
                grant execute on function gaia.limit_set, gaia.limit_close, gaia.limit_open, gaia.limit_remove to \(role)
                """)
            for call in calls { #expect(await attempt(call) == nil, "\(call)") }
            try await ledger.pool.script("reset role; drop owned by \(role); drop role \(role)")
        }
    }

    @Test("A claim is confirmed only while its token and epoch are current")
    func confirmation() async throws {
        try await Ledger.with { ledger in
            let (one, two) = (try await ledger.worker("one"), try await ledger.worker("two"))
            let held = try await ledger.own("k", by: one)
            let identity = Ledger.identity("k")
            #expect(try await ledger.store.confirmClaim(identity, token: held.token, by: one))
            #expect(try await !ledger.store.confirmClaim(identity, token: held.token + 1, by: one))
            #expect(try await !ledger.store.confirmClaim(identity, token: held.token, by: two))
            try await ledger.bury(one)
            #expect(try await !ledger.store.confirmClaim(identity, token: held.token, by: one))
            let next = try await ledger.own("k", by: two)
            #expect(try await ledger.store.confirmClaim(identity, token: next.token, by: two))
            _ = try await ledger.complete("k", next, .succeed(output: "1"))
            #expect(try await !ledger.store.confirmClaim(identity, token: next.token, by: two))
        }
    }
}
