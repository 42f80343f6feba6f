import FeatureTestKit
import FleetModel
import FleetTestKit
import FoundationEssentials
import TestSupport
import Testing

@testable import UsabilityFeature

/// A learner whose clock the test moves.
private struct Script {
    var detector = Detector()
    var now: Milliseconds = 1_800_000_000_000
    var threshold = Detector.thresholdDefault
    var workingSince: Milliseconds? = 0
    var cohort: AnswerTimes?
    var demand = Detector.Demand()
    var item: String? = "1", skill: String?
    private(set) var alerts = 0
    private(set) var signals: [Signal] = []

    var state: LearnerState { detector.state }
    var kinds: [Signal.Kind] { signals.map(\.kind) }

    /// Each answer and target is a new one, unless `content` is given.
    mutating func act(
        _ kind: LearnerEvent.Kind, times: Int = 1, after seconds: Double = 5, content: String? = nil, waitMs: Int? = nil
    ) {
        for _ in 0..<times {
            now += Milliseconds(seconds * 1_000)
            var event = LearnerEvent(
                kind, id: "e", at: Date(milliseconds: now), classID: "c", learner: "l", lesson: "l", item: item)
            (event.answer, event.target) = (content ?? "\(now)", content ?? "\(now)")
            (event.durationMs, event.waitMs) = (Int(seconds * 1_000), waitMs)
            event.skill = skill
            detector.history.add(event, cohort: cohort)
            wait(0)
        }
    }

    /// Works on new items, each with these actions and then a right answer.
    mutating func solve(_ count: Int, after actions: [LearnerEvent.Kind] = []) {
        for _ in 0..<count {
            if item != nil { item = "\(now)" }
            for kind in actions + [.correct] { act(kind, after: 15) }
        }
    }

    mutating func wait(_ seconds: Milliseconds) {
        now += seconds * 1_000
        let assessment = detector.assess(at: now, threshold: threshold, demand: demand, workingSince: workingSince)
        signals = assessment.signals
        if assessment.change == .raiseAlert { alerts += 1 }
    }
}

@Suite("The struggle detector", .wholeProduct)
struct DetectorTests {
    @Test(
        "Right retries do not hide missed first tries, but right first tries end the episode",
        arguments: [[LearnerEvent.Kind.error, .error, .error, .hint], [.error], [.hint]], [true, false])
    func retries(actions: [LearnerEvent.Kind], hasItems: Bool) {
        var learner = Script()
        if !hasItems { learner.item = nil }
        learner.solve(6, after: actions)
        #expect(learner.alerts == 1)
        learner.solve(18, after: actions)
        #expect(learner.signals.map(\.text) == ["missed the first try on 10 of the last 10 questions"])
        learner.solve(8)
        #expect(learner.state == .working && learner.alerts == 1)
    }

    /// The right answers before, what the learner does again and again, the seconds for each action, and the answer.
    static let drops: [(Int, [LearnerEvent.Kind], Double, String?)] = [
        (20, [.error], 1, "same"), (20, [.error], 30, "same"), (0, [.error], 20, "same"), (20, [.error], 15, nil),
        (20, [.error, .correct], 15, nil), (5, [.error, .error, .error, .hint, .correct], 20, nil),
        (200, [.error, .error, .error, .hint, .correct], 3, nil),
        (20, [.error, .error, .error, .hint, .correct], 30, nil),
    ]

