import FleetModel
import PostgresClient

/// The primary key of `usability.event`.
private struct EventKey: Hashable {
    let learner: String
    let at: Milliseconds
    let id: ExactText
}

extension UsabilityStore {
    static let ageMax: Milliseconds = 7 * 86_400_000
    /// How far the clock of an app can be ahead.
    static let leadMax: Milliseconds = 60_000
    /// If events or a review take longer than this to arrive, the system is slow.
    static let delayMax: Milliseconds = 30_000
    /// The most learners that a review locks at once.
    private static let reviewedMax = 250

    /// Stores a batch and assesses its learners. Events, states, alerts and the events about alerts commit together. So a repeat finds
    /// either all of them or none, and changes nothing twice.
    package func record(_ batch: RecordParameters) async throws -> RecordOutput {
        var times: [PostgresTimestamp] = []
        do {
            return try await pool.withTransaction { try await record(batch, times: &times, on: $0) }
        } catch let error as PostgresError where error.sqlState == "23514" && error.statement == SQL.eventsAdd.name {
            // The first event of a day has no partition yet.
            try await pool.execute(SQL.partitionsAdd, [.timestampArray(times)])
            return try await pool.withTransaction { try await record(batch, times: &times, on: $0) }
        }
    }

    /// - Parameter times: is set to the times of the valid events.
    private func record(_ batch: RecordParameters, times: inout [PostgresTimestamp], on session: PostgresSession)
        async throws -> RecordOutput
    {
        let now = try await session.execute(SQL.begin).single().get(0, as: PostgresTimestamp.self).milliseconds
        var output = RecordOutput()
        let valid = Self.validEvents(of: batch, at: now, &output)
        times = valid.map { PostgresTimestamp(milliseconds: $0.at.milliseconds) }

        let ids = Member.parameters(valid.map(\.member), assumesConsent: !settings.requiresConsent)
        func lockMembers() async throws -> [Member] {
            try await session.pipeline([(SQL.membersAdd, ids), (SQL.membersLock, ids)])[1].map(Member.init)
        }
        var members = try await lockMembers()
        // A missing member has given no consent, or retention has deleted it between the two statements.
        if members.count < Set(valid.map(\.member)).count { members = try await lockMembers() }
        let consenting = Set(members.map(\.id))
        let allowed = valid.filter { consenting.contains($0.member) }
        let new = try await store(allowed, app: batch.app, on: session)
        try await storeTitles(of: new.map(\.event), on: session)
        (output.stored, output.repeated, output.withheld) = (
            new.count, allowed.count - new.count, valid.count - allowed.count
        )

        let byMember = Dictionary(grouping: new, by: \.event.member)
        let changed: [Member] = members.compactMap { member in
            guard let events = byMember[member.id] else { return nil }
            var member = member
            let before = member.detector.history.activeAt
            for (event, cohort, difficulty) in events.sorted(by: { $0.event.at < $1.event.at }) {
                member.add(event, cohort: cohort, difficulty: difficulty)
            }
            let latest = member.detector.history.activeAt
            if latest > before, now - latest > Self.delayMax { member.detector.history.noteSlowSystem(at: now) }
            member.assess(at: now, detects: settings.detects)
            return member
        }
        try await Member.save(changed, on: session)
        return output
    }

    private static func validEvents(of batch: RecordParameters, at now: Milliseconds, _ output: inout RecordOutput)
        -> [LearnerEvent]
    {
        batch.events.enumerated().compactMap { index, entry in
            switch entry {
            case .invalid(let problem): output.reject(index, problem)
            case .event(let event) where event.at.milliseconds > now + leadMax:
                output.reject(index, "'at' is in the future; check the sender's clock and time zone")
            case .event(let event) where event.at.milliseconds < now - ageMax:
                output.reject(index, "'at' is more than 7 days ago; check the sender's clock")
            case .event(let event): return event
            }
            return nil
        }
    }

