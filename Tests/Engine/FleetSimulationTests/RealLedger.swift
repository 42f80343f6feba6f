import FleetModel
import FleetStore
import FleetTestKit
import Logging
import PostgresClient

/// The real ledger, in a temporary database. It executes the same steps as the model.
struct RealLedger: Sendable {
    private let store: FleetStore
    private let pool: PostgresPool
    /// The session that holds the liveness locks of all workers and makes guarded writes.
    private let session: PostgresSession

    private static let logger = Logger(label: "simulation") { _ in SwiftLogNoOpLogHandler() }

    // MARK: Creating the database

    static func with(_ body: @Sendable (RealLedger) async throws -> Void) async throws {
        try await TestStack.shared().withDatabase {
            try await serve(FleetStore.keyed(try PostgresConfiguration(url: $0).patient), body)
        }
    }

    private static func serve(
        _ configuration: PostgresConfiguration, _ body: @Sendable (RealLedger) async throws -> Void
    ) async throws {
        try await withPool(configuration) { pool in
            let dedicated = PostgresDedicated(configuration: configuration, logger: logger)
            let result: Result<Void, any Error>
            do {
                let store = FleetStore(pool: pool)
                let ledger = RealLedger(store: store, pool: pool, session: try await dedicated.connect())
                result = .success(try await body(ledger))
            } catch {
                result = .failure(error)
            }
            await dedicated.close()
            try result.get()
        }
    }

    /// Deletes all data.
    func clear() async throws {
        try await session.execute(PostgresStatement(name: "sim-unlock", sql: "select pg_advisory_unlock_all()"))
        try await pool.script(
            """
            delete from gaia.job; delete from gaia.worker; delete from gaia.scheduled_job; delete from gaia.waiter;
            delete from gaia.cancellation; delete from gaia.leader; delete from gaia.lock; delete from gaia.lock_waiter;
            delete from gaia.discarded_job; delete from gaia.backlog; delete from gaia.lane; delete from gaia.backlog_clock;
            delete from gaia.dependency; delete from gaia.wake; delete from gaia.job_batch;
            update gaia.subsystem set mode = 'fifo' where name = '\(Self.subsystem)';
            alter sequence gaia.worker_id_seq restart;
            alter sequence gaia.lock_number restart;
            """)
    }

    // MARK: Names

    static let subsystem = "sim"

    /// Three encodings of Å, which are equal in Unicode but are different keys, and two digits.
    private static let names = ["\u{C5}", "A\u{30A}", "\u{212B}", "3", "4"]

    private static func name(_ key: Int) -> String { names[key] }
    private static func number(_ name: String) -> Int? {
        names.firstIndex { ExactText($0) == ExactText(name) }
    }

    private static func identity(_ key: Int) -> JobIdentity { JobIdentity(subsystem: subsystem, key: name(key)) }

    /// - Parameter replyTo: also selects the spelling of the payload, because encoders spell numbers differently.
    private static func job(_ key: Int, _ content: JobContent, _ replyTo: Int?) throws -> (Job, String) {
        let payload = #"{"n":\#(content.payload)\#(replyTo == 1 ? ".0" : "")}"#
        let job = Job(
            type: try JobType(validating: "\(subsystem).do\(content.type == 0 ? "" : "-other").v1"), key: name(key),
            payload: Array(payload.utf8), replyTo: replyTo.map { "\($0)" })
        return (job, payload)
    }

    private static func request(_ question: ClaimQuestion) throws -> ClaimRequest {
        let (job, payload) = try job(question.key, question.content, question.replyTo)
        return ClaimRequest(
            job: job, payload: payload, attemptsMax: question.attemptsMax, isRepeatable: question.isRepeatable)
    }

    // MARK: Steps