    @Test("A sharp drop gets one alert within three minutes, although the budget is used up", arguments: drops)
    func drop(before: Int, actions: [LearnerEvent.Kind], seconds: Double, answer: String?) {
        var learner = Script()
        learner.demand = Detector.Demand(score: .infinity, stuck: Detector.thresholdMax)
        learner.solve(before)
        learner.item = "hard"
        learner.detector.endedAt = learner.now
        let steps = Int(180 / seconds)
        for step in 1...3 * steps {
            let action = actions[(step - 1) % actions.count]
            learner.act(action, after: seconds, content: answer)
            if action == .correct { learner.item = "\(step)" }
            if step == steps { #expect(learner.alerts == 1 && learner.kinds.first == .stuck) }
        }
        #expect(learner.alerts == 1 && learner.state == .struggling)
    }

    @Test(
        "In a hard app, a learner who begins to need three wrong answers and a hint is plainly stuck",
        arguments: [5.0, 15, 20])
    func dropInHardApp(seconds: Double) {
        var learner = Script()
        learner.demand = Detector.Demand(score: .infinity, stuck: Detector.thresholdMax)
        for _ in 0..<8 {
            learner.solve(1, after: [.error, .error, .error])
            learner.solve(1, after: [.error])
            learner.solve(1)
        }
        #expect(learner.alerts == 0)
        let actions: [LearnerEvent.Kind] = [.error, .error, .error, .hint, .correct]
        for step in 0..<Int(180 / seconds) {
            learner.item = "hard \(step / 5)"
            learner.act(actions[step % 5], after: seconds)
        }
        #expect(learner.alerts == 1)
        for step in 200..<400 {
            learner.item = "hard \(step / 5)"
            learner.act(actions[step % 5], after: seconds)
        }
        #expect(learner.kinds == [.firstTries])
    }

    @Test("A good but slow learner is stuck with the first miss after a bad question", arguments: [30.0, 40])
    func slowDrop(seconds: Double) {
        var learner = Script()
        learner.demand = Detector.Demand(score: .infinity, stuck: Detector.thresholdDefault)
        for _ in 0..<4 {
            learner.solve(1, after: [.error])
            learner.solve(4)
        }
        learner.item = "hard"
        let actions: [LearnerEvent.Kind] = [.error, .error, .error, .hint, .correct]
        for action in actions { learner.act(action, after: seconds) }
        #expect(learner.alerts == 0)
        learner.item = "next"
        learner.act(.error, after: seconds)
        #expect(learner.alerts == 1 && learner.kinds.first == .stuck)
    }

    @Test("What is usual for a learner is no drop, but being stuck again after help is one")
    func noDrop() {
        var learner = Script()
        learner.solve(30, after: [.error, .error, .error, .hint])
        #expect(learner.kinds == [.firstTries])
        learner.demand = Detector.Demand(score: .infinity, stuck: Detector.thresholdMax)
        learner.item = "hard"
        learner.act(.error, times: 12, after: 15, content: "same")
        #expect(learner.signals.first?.text == "12 wrong answers on 1 question, far more than usual")
        (learner.detector.clearedAt, learner.detector.hasAlert) = (learner.now, false)
        let alerts = learner.alerts
        learner.act(.error, times: 12, after: 15, content: "same")
        #expect(learner.alerts == alerts + 1)
    }

    @Test("A learner who misses one first try in four gets no alert")
    func ordinary() {
        var learner = Script()
        for _ in 0..<80 {
            learner.solve(1, after: [.error, .hint, .error])
            learner.solve(3)
        }
        #expect(learner.alerts == 0 && learner.state == .working)
    }

    @Test("After help or a long break, an alert needs three new misses", arguments: [true, false])
    func newMisses(isHelped: Bool) {
        var learner = Script()
        learner.solve(20, after: [.error])
        if isHelped { learner.detector.clearedAt = learner.now }
        learner.wait(isHelped ? 0 : 86_400)
        learner.wait(180)
        learner.solve(2, after: [.error])
        #expect(learner.alerts == 1)
        learner.solve(1, after: [.error])
        #expect(learner.alerts == 2)
    }

    @Test("Misses on the current skill count more")
    func skills() {
        let rates = ["adding", "dividing"].map { skill in
            var learner = Script()
            learner.skill = "adding"
            learner.solve(4, after: [.error])
            learner.skill = skill
            learner.solve(1)
            return learner.detector.history.firstTries.missRate
        }
        #expect(rates[0] > rates[1])
    }

    @Test("An episode has one alert, and the next one waits for the cool-down unless the learner asks")
    func episodes() {
        var learner = Script()
        let states = (1...5).map { _ in
            learner.act(.error)
            return learner.state
        }
        #expect(states == [.working, .working, .someTrouble, .someTrouble, .struggling])
        learner.act(.error, times: 30)
        learner.act(.correct)
        #expect(learner.state == .working && learner.alerts == 1)
        learner.act(.error, times: 5)
        #expect(learner.state == .struggling && learner.alerts == 1)
        var asking = learner
        asking.act(.help)
        learner.wait(180)
        #expect(learner.alerts == 2 && asking.alerts == 2)
    }

    @Test(
        "Each signal needs enough events, and none of these alone raises an alert",
        arguments: [
            (LearnerEvent.Kind.click, 4, Signal.Kind.rapidClicks), (.undo, 4, .undoLoop), (.hint, 2, .helpDensity),
            (.error, 2, .identicalRetries),
        ])
    func signals(_ kind: LearnerEvent.Kind, _ count: Int, _ signal: Signal.Kind) {
        var learner = Script()
        learner.act(kind, times: count - 1, after: 0.3, content: "same")
        #expect(learner.kinds == [])
        learner.act(kind, after: 0.3, content: "same")
        #expect(learner.signals.first { $0.kind == signal }?.events.count == count)
        learner.act(kind, times: kind == .error ? 1 : 50, after: 0.3, content: "same")
        #expect(learner.alerts == 0)
    }

    @Test("A level holds until the score is well below where it began")
    func hysteresis() {
        var learner = Script()
        learner.act(.hint, times: 3, after: 30)
        #expect(learner.state == .working)
        learner.act(.hint, after: 25)
        learner.act(.click, after: 40)
        #expect(learner.state == .someTrouble && learner.signals.map(\.events.count) == [3])
        learner.act(.click, after: 30)
        #expect(learner.state == .working)
    }

    @Test("An answer is slow only if it is slow for the learner and for the item", arguments: [10, 60], [10, 60])
    func latency(own: Int, others: Int) {
        var learner = Script()
        learner.cohort = AnswerTimes(milliseconds: [900, 950, 1_000, 1_100, 90_000].map { $0 * others })
        learner.act(.correct, times: 8, after: Double(own))
        learner.act(.correct, after: 60)
        #expect(learner.kinds == (own == 10 && others == 10 ? [.latency] : []))
    }

    @Test("Silence and leaving count only while the class works", arguments: [true, false], [true, false])
    func silence(classWorks: Bool, leaves: Bool) {
        var learner = Script()
        learner.act(.error, times: 4)
        if leaves { learner.act(.leave) }
        learner.workingSince = classWorks ? 0 : nil
        learner.wait(100)
        #expect(
            learner.kinds == (classWorks ? [.errorStreak, leaves ? .leaving : .idle] : leaves ? [] : [.errorStreak]))
        #expect(learner.alerts == (classWorks ? 1 : 0))
        learner.wait(500)
        #expect(learner.state == .away)
    }