    /// - Returns: the events that were not stored before.
    private func store(_ events: [LearnerEvent], app: String, on session: PostgresSession) async throws
        -> [(event: LearnerEvent, cohort: AnswerTimes?, difficulty: Double?)]
    {
        func texts(_ text: (LearnerEvent) -> String?) -> PostgresValue { .textArray(events.map(text)) }
        func numbers(_ number: (LearnerEvent) -> Int?) -> PostgresValue {
            .int32Array(events.map { number($0).map(Int32.init(clamping:)) })
        }
        let rows = try await session.execute(
            SQL.eventsAdd,
            [
                texts(\.learner), .timestampArray(events.map { PostgresTimestamp(milliseconds: $0.at.milliseconds) }),
                texts(\.id), texts(\.classID), texts(\.lesson), texts(\.item), texts(\.kind.name), texts(\.answer),
                texts(\.target), texts(\.session), numbers(\.durationMs), numbers(\.waitMs), .text(app),
                .int32(Int32(LearnerHistory.slowWaitMs)), texts(\.skill), .bool(settings.keepsMetrics),
            ])
        var stored: [EventKey: PostgresRow] = [:]
        for row in rows {
            let at: PostgresTimestamp = try row.get(1)
            stored[try EventKey(learner: row.get(0), at: at.milliseconds, id: ExactText(row.get(2, as: String.self)))] =
                row
        }
        return try events.compactMap { event in
            let key = EventKey(learner: event.learner, at: event.at.milliseconds, id: ExactText(event.id))
            guard let row = stored.removeValue(forKey: key) else { return nil }
            let cohort = try row.get(3, as: Double?.self).map { AnswerTimes(median: $0, deviation: try row.get(4)) }
            return (event, cohort, try row.get(5, as: Double?.self))
        }
    }

    private func storeTitles(of events: [LearnerEvent], on session: PostgresSession) async throws {
        let titled = events.filter { $0.title != nil && $0.item != nil }
        if titled.isEmpty { return }
        func texts(_ text: (LearnerEvent) -> String?) -> PostgresValue { .textArray(titled.map(text)) }
        let times = PostgresValue.timestampArray(titled.map { PostgresTimestamp(milliseconds: $0.at.milliseconds) })
        _ = try await session.execute(
            SQL.titlesAdd, [texts(\.classID), texts(\.lesson), texts(\.item), texts(\.learner), texts(\.title), times])
    }

    /// Assesses the learners who send nothing, updates the cohorts, and deletes old data.
    ///
    /// - Parameter enqueuedAt: the job has waited in the same queue as the events. If it is late, their silence is the fleet's fault.
    ///   Nil for a retry, which is late for another reason.
    package func review(enqueuedAt: Milliseconds?) async throws {
        let upkeep = try await pool.execute(SQL.reviewBegin).single()
        let now = try upkeep.get(0, as: PostgresTimestamp.self).milliseconds
        let silent = try await pool.execute(SQL.membersSilent).map {
            try Member.ID(classID: $0.get(0), learner: $0.get(1))
        }
        for start in stride(from: 0, to: silent.count, by: Self.reviewedMax) {
            let ids = Member.parameters(silent[start...].prefix(Self.reviewedMax), assumesConsent: true)
            try await pool.withTransaction { session in
                let members = try await session.pipeline([(SQL.begin, []), (SQL.membersLock, ids)])[1].map(Member.init)
                let changed: [Member] = members.compactMap { before in
                    var member = before
                    if let enqueuedAt, now - enqueuedAt > Self.delayMax {
                        member.detector.history.noteSlowSystem(at: now)
                    }
                    member.assess(at: now, detects: settings.detects)
                    return member == before ? nil : member
                }
                try await Member.save(changed, on: session)
            }
        }
        try await pool.execute(
            SQL.cohortsUpdate, [.int32(Int32(AnswerTimes.answersMin)), .int32(Int32(AnswerTimes.cohortMax))])
        if try upkeep.get(1) { try await prune() }
    }

    /// If it does not get through, the next review continues.
    private func prune() async throws {
        let days = PostgresValue.int32(Int32(settings.retentionDays))
        if try await pool.execute(SQL.prune, [days, .int32(Int32(settings.snapshotDays))]).single().get(0),
            try await pool.execute(SQL.eventsDrop, [days]).single().get(0)
        {
            try await pool.execute(SQL.pruned)
        }
    }
}

extension LearnerEvent {
    fileprivate var member: Member.ID { Member.ID(classID: classID, learner: learner) }
}
