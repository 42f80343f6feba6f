import FleetModel
import PostgresClient

/// A learner in a class: a row of `usability.member` that this transaction has locked.
struct Member: Equatable {
    struct ID: Hashable, Comparable {
        let classID, learner: String

        static func < (left: ID, right: ID) -> Bool { (left.classID, left.learner) < (right.classID, right.learner) }
    }

    let id: ID
    /// Its ctid, which cannot change while it is locked.
    private let rowID: String
    var detector = Detector()
    private var name, lesson, item, reason: String?
    private var score: Double
    private let threshold, raise: Double
    private let demand: Detector.Demand
    private let workingSince: Milliseconds?
    /// The last assessment, if it raises, strengthens or ends an alert.
    private var decision: Detector.Assessment?
    /// Whether a new event is a request for help. An alert must show that, even if its score does not rise.
    private var asks = false

    init(_ row: SQL.MembersLockRow) {
        id = ID(classID: row.classID, learner: row.learner)
        rowID = row.rowID
        (name, lesson, item) = (row.name, row.lesson, row.item)
        detector.history = LearnerHistory(bytes: row.history)
        (detector.state, detector.since) = (LearnerState(rawValue: row.state) ?? .working, row.since.milliseconds)
        (score, reason) = (row.score, row.reason)
        detector.hasAlert = row.hasAlert
        (detector.endedAt, detector.clearedAt) = (row.endedAt.milliseconds, row.clearedAt.milliseconds)
        (threshold, raise) = (row.threshold, row.thresholdRaise)
        demand = Detector.Demand(score: row.scoreNeeded, stuck: row.stuckNeeded)
        workingSince = row.workingSince?.milliseconds
    }

    mutating func add(_ event: LearnerEvent, cohort: AnswerTimes?, difficulty: Double?) {
        if event.at.milliseconds >= detector.history.activeAt {
            (name, item) = (event.name ?? name, event.item ?? (event.lesson == lesson ? item : nil))
            lesson = event.lesson
        }
        asks = asks || event.kind == .help
        name = name ?? event.name
        detector.history.add(event, cohort: cohort, difficulty: difficulty)
    }

    mutating func assess(at now: Milliseconds, detects: Bool) {
        let assessment = detector.assess(
            at: now, threshold: threshold, raise: raise, demand: demand, workingSince: workingSince, detects: detects)
        let isWorse = assessment.score > score || assessment.isStuck && assessment.signals[0].text != reason
        if assessment.change != nil || detector.hasAlert && isWorse && !assessment.signals.isEmpty {
            decision = assessment
        }
        (score, reason) = (assessment.score, assessment.signals.first?.text)
        if asks, assessment.signals.contains(where: { $0.kind == .helpRequest }) { decision = assessment }
    }

    /// Locks and reads the members who have given consent. All transactions lock in the same order, so they cannot deadlock.
    ///
    /// - Parameter addsNew: whether to add those that do not exist yet.
    static func lock(_ ids: some Sequence<ID>, assumesConsent: Bool, addsNew: Bool) -> PostgresQuery<[Member]> {
        let sorted = Set(ids).sorted()
        let (classes, learners) = (sorted.map(\.classID), sorted.map(\.learner))
        let lock = SQL.membersLock(classes: classes, learners: learners, assumesConsent: assumesConsent)
            .map { rows in rows.map(Member.init) }
        guard addsNew else { return lock }
        return lock.after(SQL.membersAdd(classes: classes, learners: learners, assumesConsent: assumesConsent))
    }

    /// Writes members and their alerts.
    static func save(_ members: [Member], on session: PostgresSession) async throws {
        if members.isEmpty { return }
        func times(_ time: (Detector) -> Milliseconds) -> [PostgresTimestamp] {
            members.map { PostgresTimestamp(milliseconds: time($0.detector)) }
        }
        let save = SQL.membersSave(
            rowIDs: members.map(\.rowID), names: members.map(\.name),
            lessons: members.map(\.lesson), items: members.map(\.item), activeAt: times(\.history.activeAt),
            histories: members.map(\.detector.history.bytes), states: members.map(\.detector.state.rawValue),
            since: times(\.since), scores: members.map(\.score), reasons: members.map(\.reason),
            hasAlert: members.map(\.detector.hasAlert), endedAt: times(\.endedAt),
            classes: members.map(\.id.classID), learners: members.map(\.id.learner),
            struggles: members.map(\.strugglesWithItem))
        // The highest scores get what is left of a budget.
        let decided = members.filter { $0.decision != nil }.sorted { $0.score > $1.score }
        var statements = [save] + decided.compactMap(\.alertStatement)
        let opening = members.filter { $0.decision?.change != nil || $0.decision?.isStuck == true || $0.asks }
        let classes = opening.map(\.id.classID)
        if !classes.isEmpty { statements.append(SQL.alertsOpen(classes: classes)) }
        try await session.execute(PostgresQuery<[Int]>.all(statements))
    }

    private var strugglesWithItem: Bool {
        guard detector.state == .struggling, let lesson, let item else { return false }
        return detector.history.hasTrouble(lesson: lesson, item: item)
    }

    private var alertStatement: PostgresQuery<Int>? {
        guard let decision else { return nil }
        if decision.change == .endAlert {
            let outcome = detector.state == .away ? "left" : "recovered"
            return SQL.alertEnd(classID: id.classID, learner: id.learner, outcome: outcome)
        }
        let reasons = decision.signals.map { signal in
            JSONValue.object([
                "signal": .string(signal.kind.rawValue), "text": .string(signal.text),
                "strength": .number(signal.strength),
                "events": .array(
                    signal.events.map { .object(["at": .number(Double($0.at)), "kind": .string($0.kind.name)]) }),
            ])
        }
        let text = JSONValue.array(reasons).text()
        return decision.change == nil
            ? SQL.alertUpdate(classID: id.classID, learner: id.learner, reasons: text)
            : SQL.alertRaise(classID: id.classID, learner: id.learner, reasons: text)
    }
}