    @Test("A request for help lasts while the learner waits or does other items")
    func request() {
        var learner = Script()
        learner.act(.help)
        learner.item = "2"
        learner.act(.correct)
        learner.wait(900)
        #expect(learner.state == .struggling)
        learner.item = "1"
        learner.act(.correct)
        #expect(learner.state == .working && learner.alerts == 1)
    }

    @Test("Two events are too few for an alert, also with the lowest threshold")
    func evidence() {
        var learner = Script()
        learner.threshold = 0.5
        learner.act(.error, times: 2, content: "same")
        learner.wait(100)
        #expect(learner.kinds.count == 3 && learner.state == .someTrouble)
    }

    @Test("A slow app explains repeats and clicks, but not different wrong answers")
    func slowApp() {
        var learner = Script()
        learner.act(.click, times: 8, after: 0.2, content: "submit")
        learner.act(.error, times: 8, content: "same", waitMs: 4_000)
        #expect(learner.state == .systemSlow && learner.alerts == 0)
        learner.wait(60)
        #expect(learner.state == .working)
        learner.act(.error, times: 5, waitMs: 4_000)
        #expect(learner.alerts == 1)
    }

    @Test("A slow app does not end a struggle, but leaving does")
    func held() {
        var learner = Script()
        learner.act(.error, times: 4, content: "same")
        learner.act(.click, waitMs: 9_000)
        #expect(learner.state == .struggling)
        learner.act(.leave)
        learner.wait(90)
        #expect(learner.state == .away)
    }

    @Test("Fuzz: a history is small, survives storage, and does not depend on the order of its events")
    func historyFuzz() async throws {
        try await Fuzz.check("histories", 100) { random in
            let events = (0..<Int.random(in: 0..<120, using: &random)).map { index in
                // One visit to each item.
                let at = Date(milliseconds: 1_000 * .random(in: 1...100, using: &random) + Milliseconds(index))
                var event = LearnerEvent(
                    random.pick(LearnerEvent.Kind.allCases), id: "e", at: at, classID: "c", learner: "l", lesson: "l",
                    item: "\(index % 30)")
                (event.answer, event.waitMs) = (random.pick([nil, "a", "b"]), random.chance(oneIn: 50) ? 5_000 : nil)
                event.durationMs = random.pick([nil, 0, 1, 5_000, LearnerEvent.durationMsMax])
                return event
            }
            var (one, other) = (Detector(), LearnerHistory())
            for event in events { one.history.add(event, cohort: AnswerTimes(median: 1, deviation: 0)) }
            for event in events.shuffled(using: &random) {
                other.add(event, cohort: AnswerTimes(median: 1, deviation: 0))
            }
            try Fuzz.demand(one.history == LearnerHistory(bytes: other.bytes) && other.bytes.count < 1_700, "\(events)")
            let assessment = one.assess(at: 300_000, workingSince: 0)
            try Fuzz.demand((0...1).contains(assessment.score) && assessment.signals.count <= 3, "\(assessment)")
        }
    }
}