    /// - Returns: the answer as text, in the same form as the model.
    func perform(_ step: LedgerStep, seen due: inout [DueDelivery]) async throws -> String {
        switch step {
        case .claim(let questions, let owner):
            return try await store.claim(questions.map(Self.request), by: owner).map(\.words).joined(separator: ", ")
        case .classify(let questions, let owner):
            return try await store.classify(questions.map(Self.request), by: owner).map(\.words).joined(separator: ", ")
        case .runAlone(let key, let token): return "\(try await store.runAlone(Self.identity(key), token: token))"
        case .complete(let completions):
            var written: [Completion] = []
            for completion in completions {
                let job = Self.identity(completion.key)
                // The model's tokens never repeat, so a token names its owner.
                written.append(
                    Completion(
                        identity: job, owner: try await store.lastOwner(of: job), token: completion.token, attempt: 1,
                        settlement: completion.settlement, hasSteps: false, place: try await store.place(of: job)))
            }
            return try await store.complete(written, worker: "w").map(\.words).joined(separator: ", ")
        case .answered(let key, let replyTo):
            try await store.answered([
                Waiter(identity: Self.identity(key), replyTo: "\(replyTo)", correlationID: Self.name(key))
            ])
        case .disown(let keys, let owner): try await store.disown(keys.map(Self.identity), by: owner)
        case .schedule(let key, let content, let replyTo, let delay, isBySQL: true):
            return try await enqueue(try Self.job(key, content, replyTo), delay: delay)
        case .refuse(let key, let content, let replyTo):
            let (job, payload) = try Self.job(key, content, replyTo)
            // The dispatcher publishes the payload as the ledger stores it.
            let payloads = try [nil, 1].map { try Self.job(key, content, $0).1 }
            let message = RejectedMessage(
                identity: job.identity, type: job.type.name, payloads: payloads, bytes: UInt64(payload.utf8.count),
                replyTo: job.replyTo, correlationID: nil,
                failure: JobFailure(.permanent, code: "invalid-parameters", message: "flawed"))
            let ended = try await store.refuse(message, worker: "w")
            return ended.map { "\($0.result.state) in attempt \($0.result.attempt)" } ?? "not ours"
        case .schedule(let key, let content, let replyTo, let delay, isBySQL: false):
            let (job, payload) = try Self.job(key, content, replyTo)
            let request = JobDocument(job: job, payload: payload, delay: .milliseconds(delay))
            return try await store.schedule([request]).map(\.word).joined()
        case .due(let term):
            due = try await store.normalise(try await store.due(atMost: 100), term: term)
            return due.map { "\(Self.number($0.job.key) ?? -1) \($0.reason) \($0.isForBacklog)" }.sorted().joined(
                separator: ", ")
        case .staged(let term): return "\(try await store.staged(due, term: term))"
        case .stageInBacklog(let term):
            let jobs = due.filter(\.isForBacklog).sorted { Self.number($0.job.key) ?? 0 < Self.number($1.job.key) ?? 0 }
            return "\(try await store.stageInBacklog(jobs, term: term))"
        case .results(let term):
            // The model leaves dependencies to the review.
            try await pool.script("delete from gaia.wake where upstream_key is not null")
            _ = try await store.followWakes(atMost: 100, term: term)
            let results = try await store.dueResults(atMost: 100, term: term)
            try await store.settleEnded(results.filter(\.isInBacklog).map(\.identity), term: term)
            try await store.published(results.map { ($0, nil) }, term: term)
            return results.map { due in
                let replies = due.replies.compactMap { Int($0.queue) }.sorted()
                return "\(Self.number(due.identity.key) ?? -1) \(due.result?.state ?? .queued) \(replies)"
            }.sorted().joined(separator: ", ")
        case .cancel(let key): return try await store.cancel(Self.identity(key), reason: "cancelled").rawValue
        case .cancelledJobs(let owner):
            return "\(try await store.cancelledJobs(owner).compactMap { Self.number($0.identity.key) }.sorted())"
        case .pass(let span):
            try await pass(span)
            for index in due.indices { due[index].dueAt.microsecondsSinceUnixEpoch -= span * 1_000 }
        case .order(let step): return try await perform(step)
        default: return try await performOnOwners(step)
        }
        return "done"
    }

