import FeatureTestKit
import FleetModel
import FleetTestKit
import FoundationEssentials
import Testing

@testable import UsabilityFeature

@Suite("Events in partitions and in a hypertable", .wholeProduct, .timeLimit(.minutes(30)))
struct StorageContractTests {
    @Test("Repeated, late and unordered events are stored and counted once", arguments: TestSchool.Storage.available)
    func repeats(_ storage: TestSchool.Storage) async throws {
        try await TestSchool.use(storage) { school in
            try await school.store.setClass("7b", budget: 1_000)
            let late = school.events(.error, "ben", times: 9, ago: 6 * 86_400)
            let events = late + (1...20).flatMap { school.events(.error, "l\($0)", times: 5) }
            let stored = try await withThrowingTaskGroup(of: Int.self) { group in
                for _ in 0..<8 { group.addTask { try await school.record((events + late).shuffled()).stored } }
                return try await group.reduce(0, +)
            }
            #expect(stored == 109)
            #expect(try await school.record(events) == RecordOutput(repeated: 109))
            #expect(try await school.rows("select count(*) from usability.event") == ["109"])
            #expect(
                try await school.rows(
                    "select count(*) > 1 from pg_inherits where inhparent = 'usability.event'::regclass") == ["t"])
            #expect(try await school.rows("select learners, struggled from usability.heat") == ["21,21"])
            #expect(
                try await school.rows(
                    "select count(*), min(jsonb_array_length(reasons #> '{0,events}')) from usability.alert") == [
                        "20,5"
                    ])
        }
    }

    @Test("Old days are dropped, but not while a query reads them", arguments: TestSchool.Storage.available)
    func retention(_ storage: TestSchool.Storage) async throws {
        try await TestSchool.use(storage) { school in
            try await school.record(
                school.events(.error, "old", ago: 5 * 86_400) + school.events(.error, "new", ago: 86_400))
            try await school.run("select fixture.set_time('usability pruned', 'epoch')")
            var settings = UsabilitySettings()
            settings.retentionDays = 2
            let store = UsabilityStore(pool: school.store.pool, settings)
            try await store.pool.withTransaction { reader in
                try await reader.script("select * from usability.event")
                try await store.review(enqueuedAt: WallClock.milliseconds)
            }
            #expect(try await school.rows("select count(*) from usability.event") == ["2"])
            try await store.review(enqueuedAt: WallClock.milliseconds)
            #expect(
                try await school.rows(
                    "select learner from usability.event union all select learner from usability.progress") == [
                        "new", "new",
                    ])
        }
    }

    @Test("Two learners of a class can be forgotten at the same time")
    func forgetTogether() async throws {
        try await TestSchool.use { school in
            try await school.record(school.events(.help, "zoe") + school.events(.help, "ben"))
            try await school.tick()
            try await school.run("select usability.set_consent('ben', false); delete from usability.event")
            _ = try await school.store.pool.overlap("select usability.forget('ben', 100)") {
                try await school.store.forget("zoe")
            }
            #expect(try await school.rows("select distinct learners from usability.snapshot") == ["{}"])
        }
    }

    @Test("Events are stored if retention deletes their learner at the same time")
    func returningLearner() async throws {
        try await TestSchool.use { school in
            try await school.record(school.events(.error, "zoe"))
            let events = school.events(.error, "zoe")
            let output = try await school.store.pool.overlap("delete from usability.member") {
                try await school.record(events)
            }
            #expect(output == RecordOutput(stored: 1))
        }
    }

    @Test(
        "After a learner is forgotten, no table names them and nothing new is stored",
        arguments: TestSchool.Storage.available)
    func forget(_ storage: TestSchool.Storage) async throws {
        try await TestSchool.use(storage) { school in
            let events =
                ["7b", "8a"].flatMap { school.events(.error, "zoe", times: 5, in: $0) } + school.events(.help, "ben")
            let rating = RateParameters(
                app: "a", classID: "7b", learner: "zoe", lesson: "l", rating: 2, comment: "hard")
            try await school.record(events)
            for _ in 1...2 { #expect(try await school.store.rate(rating, id: "r")) }
            #expect(try await school.rows("select rating, comment from usability.rating") == ["2,hard"])
            try await school.tick()
            let counts = try await school.store.forget("zoe")
            #expect(counts["events"] == 10 && counts["ratings"] == 1 && counts["memberships of classes"] == 2)
            #expect(try await school.store.forget("zoe") == ["events": 0])
            #expect(try await school.record(events) == RecordOutput(repeated: 1, withheld: 10))
            #expect(try await !school.store.rate(rating, id: "r2"))
            let naming = """
                select tablename from pg_tables
                where case when schemaname in ('gaia', 'usability')
                    then query_to_xml(format('select t::text from %I.%I t', schemaname, tablename), false, false, '')::text like '%zoe%' end
                """
            #expect(try await school.rows(naming) == [])
            #expect(try await school.alerts() == ["ben,open"])
        }
    }

    @Test("If consent is required, nothing is stored before it is given")
    func consent() async throws {
        try await TestSchool.use { school in
            var settings = UsabilitySettings()
            settings.requiresConsent = true
            let strict = TestSchool(store: UsabilityStore(pool: school.store.pool, settings))
            try await strict.store.grantConsent("ada")
            #expect(
                try await strict.record(["ada", "ben"].flatMap { school.events(.help, $0) })
                    == RecordOutput(stored: 1, withheld: 1))
            #expect(try await school.rows("select learner from usability.member") == ["ada"])
        }
    }

    @Test("Numbers as ids, fractions of milliseconds, and empty, long or cut texts are accepted")
    func lenient() throws {
        let json = #"""
            {"id": 5, "at": "2026-01-31T08:00:00Z", "kind": "error", "class": 7, "learner": 17, "lesson": 1.10, "item": "", "session": null,
            "name": "a\ud83d", "answer": [1], "target": "\#(String(repeating: "x", count: 999))", "duration_ms": 12.59, "wait_ms": -1}
            """#
        let event = try PayloadCoding.decode(LearnerEvent.self, from: Array(RawJSON(json).text.utf8))
        try event.validate()
        #expect(
            [event.learner, event.lesson, event.item, event.name, event.answer] == [
                "17", "1.10", nil, "a\u{FFFD}", "[1]",
            ])
        #expect(event.durationMs == 12 && event.waitMs == nil)
    }

    @Test("An invalid event is rejected with its reason, and the rest of its batch is stored")
    func invalid() async throws {
        let changes = [
            (#"{"kind": "yawn"}"#, "'kind' must be one of attempt,"),
            (#"{"at": "2999-01-01T00:00:00Z"}"#, "'at' is in the future"),
            (#"{"at": "2019-01-01T00:00:00Z"}"#, "'at' is more than 7 days ago"),
            (#"{"at": 17}"#, "'at': must be an RFC 3339"),
            (#"{"class": "7.#"}"#, "'class' must have"), (#"{"learner": [7]}"#, "'learner' is not of type string"),
            (#"{"answer": "\u0000"}"#, "'answer' must have"),
            (#"{"wait_ms": "long"}"#, "'wait_ms' is not of type number"),
        ]
        try await TestSchool.use { school in
            let good = try RawJSON(PayloadCoding.encode(school.events(.correct, "ada")[0]))
            let events = try changes.map { try good.setting(RawJSON($0.0)).text } + ["null", good.text]
            let payload = #"{"app": "a", "events": [\#(events.joined(separator: ","))]}"#
            let output = try await school.store.record(
                PayloadCoding.decode(RecordParameters.self, from: Array(payload.utf8)))
            try #require(output.stored == 1 && output.rejected == changes.count + 1)
            for (index, change) in changes.enumerated() {
                #expect(output.problems[index].hasPrefix("events[\(index)]: \(change.1)"))
            }
            let large = RecordParameters(
                app: "a", events: Array(repeating: school.events(.click, "ada")[0], count: 100_000))
            #expect(throws: InvalidParameters.self) { try large.validate() }
            let zeros = #"{"app": "a", "events": \#([Int](repeating: 0, count: 2_001))}"#
            #expect(throws: InvalidParameters.self) {
                try PayloadCoding.decode(RecordParameters.self, from: Array(zeros.utf8))
            }
        }
    }
}
