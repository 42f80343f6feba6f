import FleetModel
import PostgresClient

/// The primary key of `usability.event`.
private struct EventKey: Hashable {
    let learner: String
    let at: Milliseconds
    let id: ExactText
}

/// `usability.event` has no partition for the day of an event.
private struct MissingPartition: Error { let cause: PostgresError }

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
        } catch is MissingPartition {
            // The first event of a day has no partition yet.
            try await pool.execute(SQL.partitionsAdd(times: times))
            do {
                return try await pool.withTransaction { try await record(batch, times: &times, on: $0) }
            } catch let missing as MissingPartition {
                throw missing.cause
            }
        }
    }

    /// - Parameter times: is set to the times of the valid events.
    private func record(_ batch: RecordParameters, times: inout [PostgresTimestamp], on session: PostgresSession)
        async throws -> RecordOutput
    {
        let now = try await session.execute(SQL.begin()).milliseconds
        var output = RecordOutput()
        let valid = Self.validEvents(of: batch, at: now, &output)
        times = valid.map(\.timestamp)

        let lock = Member.lock(valid.map(\.member), assumesConsent: !settings.requiresConsent, addsNew: true)
        var members = try await session.execute(lock)
        // A missing member has given no consent, or retention has deleted it between the two statements.
        if members.count < Set(valid.map(\.member)).count { members = try await session.execute(lock) }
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
        func durations(_ number: (LearnerEvent) -> Int?) -> [Duration?] {
            events.map { number($0).map { .milliseconds(Int32(clamping: $0)) } }
        }
        let add = SQL.eventsAdd(
            learners: events.map(\.learner), times: events.map(\.timestamp), ids: events.map(\.id),
            classes: events.map(\.classID), lessons: events.map(\.lesson), items: events.map(\.item),
            kinds: events.map(\.kind.name), answers: events.map(\.answer), targets: events.map(\.target),
            sessions: events.map(\.session), durations: durations(\.durationMs), waits: durations(\.waitMs),
            skills: events.map(\.skill), app: app, keepsEvents: settings.keepsMetrics,
            slowWait: .milliseconds(LearnerHistory.slowWaitMs))
        let rows: [SQL.EventsAddRow]
        do { rows = try await session.execute(add) } catch {
            guard error.sqlState == "23514" else { throw error }
            throw MissingPartition(cause: error)
        }
        var stored: [EventKey: SQL.EventsAddRow] = [:]
        for row in rows { stored[EventKey(learner: row.learner, at: row.at.milliseconds, id: ExactText(row.id))] = row }
        return events.compactMap { event in
            let key = EventKey(learner: event.learner, at: event.at.milliseconds, id: ExactText(event.id))
            guard let row = stored.removeValue(forKey: key) else { return nil }
            guard let median = row.median, let deviation = row.deviation else { return (event, nil, row.difficulty) }
            return (event, AnswerTimes(median: median, deviation: deviation), row.difficulty)
        }
    }

    private func storeTitles(of events: [LearnerEvent], on session: PostgresSession) async throws {
        let titled = events.filter { $0.title != nil && $0.item != nil }
        if titled.isEmpty { return }
        try await session.execute(
            SQL.titlesAdd(
                classes: titled.map(\.classID), lessons: titled.map(\.lesson), items: titled.compactMap(\.item),
                learners: titled.map(\.learner), titles: titled.compactMap(\.title), times: titled.map(\.timestamp)))
    }

    /// Assesses the learners who send nothing, updates the cohorts, and deletes old data.
    ///
    /// - Parameter enqueuedAt: the job has waited behind the events. If it is late, their silence is the fleet's fault.
    ///   Nil for a retry, which is late for another reason.
    package func review(enqueuedAt: Milliseconds?) async throws {
        let upkeep = try await pool.execute(SQL.reviewBegin())
        let now = upkeep.now.milliseconds
        let silent = try await pool.execute(SQL.membersSilent())
        for start in stride(from: 0, to: silent.count, by: Self.reviewedMax) {
            let lock = Member.lock(silent[start...].prefix(Self.reviewedMax), assumesConsent: true, addsNew: false)
            try await pool.withTransaction { session in
                let members = try await session.execute(lock.after(SQL.begin()))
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
            SQL.cohortsUpdate(answersMin: AnswerTimes.answersMin, answersMax: AnswerTimes.cohortMax))
        if upkeep.isPruningDue { try await prune() }
    }

    /// If it does not get through, the next review continues.
    private func prune() async throws {
        let days = settings.retentionDays
        if try await pool.execute(SQL.prune(days: days, snapshotDays: settings.snapshotDays)),
            try await pool.execute(SQL.eventsDrop(days: days))
        {
            try await pool.execute(SQL.pruned())
        }
    }
}

extension LearnerEvent {
    fileprivate var member: Member.ID { Member.ID(classID: classID, learner: learner) }
    fileprivate var timestamp: PostgresTimestamp { PostgresTimestamp(milliseconds: at.milliseconds) }
}