    private func perform(_ step: OrderStep) async throws -> String {
        func keys(_ numbers: [Int]) -> String { "array['\(numbers.map(Self.name).joined(separator: "', '"))']" }
        let subsystem = "'\(Self.subsystem)'"
        switch step {
        case .setMode(let isFair): try await store.setMode(isFair ? .fair : .fifo, of: Self.subsystem)
        case .store(let question, let owner):
            return try await store.store([Self.request(question)], by: owner).map(\.words).joined()
        case .enqueue(let key, let group, let after, let delay, let isBySQL):
            return try await enqueue(key, group, after: after, delay: delay, isBySQL: isBySQL)
        case .admit(let numbers): return try await value("cardinality(gaia.admit(\(subsystem), \(keys(numbers))))")
        case .pick(let wanted, let owner, let request, let type):
            let types = [try Self.job(0, JobContent(type: type), nil).0.type.name]
            let pick = Pick(subsystem: Self.subsystem, types: types, owner: owner, id: request, wanted: wanted)
            return "\(try await store.pick(pick).jobs.compactMap { Self.number($0.job.key) }.sorted())"
        case .claimTaken(let key, let attemptsMax, let isRepeatable):
            return try await value(
                "cardinality(gaia.claim_taken(\(subsystem), \(keys([key])), \(attemptsMax), \(isRepeatable)))")
        case .settle(let key, let isStale, let isPublished, let pause):
            let time = isStale ? "now()" : "(select taken_at from gaia.backlog where key = '\(Self.name(key))')"
            let interval = pause.map { "'\($0) milliseconds'" } ?? "null"
            _ = try await value(
                "gaia.settle(\(subsystem), \(keys([key])), array[\(time)], \(isPublished), \(interval))")
        case .sweep: return try await value("gaia.sweep_backlog(\(subsystem))")
        case .review(let term): _ = try await store.reviewDependencies(after: nil, atMost: 100, term: term)
        }
        return "done"
    }

    private func value(_ expression: String) async throws -> String {
        // Texts that differ only in the encoding of a key compare as equal, so their statements need different names.
        let name = "sim-\(Array(expression.utf8).hashValue.magnitude)"
        let statement = PostgresStatement(name: name, sql: "select (\(expression))::text")
        return try await pool.execute(statement).single().get(0)
    }

    private func enqueue(_ key: Int, _ group: ModelGroup?, after: DependencyRow?, delay: Int64, isBySQL: Bool)
        async throws -> String
    {
        var (job, payload) = try Self.job(key, JobContent(), nil)
        job.group = group.map { JobGroup("g\($0.name)", onFailure: $0.skips ? .skip : .block) }
        let upstream = after.map { [Upstream(Self.identity($0.upstream), always: $0.always)] } ?? []
        guard isBySQL else {
            let request = JobDocument(job: job, payload: payload, delay: .milliseconds(delay), after: upstream)
            return try await store.schedule([request]).map(\.word).joined()
        }
        let options = job.group.map { ", group_name => '\($0.name)', group_failure => '\($0.onFailure.rawValue)'" }
        return try await value(
            "gaia.enqueue_after('\(upstream.document)', '\(job.type.name)', '\(payload)', '\(job.key)', "
                + "'\(delay) milliseconds'\(options ?? ""))"
        )
    }

    private func enqueue(_ job: (Job, String), delay: Int64) async throws -> String {
        let statement = PostgresStatement(
            name: "sim-enqueue",
            sql: """
                select gaia.enqueue($1, $2::text::jsonb, $3, delay => $4::int8 * interval '1 millisecond', reply_to => $5)
                """)
        do {
            return try await pool.execute(
                statement,
                [
                    .text(job.0.type.name), .text(job.1), .text(job.0.key), .int64(delay),
                    job.0.replyTo.map { .text($0) } ?? .null,
                ]
            ).single().get(0)
        } catch {
            guard error.sqlState == "23505" else { throw error }
            return "conflict"
        }
    }

