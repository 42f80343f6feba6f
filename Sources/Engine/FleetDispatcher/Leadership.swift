import FleetDuties
import FleetModel
import FleetStore
import Logging
import PostgresClient

/// Leader election: competes for an advisory lock, and runs the duties while it holds the lock.
///
/// The lock belongs to a separate database session. If the process dies or the connection breaks, the server releases it at once
/// and another dispatcher takes over. A leader that hangs keeps its session. So it must also renew its term every second, and a
/// follower that sees no renewal for a while ends the session. Each new leader begins a term. Every write of a duty names its
/// term, so a late write of a deposed leader matches no row.
///
/// A dispatcher without a session, for example behind a pooler, leases the term instead. Then only its renewals show that it is
/// alive. Both kinds can compete in one fleet.
///
/// A leader that has lost the broker says so when it renews its term, and a follower that has one deposes it. If no dispatcher has
/// a broker, the leader stays, because some duties need only the database.
struct Leadership: Sendable {
    let store: FleetStore
    let name: String
    /// It is stored with the term, so that SQL can refuse a larger payload.
    let payloadBytesMax: Int
    let logger: Logger
    let duties: [Duty]
    let record: LeadershipRecord
    /// It has the lock, and gets the notifications while this dispatcher leads.
    let connection: PostgresDedicated
    let hasBroker: @Sendable () -> Bool

    /// How often a follower tries to take the lock. A takeover should take at most twice as long.
    static let attemptInterval: Duration = .milliseconds(100)
    /// How often the leader renews its term, and followers check that.
    static let renewInterval: Duration = .seconds(1)
    /// A leader that has not renewed its term for this long is deposed.
    static let lease: Duration = .seconds(4)
    /// How long a leader can be without the broker. If the broker is gone for all, the followers have noticed that by then.
    static let brokerGrace: Duration = .seconds(2)
    /// How long a dispatcher without the broker leaves the lead to one that has it.
    static let deference: Duration = .seconds(3)
    /// How long the duties wait after the database has lost commits. Meanwhile workers cancel the jobs whose claims were lost.
    static let settling: Duration = .seconds(2)

    /// Runs until the task is cancelled.
    func run() async {
        await repeating {
            do { try await compete(on: try await awaitSession()) } catch {
                await connection.close()
                throw error
            }
        }
    }

    private func repeating(_ body: () async throws -> Void) async {
        var failures = 0
        while !Task.isCancelled {
            do {
                try await body()
                failures = 0
            } catch {
                if Task.isCancelled { return }
                failures += 1
                if failures % 10 == 1 { logger.warning("leadership: \(error)") }
                // Cancellation ends the sleep and then the loop.
                try? await Task.sleep(for: RetryLoop().pause(afterFailure: failures))
            }
        }
    }

