import FleetModel
import PostgresClient

/// The schema `usability`. Its statements are in `Queries/`. Times are compared only with the database's clock.
package struct UsabilityStore: Sendable {
    let pool: PostgresPool
    let settings: UsabilitySettings

    package init(pool: PostgresPool, _ settings: UsabilitySettings = UsabilitySettings()) {
        (self.pool, self.settings) = (pool, settings)
    }

    /// - Returns: false if the learner has not given consent.
    package func rate(_ rating: RateParameters, id: String) async throws -> Bool {
        let rate = SQL.rate(
            learner: rating.learner, assumesConsent: !settings.requiresConsent, id: id, classID: rating.classID,
            lesson: rating.lesson, app: rating.app, rating: rating.rating, comment: rating.comment)
        return try await pool.execute(rate.after(SQL.begin().and(SQL.classesAdd(classes: [rating.classID]))))
    }

    /// Creates or changes a class. Nil keeps a value; an empty title or teacher removes it.
    package func setClass(
        _ id: String, title: String? = nil, teacher: String? = nil, threshold: Double? = nil, alertsMax: Int32? = nil,
        escalateAfterSeconds: Int32? = nil, budget: Double? = nil
    ) async throws {
        let set = SQL.classSet(
            title: title, teacher: teacher, threshold: threshold, alertsMax: alertsMax.map { Int($0) },
            escalateAfterSeconds: escalateAfterSeconds.map { Int($0) }, budget: budget, classID: id)
        try await pool.execute(set.after(SQL.classesAdd(classes: [id])))
    }

    /// A class with its settings.
    struct ClassRecord: Codable, Sendable {
        let id: String
        let title, teacher: String?
        let present, struggling: Int
        let threshold: Double
        let alertsMax, escalateAfterMs: Int
        let budget: Double
        /// Nil while the budget is used up.
        let alertThreshold: Double?

        init(
            id: String, title: String?, teacher: String?, present: Int, struggling: Int, threshold: Double,
            alertsMax: Int, escalateAfter: Duration, budget: Double, alertThreshold: Double?
        ) {
            (self.id, self.title, self.teacher) = (id, title, teacher)
            (self.present, self.struggling, self.threshold) = (present, struggling, threshold)
            (self.alertsMax, escalateAfterMs) = (alertsMax, Int(escalateAfter.milliseconds))
            (self.budget, self.alertThreshold) = (budget, alertThreshold.map(Detector.rounded))
        }
    }

    /// One class or all.
    func classes(_ id: String? = nil) async throws -> [ClassRecord] {
        try await pool.execute(SQL.classList(classID: id))
    }

    package func grantConsent(_ learner: String) async throws {
        try await pool.execute(SQL.consentSet(learner: learner, isGranted: true))
    }

    /// Withdraws a learner's consent and deletes all their data. It is safe to repeat.
    ///
    /// - Returns: how many rows of each kind were deleted.
    package func forget(_ learner: String) async throws -> [String: Int] {
        // A transaction of its own, because it blocks all batches. The deletion can take long, and blocks none.
        try await pool.execute(SQL.consentSet(learner: learner, isGranted: false))
        var counts = ["events": 0]
        while true {
            let rows = try await pool.execute(SQL.forget(learner: learner))
            if rows.isEmpty { return counts }
            for row in rows { counts[row.what, default: 0] += Int(row.deleted) }
        }
    }
}

extension PostgresTimestamp {
    init(milliseconds: Milliseconds) { self.init(microsecondsSinceUnixEpoch: milliseconds * 1_000) }

    var milliseconds: Milliseconds { microsecondsSinceUnixEpoch / 1_000 }
}