    private func performOnOwners(_ step: LedgerStep) async throws -> String {
        switch step {
        case .register(let lease):
            let registration = WorkerRegistration(
                name: "w\(UInt64.random(in: 0 ... .max))", host: "here", processID: 1, subsystems: [Self.subsystem],
                slots: 5)
            return "\(try await store.register(registration, lease: .milliseconds(lease)))"
        case .renew(let owner, let lease):
            return
                "\(try await store.renew(owner, lease: .milliseconds(lease), load: WorkerLoad(busy: 0), draining: false))"
        case .beginEpoch(let worker, let lease):
            return "\(try await store.beginEpoch(worker: worker, lease: .milliseconds(lease)))"
        case .release(let owner): try await store.release(owner)
        case .holdLiveness(let worker): _ = try await FleetStore.holdLiveness(of: worker, on: session)
        case .loseLiveness(let worker): try await loseLiveness(worker)
        case .signs:
            return try await store.workerLiveness().map { "\($0.owner) \($0.isHeld)" }.joined(separator: ", ")
        case .endEpoch(let owner, let isSilent, let term):
            let sign = isSilent ? try await store.workerLiveness().first { $0.owner == owner } : nil
            return "\(try await store.endEpoch(of: owner, since: sign?.renewedAt, term: term))"
        case .releaseOrphans(let term): return "\(try await store.releaseOrphans(term: term))"
        case .renewTerm(let term): return "\(try await store.renewTerm(term))"
        case .beginTerm: return "\(try await store.beginTerm(name: "d"))"
        case .enterLock(let name, let request, let wait, let owner):
            let question = LockRequest(name: "\(name)", request: request, holder: "h", wait: .milliseconds(wait))
            return try await store.requestLocks([question], by: owner).map { "\($0)" }.joined()
        case .lookAtLock(let name, let request, let owner):
            return try await store.pollLocks([LockRequestID(name: "\(name)", request: request)], by: owner)
                .map { "\($0)" }.joined()
        case .leaveLock(let name, let request, let owner):
            return try await store.releaseLocks([LockRequestID(name: "\(name)", request: request)], by: owner)
                .map { "\($0)" }.joined()
        case .checkLock(let name, let token):
            do {
                try await FleetStore.checkLock("\(name)", token: token, on: session)
                return "true"
            } catch let error as PostgresError where error.sqlState == FleetStore.staleTokenState {
                return "false"
            }
        default: preconditionFailure("\(step) is performed above")
        }
        return "done"
    }

    private func loseLiveness(_ worker: Int64) async throws {
        let unlock = PostgresStatement(
            name: "sim-lose",
            sql: """
                select pg_advisory_unlock($1::int4, $2::int4)
                from pg_locks where locktype = 'advisory' and pid = pg_backend_pid() and classid::bigint = $1 and objid = $2
                """)
        // A session that has taken a lock twice must release it twice.
        while try await !session.execute(
            unlock, [.int32(FleetStore.livenessLockClass), .int32(Int32(truncatingIfNeeded: worker))]
        ).isEmpty {}
    }

    /// Instead of waiting, moves all times in the rows.
    private func pass(_ span: Int64) async throws {
        let by = "- interval '\(span) milliseconds'"
        try await pool.script(
            """
            update gaia.worker set lease_until = lease_until \(by), gone_at = gone_at \(by);
            update gaia.job set not_before = not_before \(by), due_at = due_at \(by), finished_at = finished_at \(by),
                claimed_at = claimed_at \(by), aged_from = aged_from \(by);
            select fixture.age('job created', '\(span) milliseconds');
            update gaia.backlog set not_before = not_before \(by), taken_at = taken_at \(by);
            update gaia.scheduled_job set due_at = due_at \(by);
            update gaia.lock_waiter set until = until \(by);
            """)
    }

    // MARK: Reading all rows

