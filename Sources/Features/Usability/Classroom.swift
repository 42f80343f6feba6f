import FleetModel
import PostgresClient

/// What a teacher's page shows of a class. Each ``Classroom/View`` fills only the lists that it needs.
struct Classroom: Sendable {
    enum View {
        case now
        case history(before: Int64, alertsMax: Int)
        case learner(String)
        case snapshot(PostgresTimestamp)
    }

    struct Learner: Sendable {
        /// The learner's alert, the most urgent first. The view `usability.learner_state` has the same words.
        enum Card: String, CaseIterable { case asked, stuck, open, acknowledged, queued }

        let id: String
        fileprivate(set) var name: String
        let question, reason: String?
        let state: LearnerState
        let card: Card?
        let score: Double

        init(id: String, name: String, question: String?, state: String, card: String?, score: Double, reason: String?)
        {
            (self.id, self.name, self.question) = (id, name, question)
            self.state = LearnerState(rawValue: state) ?? .working
            self.card = card.flatMap { Card(rawValue: $0) }
            (self.score, self.reason) = (score, reason)
        }
    }

    struct Event: Sendable, Decodable {
        /// In ISO 8601 and UTC.
        let at: String
        let kind: String
        let question, answer, target: String?
        let durationMs: Int?

        private enum CodingKeys: String, CodingKey {
            case at, kind, question, answer, target
            case durationMs = "duration_ms"
        }
    }

    struct Reason: Sendable, Decodable {
        let text: String
        let events: [Event]
    }

    /// A row of `usability.alert`.
    struct Alert: Sendable {
        let id: Int64
        let learner: String
        fileprivate(set) var name: String
        let question: String?
        let state: String
        let score: Double
        let createdAt: PostgresTimestamp
        /// When the learner last got help.
        let helpedAt: PostgresTimestamp?
        let teacher, intervention, outcome: String?
        let reasons: [String]
        /// The reasons with their events. Empty in long lists.
        let evidence: [Reason]
        let hasAsked, isStuck: Bool
    }

    /// A row of `usability.heat`.
    struct Heat: Sendable {
        let lesson, question: String
        let learners, struggled: Int
    }

    /// How the learners have rated a lesson.
    struct Rating: Sendable {
        let lesson: String
        let count: Int
        let mean: Double
        let comments: [String]
    }

    struct OtherClass: Sendable {
        let id, title: String
        let waiting: Int
    }

    let id, title: String
    let teacher: String?
    let isFleetSlow: Bool
    /// Learners: all, those who are not away, and those whose app is slow.
    let learnerCount, presentCount, delayedCount: Int
    /// Alerts that are not closed: those for the feed, and those that wait for room in it.
    let activeCount, queuedCount: Int
    /// The time that it shows.
    var at: PostgresTimestamp
    var nextSnapshot: PostgresTimestamp?
    var learners: [Learner] = []
    var alerts: [Alert] = []
    var events: [Event] = []
    var heat: [Heat] = []
    var ratings: [Rating] = []
    /// The teacher's other classes with open alerts.
    var elsewhere: [OtherClass] = []

    /// Adds the id to a name that two learners have. A learner can choose her name, and must not pass for another.
    fileprivate mutating func tellNamesakesApart() {
        let all = learners.map { ($0.name, Set([$0.id])) } + alerts.map { ($0.name, Set([$0.learner])) }
        let shared = Dictionary(all) { $0.union($1) }.filter { $0.value.count > 1 }
        for (index, learner) in learners.enumerated() where shared[learner.name] != nil {
            learners[index].name += " (\(learner.id))"
        }
        for (index, alert) in alerts.enumerated() where shared[alert.name] != nil {
            alerts[index].name += " (\(alert.learner))"
        }
    }
}

/// The classes that one person can see. Other classes and their alerts look as if they did not exist.
struct Classrooms: Sendable {
    struct Entry: Sendable {
        let id, title: String
        let teacher: String?
        let waiting, escalated, present, struggling: Int
        /// How many classes match, including those that are not listed.
        let total: Int
    }

    private let pool: PostgresPool
    private let classes: [String]?

    /// - Parameter classes: nil for all.
    init(pool: PostgresPool, classes: [String]?) {
        self.pool = pool
        self.classes = classes
    }

    func list(matching text: String, atMost limit: Int) async throws -> (entries: [Entry], total: Int) {
        let entries = try await pool.execute(SQL.pageClasses(classes: classes, text: text, limit: limit))
        return (entries, entries.first?.total ?? 0)
    }

    /// It takes one round trip, and a second one for a snapshot.
    func read(_ id: String, _ view: Classroom.View) async throws -> Classroom? {
        let head = SQL.pageClass(classID: id, classes: classes).after(SQL.pageBegin())
        var room: Classroom?
        switch view {
        case .now:
            let (found, (alerts, learners, heat), elsewhere) = try await pool.execute(
                head.and(
                    SQL.pageFeed(classID: id).and(
                        SQL.pageLearners(classID: id, learner: nil), SQL.pageHeat(classID: id)),
                    SQL.pageElsewhere(classID: id, classes: classes)))
            room = found
            room?.alerts = alerts
            room?.learners = learners
            room?.heat = heat
            room?.elsewhere = elsewhere
        case .history(let before, let limit):
            let (found, alerts, ratings) = try await pool.execute(
                head.and(SQL.pageHistory(classID: id, belowID: before, limit: limit), SQL.pageRatings(classID: id)))
            room = found
            room?.alerts = alerts
            room?.ratings = ratings
        case .learner(let learner):
            let lists = SQL.pageLearnerAlerts(classID: id, learner: learner).and(
                SQL.pageLearners(classID: id, learner: learner), SQL.pageEvents(classID: id, learner: learner))
            let (found, (alerts, learners, events)) = try await pool.execute(head.and(lists))
            room = found
            room?.alerts = alerts
            room?.learners = learners
            room?.events = try PayloadCoding.decode([Classroom.Event].self, from: Array(events.utf8))
        case .snapshot(let wanted):
            let (found, snapshot) = try await pool.execute(head.and(SQL.pageSnapshot(classID: id, at: wanted)))
            room = found
            guard found != nil, let at = snapshot.at else { break }
            let (learners, heat) = try await pool.execute(
                SQL.pageSnapshotLearners(classID: id, at: at).and(SQL.pageSnapshotHeat(classID: id, at: at)))
            room?.at = at
            room?.nextSnapshot = snapshot.next
            room?.learners = learners
            room?.heat = heat
        }
        room?.tellNamesakesApart()
        return room
    }

    /// Calls `usability.answer_alert`. Nil if there is no such alert.
    func answer(_ alert: Int64, _ answer: String, by actor: String, note: String) async throws
        -> (classID: String, isChanged: Bool)?
    {
        try await pool.execute(SQL.pageAnswer(answer: answer, actor: actor, note: note, alert: alert, classes: classes))
            .map { ($0.classID, $0.isChanged) }
    }
}