    /// Competes for a lease while there is no session: behind a pooler, on a full server, or while only the direct URL fails.
    private func awaitSession() async throws -> PostgresSession {
        try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            while true {
                do {
                    if let session = try await store.openSession(connection) { return session }
                    logger.warning(
                        FleetStore.poolerWarning(
                            cost:
                                "the leader polls for new jobs, and a dead leader is replaced only after \(Self.lease)")
                    )
                    await repeating { try await compete(on: nil) }
                } catch {
                    let isFull = (error as? PostgresError)?.sqlState == "53300"
                    guard isFull || connection.hasDirectURL, !Task.isCancelled else { throw error }
                    if group.isEmpty {
                        let remedy = isFull ? "the database has a free connection" : "\(FleetStore.directSetting) works"
                        logger.warning("using a lease and polling until \(remedy): \(error)")
                        group.addTask { await repeating { try await compete(on: nil) } }
                    }
                }
                try await Task.sleep(for: Self.renewInterval)
            }
        }
    }

    /// Follows, and then leads for one term.
    private func compete(on session: PostgresSession?) async throws {
        var watch = LeaderWatch(lease: Self.lease)
        var defersUntil = ContinuousClock.now + Self.deference
        while true {
            if hasBroker() || .now >= defersUntil, let (term, mayHaveLost) = try await beginTerm(on: session) {
                return await lead(term, after: mayHaveLost ? Self.settling : .zero, isLeased: session == nil)
            }
            try await Task.sleep(for: Self.attemptInterval)
            try await look(&watch)
            if watch.hasLeader { defersUntil = .now + Self.deference }
        }
    }

    /// - Returns: nil if another dispatcher leads.
    private func beginTerm(on session: PostgresSession?) async throws -> (term: Int64, mayHaveLost: Bool)? {
        guard let session else {
            guard let ended = try await store.endedTerm() else { return nil }
            let mayHaveLost = try await mayHaveLostCommits()
            return try await store.leaseTerm(name: name, payloadBytesMax: payloadBytesMax, after: ended).map {
                ($0, mayHaveLost)
            }
        }
        guard try await FleetStore.takeLeadership(on: session) else { return nil }
        let mayHaveLost = try await mayHaveLostCommits()
        try await connection.listen(
            to: [FleetStore.scheduledJobsChannel, FleetStore.outboxChannel, FleetStore.wakeChannel], on: session)
        return (try await FleetStore.beginTerm(name: name, payloadBytesMax: payloadBytesMax, on: session), mayHaveLost)
    }

    /// Another dispatcher can have noticed it first.
    private func mayHaveLostCommits() async throws -> Bool {
        if try await checkTimeline() { return true }
        return try await store.hasLostCommits(within: Self.settling)
    }

    /// - Returns: whether the database may have lost commits.
    private func checkTimeline() async throws -> Bool {
        guard let change = try await store.checkTimeline() else { return false }
        logger.warning("\(change.text) Unfinished jobs in the ledger will run, even if they have run since.")
        return change.cause != .crash
    }

    /// Deposes a leader that has not renewed its term during its lease, or that has lost the broker.
    private func look(_ watch: inout LeaderWatch) async throws {
        let now = ContinuousClock.now
        guard now - watch.looked >= Self.renewInterval else { return }
        let sign = try await store.leaderLiveness()
        let hangs = watch.hungLeader(sign, at: now) != nil
        guard let leader = sign, hangs || leader.lacksBroker && hasBroker(),
            try await store.depose(term: leader.term, session: leader.session)
        else { return }
        let reason = hangs ? "has not renewed term \(leader.term) for \(Self.lease)" : "has lost the broker"
        logger.warning("the leader \(reason) and is deposed")
    }

    private func lead(_ term: Int64, after delay: Duration, isLeased: Bool) async {
        logger.notice("\(name) leads, term \(term)")
        record.begin(term)
        defer { record.end() }
        await withTaskGroup(of: Void.self) { group in
            if !isLeased {
                group.addTask {
                    if let lost = await connection.closed(), !Task.isCancelled {
                        logger.warning("\(name) no longer leads, because its connection was lost: \(lost)")
                    }
                }
            }
            group.addTask { await keep(term, isLeased: isLeased) }
            for duty in duties {
                group.addTask {
                    // Cancellation ends the sleep, and then the duty does not start.
                    if delay > .zero { try? await Task.sleep(for: delay) }
                    await perform(duty, term: term)
                }
            }
            // The connection is lost, or the term has ended. Duties end only by cancellation.
            await group.next()
            group.cancelAll()
            if isLeased { await resign(term) } else { await connection.close() }
        }
    }

    /// Lets another dispatcher lead before the lease is over. A cancelled leader resigns too.
    private func resign(_ term: Int64) async {
        do {
            _ = try await runDespiteCancellation(within: Self.renewInterval) { try await store.depose(term: term) }
        } catch { logger.notice("term \(term) ends with its lease: \(error)") }
    }

    /// Renews the term until it has ended or the task is cancelled. A leased term also ends where a session would be lost: with a
    /// failover, or when the database does not answer.
    private func keep(_ term: Int64, isLeased: Bool) async {
        var connectedAt = ContinuousClock.now
        while !Task.isCancelled {
            do {
                if try await checkTimeline(), isLeased { return }
                if hasBroker() { connectedAt = .now }
                let lacksBroker = .now - connectedAt >= Self.brokerGrace
                guard try await store.renewTerm(term, isLeased: isLeased, lacksBroker: lacksBroker) else {
                    return logger.warning("\(name) no longer leads, because another dispatcher has ended its term")
                }
            } catch {
                if !Task.isCancelled { logger.warning("the leader's term could not be renewed: \(error)") }
                if isLeased { return }
            }
            // Cancellation ends the sleep and then the loop.
            try? await Task.sleep(for: Self.renewInterval)
        }
    }

    private func perform(_ duty: Duty, term: Int64) async {
        var failures = 0
        while !Task.isCancelled {
            var pause: Duration
            let began = ContinuousClock.now
            do {
                pause = try await duty.round(term)
                failures = 0
                record.done(duty.name, .now - began)
            } catch {
                failures += 1
                if !Task.isCancelled { record.failed(duty.name, "\(error)") }
                pause = RetryLoop(initial: .milliseconds(100)).pause(afterFailure: failures)
                if !Task.isCancelled, failures % 10 == 1 { logger.warning("\(duty.name): \(error)") }
            }
            // Cancellation ends the wait and then the loop.
            if pause > .zero { await duty.wakeUp.wait(atMost: pause) }
        }
    }
}

/// Detects a leader that hangs: a follower has seen the same session, term and time of renewal for the length of the lease, by
/// its own clock.
package struct LeaderWatch: Sendable {
    package private(set) var looked: ContinuousClock.Instant
    private let lease: Duration
    private var sign: LeaderLiveness?
    private var since: ContinuousClock.Instant

    package init(lease: Duration, now: ContinuousClock.Instant = .now) {
        self.lease = lease
        (looked, since) = (now, now)
    }

    var hasLeader: Bool { sign != nil }

    /// - Returns: the leader, if it hangs.
    package mutating func hungLeader(_ sign: LeaderLiveness?, at now: ContinuousClock.Instant) -> LeaderLiveness? {
        looked = now
        if sign != self.sign { (self.sign, since) = (sign, now) }
        return now - since >= lease ? sign : nil
    }
}
