import FleetModel
import PostgresClient

/// A learner in a class: a row of `usability.member` that this transaction has locked.
struct Member: Equatable {
    struct ID: Hashable, Comparable {
        let classID, learner: String

        static func < (left: ID, right: ID) -> Bool { (left.classID, left.learner) < (right.classID, right.learner) }
    }

    let id: ID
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

    /// Reads a row of `SQL.membersLock`.
    init(_ row: PostgresRow) throws {
        func time(_ column: Int) throws -> Milliseconds { try row.get(column, as: PostgresTimestamp.self).milliseconds }
        id = try ID(classID: row.get(0), learner: row.get(1))
        (name, lesson, item) = try (row.get(2), row.get(3), row.get(4))
        detector.history = LearnerHistory(bytes: try row.get(5))
        (detector.state, detector.since) = try (LearnerState(rawValue: row.get(6)) ?? .working, time(7))
        (score, reason) = try (row.get(8), row.get(9))
        (detector.hasAlert, detector.endedAt, detector.clearedAt) = try (row.get(10), time(11), time(12))
        (threshold, raise) = try (row.get(13), row.get(15))
        demand = try Detector.Demand(score: row.get(16), stuck: row.get(17))
        workingSince = try row.get(14, as: PostgresTimestamp?.self)?.milliseconds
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

    /// The parameters of `SQL.membersAdd` and `SQL.membersLock`. All transactions lock in this order, so they cannot deadlock.
    static func parameters(_ ids: some Sequence<ID>, assumesConsent: Bool) -> [PostgresValue] {
        let sorted = Set(ids).sorted()
        return [.textArray(sorted.map(\.classID)), .textArray(sorted.map(\.learner)), .bool(assumesConsent)]
    }

    /// Writes members and their alerts.
    static func save(_ members: [Member], on session: PostgresSession) async throws {
        if members.isEmpty { return }
        func times(_ time: (Detector) -> Milliseconds) -> PostgresValue {
            .timestampArray(members.map { PostgresTimestamp(milliseconds: time($0.detector)) })
        }
        func texts(_ text: (Member) -> String?) -> PostgresValue { .textArray(members.map(text)) }
        let columns: [PostgresValue] = [
            texts(\.id.classID), texts(\.id.learner), texts(\.name), texts(\.lesson), texts(\.item),
            times(\.history.activeAt), .bytesArray(members.map(\.detector.history.bytes)),
            texts(\.detector.state.rawValue), times(\.since), .doubleArray(members.map(\.score)), texts(\.reason),
            .boolArray(members.map(\.detector.hasAlert)), times(\.endedAt),
            .boolArray(members.map(\.strugglesWithItem)),
        ]
        // The highest scores get what is left of a budget.
        let decided = members.filter { $0.decision != nil }.sorted { $0.score > $1.score }
        var statements = [(SQL.membersSave, columns)] + decided.compactMap(\.alertStatement)
        let opening = members.filter { $0.decision?.change != nil || $0.decision?.isStuck == true || $0.asks }
        let classes = opening.map(\.id.classID)
        if !classes.isEmpty { statements.append((SQL.alertsOpen, [.textArray(classes)])) }
        try await session.pipeline(statements)
    }

    private var strugglesWithItem: Bool {
        guard detector.state == .struggling, let lesson, let item else { return false }
        return detector.history.hasTrouble(lesson: lesson, item: item)
    }

    private var alertStatement: (PostgresStatement, [PostgresValue])? {
        guard let decision else { return nil }
        let key: [PostgresValue] = [.text(id.classID), .text(id.learner)]
        if decision.change == .endAlert {
            return (SQL.alertEnd, key + [.text(detector.state == .away ? "left" : "recovered")])
        }
        let reasons = decision.signals.map { signal in
            JSONValue.object([
                "signal": .string(signal.kind.rawValue), "text": .string(signal.text),
                "strength": .number(signal.strength),
                "events": .array(
                    signal.events.map { .object(["at": .number(Double($0.at)), "kind": .string($0.kind.name)]) }),
            ])
        }
        return (
            decision.change == nil ? SQL.alertUpdate : SQL.alertRaise, key + [.text(JSONValue.array(reasons).text())]
        )
    }
}
