import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes

struct ListClasses: FleetOperation {
    struct Answer: Codable, Sendable { let classes: [UsabilityStore.ClassRecord] }

    static let endpoint = Endpoint(
        .get, "/v1/classes", needs: .grant(.view), .admin,
        "List the classes, and how many learners struggle. It also needs `class:*`, or the grant for one class.",
        members: ["id": "Only this class."], errors: [409])
    let id: String?

    func check(in context: OperationContext) throws { try context.require(Grant("class", id ?? "*")) }

    func run(in context: OperationContext) async throws -> Answer {
        Answer(classes: try await UsabilityStore(pool: context.store.pool).classes(id))
    }
}

struct SetClass: ChangingOperation {
    static let endpoint = Endpoint(
        .patch, "/v1/classes/{id}", needs: .grant(.operate), .admin,
        "Create or change a class. It also needs `class:ID`.",
        members: [
            "title": "Empty for none.", "teacher": "Empty for none.",
            "threshold": .number(in: Detector.thresholdMin...Detector.thresholdMax),
            "budget": .number(in: 0.01...10_000),
            "alerts_max": .integer(in: 1...1_000), "escalate_after_seconds": .integer(in: 1...86_400),
        ])
    let id: String
    let title, teacher: String?
    let threshold, budget: Double?
    let alertsMax, escalateAfterSeconds: Int32?

    var change: Change { Change("set class", on: id) }

    func check(in context: OperationContext) throws {
        do { try Field.check(classID: id) } catch { throw Problem(.unprocessableContent, error.description) }
        try context.require(Grant("class", id))
        let names = [title, teacher].compactMap(\.self).filter { !$0.isEmpty }
        let rules: [(holds: Bool, text: String)] = [
            (
                names.allSatisfy { (try? shortName($0)) != nil },
                "a name can have 100 characters, and no control characters"
            ),
            (
                (Detector.thresholdMin...Detector.thresholdMax).contains(threshold ?? Detector.thresholdMin),
                "--threshold must be from \(Detector.thresholdMin) to \(Detector.thresholdMax)"
            ),
            ((0.01...10_000).contains(budget ?? 1), "--budget must be from 0.01 to 10000"),
            ((1...1_000).contains(alertsMax ?? 1), "--alerts must be from 1 to 1000"),
            ((1...86_400).contains(escalateAfterSeconds ?? 1), "--escalate-after must be from 1 s to a day"),
        ]
        if let broken = rules.first(where: { !$0.holds }) { throw Problem(.unprocessableContent, broken.text) }
    }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        try await UsabilityStore(pool: context.store.pool).setClass(
            id, title: title, teacher: teacher, threshold: threshold, alertsMax: alertsMax,
            escalateAfterSeconds: escalateAfterSeconds, budget: budget)
        return ChangeSummary("The class was set.")
    }
}

struct AddConsent: ChangingOperation {
    static let learnersMax = 1_000
    static let endpoint = Endpoint(
        .post, "/v1/consents", needs: .grant(.operate), .admin,
        "Record that data about these learners can be stored. It also needs `forget`, because an erasure withdraws consent.",
        members: ["learners": .array(of: .string(), count: 1...learnersMax)])
    let learners: [String]

    /// Activity must not keep their ids.
    var change: Change { Change("add consent", on: "learners") { $0.scope = nil } }

    func check(in context: OperationContext) throws {
        try context.require(ForgetPerson.grant.whole)
        guard (1...Self.learnersMax).contains(learners.count) else {
            throw Problem(.unprocessableContent, "name 1 to \(Self.learnersMax) learners at a time")
        }
        for learner in learners {
            do { try Field.check(learner: learner) } catch { throw Problem(.unprocessableContent, error.description) }
        }
    }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        for learner in learners { try await UsabilityStore(pool: context.store.pool).grantConsent(learner) }
        return ChangeSummary("Their consent was recorded.")
    }
}
