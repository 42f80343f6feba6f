import FeatureTestKit
import FleetModel
import FleetTestKit
import Testing

@testable import UsabilityFeature

@Suite("Alerts", .wholeProduct, .timeLimit(.minutes(30)))
struct AlertTests {
    @Test("An alert escalates, is acknowledged and closed, and each step is one event")
    func life() async throws {
        try await TestSchool.use { school in
            try await school.record(school.events(.error, "ada", times: 5))
            try await school.tick()
            #expect(
                try await school.rows("select teacher, learner, alert_state from usability.struggling") == [
                    "kim,ada,open"
                ])
            try await school.run("select fixture.set_time('alert opened', now() - interval '3 minutes')")
            try await school.tick()
            #expect(try await school.answer("ada", "acknowledged"))
            try await school.record(school.events(.correct, "ada", ago: -1))
            #expect(try await school.answer("ada", "helped"))
            for late in ["acknowledged", "helped", "false_alarm"] { #expect(try await !school.answer("ada", late)) }
            #expect(
                try await school.rows("select topic from gaia.outbox order by id")
                    == ["open", "escalated", "acknowledged", "helped"].map { "class.7b.alert.\($0)" })
            try await school.run(
                """
                select fixture.set_time('alert created', now() - interval '9 minutes'),
                    fixture.set_time('alert closed', now() - interval '6 minutes');
                """)
            try await school.record(school.events(.correct, "ada", ago: 300))
            try await school.tick()
            #expect(try await school.rows("select intervention, outcome from usability.alert") == ["drew it,recovered"])
        }
    }

    @Test(
        "A teacher gets a limited number of alerts over all classes: first those not yet helped, then the most urgent")
    func budget() async throws {
        try await TestSchool.use { school in
            try await school.store.setClass("8a", teacher: "kim", alertsMax: 1)
            try await school.record(school.events(.help, "ada"))
            try await school.record(
                school.events(.error, "ben", times: 5) + school.events(.error, "cy", times: 7, in: "8a"))
            #expect(try await school.alerts() == ["ada,open", "ben,queued", "cy,queued"])
            try await school.answer("ada", "helped")
            try await school.record(school.events(.help, "ada", ago: -1))
            #expect(try await school.alerts() == ["ada,helped", "ada,open", "ben,queued", "cy,open"])
            // As if it were a guess: a request for help is never queued.
            try await school.run(
                "update usability.alert set state = 'queued', reasons = '[]' where has_asked and state = 'open'")
            try await school.record(school.events(.correct, "cy", ago: -1, in: "8a"))
            #expect(try await school.alerts() == ["ada,helped", "ada,queued", "ben,open", "cy,ended"])
        }
    }

    @Test("The threshold follows the budget as in the replay, and requests for help are free")
    func hourlyBudget() async throws {
        try await TestSchool.use { school in
            func alerted() async throws -> String {
                try await school.rows("select learner from usability.alert order by id").joined()
            }
            try await school.store.setClass("7b", budget: 14)
            try await school.record(school.events(.help, "h"))
            try await school.record(zip(["a", "b", "c", "d"], 5...).flatMap { school.events(.error, $0, times: $1) })
            #expect(try await alerted() == "hdcb")
            var replay = BudgetReplay(perHour: 14, alerts: [(0, false), (0, false), (0, false)])
            let (expected, room) = (
                Detector.rounded(replay.demand(at: 1_000_000).score), try await school.store.classes()[0]
            )
            #expect(expected == 0.825 && room.alertThreshold == expected && room.struggling == 5)

            try await school.record(school.events(.error, "one-bad-item", times: 9))
            #expect(try await alerted() == "hdcb")
            try await withThrowingDiscardingTaskGroup { group in
                for learner in ["w", "x", "y", "z"] {
                    var events = school.events(.hint, learner, times: 15)
                    for index in events.indices { events[index].item = "\(index)" }
                    group.addTask { [events] in try await school.record(events) }
                }
            }
            try await school.record(school.events(.help, "i"))
            #expect(try await alerted().count == 6)
            // Four alerts are allowed in 17 minutes.
            for (minutes, last) in [(10, "i"), (18, "a")] {
                try await school.run("select fixture.set_time('alert created', now() - interval '\(minutes) minutes')")
                try await school.record(school.events(.error, "a"))
                #expect(try await alerted().hasSuffix(last))
            }
        }
    }

    @Test("A stuck learner gets a card beyond the budget and in place of another, but a stuck class is no flood")
    func stuck() async throws {
        try await TestSchool.use { school in
            try await school.store.setClass("7b", alertsMax: 1, budget: 8)
            try await school.record(["ada", "ben", "cy"].flatMap { school.events(.error, $0, times: 5) })
            #expect(try await school.rows("select state from usability.alert order by id") == ["open", "queued"])
            let queued = try await school.rows("select learner from usability.alert where state = 'queued'")
            func getStuck(_ learners: [String]) async throws -> [String] {
                for learner in learners {
                    var events = school.events(.error, learner, times: 30, ago: -1)
                    for index in events.indices { events[index].answer = "same" }
                    try await school.record(events)
                }
                return try await school.rows(
                    "select state, is_stuck, count(*) from usability.alert group by 1, 2 order by 1, 2")
            }
            let few = try await getStuck(queued + ["di", "ed", "flo"])
            #expect(few == ["open,t,1", "queued,f,1", "queued,t,3"])
            var replay = BudgetReplay(perHour: 40, alerts: [(0, false), (0, true), (0, true), (0, true), (0, true)])
            try await school.store.setClass("7b", budget: 40)
            let demand = replay.demand(at: 0)
            #expect([Detector.rounded(demand.score), demand.stuck] == [0.9, 0.7])
            #expect(try await school.store.classes()[0].alertThreshold == 0.9)

            try await school.store.setClass("7b", budget: 8)
            let many = try await getStuck(["gus", "hal", "ida", "jo"])
            #expect(many == ["open,t,1", "queued,f,1", "queued,t,5"])
            replay = BudgetReplay(perHour: 8)
            for _ in 1...6 { replay.alerts.append((0, true)) }
            let last = replay.demand(at: 0)
            #expect(last.stuck == .infinity)
        }
    }

    @Test("Missed first tries raise an alert with their events, and count less if the class misses them too")
    func firstTries() async throws {
        try await TestSchool.use { school in
            func work(_ learner: String, in classID: String) -> [LearnerEvent] {
                (0..<16).reversed().map { step in
                    var event = school.events(
                        step % 2 == 0 ? .error : .correct, learner, ago: Int64(15 - step) * 60, in: classID)[0]
                    (event.item, event.skill) = ("\(step / 2)", "adding")
                    return event
                }
            }
            try await school.store.setClass("8a", budget: 100)
            try await school.record((1...5).flatMap { work("l\($0)", in: "8a") })
            try await school.record(work("ada", in: "8a") + work("ben", in: "7b"))
            let alerts = try await school.rows(
                """
                select learner, reasons #>> '{0,text}', jsonb_array_length(reasons #> '{0,events}') from usability.alert
                where learner < 'l' order by score desc, learner
                """)
            #expect(alerts == ["ben", "ada"].map { "\($0),missed the first try on 8 of the last 8 questions,8" })
        }
    }

    @Test("An alert gets stronger reasons, and an item that was only opened does not count as hard")
    func stronger() async throws {
        try await TestSchool.use { school in
            var opened = school.events(.attempt, "ada", ago: -20)[0]
            opened.item = "6"
            for events in [school.events(.error, "ada", times: 5), school.events(.help, "ada", ago: -1), [opened]] {
                try await school.record(events)
            }
            #expect(
                try await school.rows("select score, reasons #>> '{0,text}' from usability.alert") == [
                    "0.985,asked for help"
                ])
            #expect(try await school.rows("select item, struggled from usability.heat") == ["5,1"])
        }
    }

    @Test("After a false alarm, a learner needs new and stronger evidence")
    func falseAlarm() async throws {
        try await TestSchool.use { school in
            try await school.record(school.events(.error, "ada", times: 5))
            try await school.answer("ada", "false_alarm")
            try await school.run("select fixture.set_time('membership ended', 'epoch')")
            try await school.record(school.events(.error, "ada", times: 5, ago: -1))
            #expect(try await school.alerts() == ["ada,false_alarm"])
            try await school.record(school.events(.error, "ada", times: 2, ago: -2))
            #expect(try await school.alerts() == ["ada,false_alarm", "ada,open"])
            // The higher threshold must not put her ahead of others with the same evidence.
            try await school.record(school.events(.error, "ben", times: 5) + school.events(.error, "ben", times: 2))
            #expect(try await school.rows("select count(distinct score) from usability.member") == ["1"])
        }
    }

    @Test(
        "Undo restores the alert and the learner, unless there is a newer alert", arguments: ["helped", "false_alarm"])
    func undo(answer: String) async throws {
        try await TestSchool.use { school in
            let everything = "select * from usability.member, usability.alert"
            try await school.record(school.events(.error, "ada", times: 6))
            let before = try await school.rows(everything)
            try await school.answer("ada", answer)
            #expect(try await [school.answer("ada", "undo"), school.answer("ada", "undo")] == [true, false])
            #expect(try await school.rows(everything) == before)

            try await school.answer("ada", answer)
            try await school.record(school.events(.help, "ada", ago: -1))
            try await school.run("select usability.answer_alert(1, 'undo', 'kim')")
            #expect(try await school.alerts() == ["ada,ended", "ada,open"])
            try await school.answer("ada", "false_alarm")
            #expect(try await school.rows("select threshold_raise, helped_at from usability.member") == ["0,"])
        }
    }

    @Test("An item has the title that the learner saw, or else that of most others, and it is erased with the learner")
    func titles() async throws {
        try await TestSchool.use { school in
            for (learner, title, ago) in [
                ("ada", "new", 0), ("ada", "old", 600), ("ben", "new", 0), ("cy", "forged", 0),
            ] {
                var events = school.events(.attempt, learner, times: 2, ago: Int64(ago))
                for index in events.indices { events[index].title = title }
                try await school.record(events)
            }
            let query = "select usability.question('7b', 'fractions', '5', l) from unnest(array['ada', 'cy', null]) l"
            #expect(try await school.rows(query) == ["new", "forged", "new"])
            _ = try await school.store.forget("cy")
            #expect(try await school.rows(query) == ["new", "new", "new"])
            try await school.record(school.events(.help, "di"))
            let stored = try await school.rows("select reasons #>> '{0,events,0,question}' from usability.alert")
            #expect(stored == ["Question 5"])
        }
    }

    @Test("A learner in two classes has a state in each, and without a teacher an alert escalates at once")
    func twoClasses() async throws {
        try await TestSchool.use { school in
            try await school.record(
                school.events(.error, "ada", times: 3) + school.events(.error, "ada", times: 5, in: "club"))
            #expect(try await school.rows("select class, state from usability.alert") == ["club,escalated"])
            try await school.tick()
            #expect(
                try await school.rows(
                    "select class, learners #>> '{ada,state}', heat #>> '{0,struggled}' from usability.snapshot order by 1"
                )
                    == ["7b,some_trouble,0", "club,struggling,1"])
        }
    }

    @Test("A review finds a learner who has given up, unless the fleet is behind", arguments: [false, true])
    func review(isLate: Bool) async throws {
        try await TestSchool.use { school in
            try await school.record(school.events(.error, "ada", times: 4, ago: 120))
            #expect(try await school.rows("select state from usability.member") == ["system_slow"])
            // As if the events had arrived in time.
            try await school.run(
                """
                update usability.member set history = overlay(history placing int8send(0) from 1);
                select fixture.set_time('class began work', now() - interval '1 hour')
                """)
            try await school.store.review(enqueuedAt: WallClock.milliseconds - (isLate ? 100_000 : 0))
            #expect(
                try await school.rows("select state from usability.member") == [isLate ? "system_slow" : "struggling"])
        }
    }

    @Test("While no worker runs, one review waits and teachers see that the system is slow")
    func stalled() async throws {
        try await TestSchool.use { school in
            try await school.tick()
            #expect(try await school.rows("select from gaia.job").isEmpty)
            try await school.record(school.events(.correct, "ada"))
            try await school.tick()
            try await school.run("select fixture.age('usability review', '1 minute')")
            try await school.tick()
            #expect(try await school.rows("select type from gaia.job") == ["usability.review.v1"])
            #expect(try await school.rows("select state from usability.learner_state") == ["system_slow"])
            try await school.store.review(enqueuedAt: WallClock.milliseconds)
            #expect(try await school.rows("select state from usability.learner_state") == ["working"])
        }
    }

    @Test("The database computes the times of a cohort as the detector does, and new answers are compared with them")
    func cohort() async throws {
        try await TestSchool.use { school in
            func answer(_ learner: String, _ time: Int, ago: Int64 = 0) -> LearnerEvent {
                var event = school.events(.correct, learner, ago: ago)[0]
                event.durationMs = time
                return event
            }
            let times = [8_000, 9_000, 10_000, 12_000, 15_000, 900_000]
            try await school.record(times.map { answer("l\($0)", $0) })
            try await school.store.review(enqueuedAt: WallClock.milliseconds)
            let expected = try #require(AnswerTimes(milliseconds: times))
            #expect(
                try await school.rows(
                    "select abs(median - \(expected.median)) + abs(deviation - \(expected.deviation)) < 1e-9 from usability.cohort"
                ) == ["t"])
            try await school.record((1...8).map { answer("ada", 10_000, ago: $0) } + [answer("ada", 65_000)])
            #expect(
                try await school.rows("select reason from usability.member where learner = 'ada'") == [
                    "6 times slower than usual, and slower than others"
                ])
        }
    }
}