    /// All rows, in the same form as the model.
    func rows() async throws -> [String] {
        let time = { (column: String) in
            "case when \(column) = 'infinity' then 'never' else "
                + "coalesce(ceil(extract(epoch from \(column) - now()) * 1000 / \(LedgerModel.unit))::int::text, '-') end"
        }
        let owner = "coalesce(worker || '/' || epoch, '-')"
        let key = "array_position($1::text[], key) - 1"
        let words = { (flag: String) in "case when \(flag) then 'true' else 'false' end" }
        let statement = PostgresStatement(
            name: "sim-rows",
            sql: """
                select 'term ' || coalesce((select term from gaia.leader), 0)
                union all
                select format('worker %s epoch %s gone %s lease %s', id, epoch, \(words("state = 'gone'")),
                    \(time("lease_until"))) from gaia.worker
                union all
                select format('job %s %s type %s payload %s attempt %s/%s token %s of %s reply %s due %s crashes %s alone '
                    || '%s repeatable %s errors %s claimed %s sealed %s ended %s aged %s', \(key), state, case when type like '%other%' then 1 else 0 end,
                    (payload::jsonb ->> 'n')::numeric::int, attempt, attempts_max, token, \(owner), coalesce(reply_to, '-'),
                    \(time("not_before")), crashes, \(words("alone")), \(words("repeatable")), jsonb_array_length(errors),
                    \(words("claimed_at is not null")), \(words("is_normalised")),
                    \(words("finished_at is not null")), \(time("aged_from")))
                from gaia.job
                union all
                select format('scheduled %s %s of %s due %s', \(key), reason, \(owner), \(time("due_at"))) from gaia.scheduled_job
                union all
                select format('backlog %s %s alone %s of %s due %s', \(key), state, must_run_alone::text,
                    \(owner), \(time("not_before")))
                from gaia.backlog
                union all
                select format('dependency %s %s %s', \(key), state, progress) from gaia.dependency
                union all
                select format('waiter %s %s', \(key), reply_to) from gaia.waiter
                union all
                select distinct format('wake %s', \(key)) from gaia.wake where upstream_key is null
                union all
                select format('cancellation %s', \(key)) from gaia.cancellation
                union all
                select format('lock %s token %s of %s request %s', name, token, \(owner), request) from gaia.lock
                union all
                select format('place %s number %s of %s request %s until %s', name, number, \(owner), request,
                    \(time("until"))) from gaia.lock_waiter
                union all
                select text from fixture.flaw
                """)
        return try await pool.execute(statement, [.textArray(Self.names)]).map { try $0.get(0, as: String.self) }
            .sorted()
    }
}

extension ClaimAnswer {
    fileprivate var words: String {
        switch self {
        case .claimed(let owned):
            "claimed, token \(owned.token), attempt \(owned.attempt) of \(owned.attemptsMax), crashes \(owned.crashes), age "
                + "\(owned.age.milliseconds / LedgerModel.unit)"
        case .ended(let result): "ended as \(result.state) in attempt \(result.attempt)"
        case .finished(let result): "finished as \(result.state) in attempt \(result.attempt)"
        case .parked: "parked"
        case .conflict: "conflict"
        case .again: "again"
        case .fenced: "fenced"
        case .needsFairMode: "needs fair mode"
        case .expiresInDelay: "expires in delay"
        case .unknownType: "unknown type"
        case .unreadable(let reason): "unreadable: \(reason)"
        }
    }
}

extension CompletionAnswer {
    fileprivate var words: String {
        switch self {
        case .settled(_, let attempt, let waiters):
            "settled in attempt \(attempt), waiters \(waiters.compactMap { $0.replyTo.flatMap { Int($0) } }.sorted())"
        case .deferred: "deferred"
        case .fenced: "fenced"
        }
    }
}

extension ScheduleAnswer {
    fileprivate var word: String {
        switch self {
        case .scheduled: "scheduled"
        case .duplicate: "duplicate"
        case .conflict: "conflict"
        case .cycle: "cycle"
        case .upstreamNotAdded: "upstream not added"
        case .needsFairMode: "needs the mode fair"
        case .expiresInDelay: "expires in delay"
        }
    }
}
