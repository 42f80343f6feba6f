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
/// A leader that has lost the broker steps down if a follower has one. Followers show that with a shared advisory lock. If no
/// dispatcher has a broker, the leader stays, because some duties need only the database.
struct Leadership: Sendable {
    let store: FleetStore
    let name: String
    let logger: Logger
    let duties: [any Duty]
    let record: LeadershipRecord
    private let database: PostgresConfiguration
    private let hasBroker: @Sendable () -> Bool

    /// How often a follower tries to take the lock. A takeover should take at most twice as long.
    static let attemptInterval: Duration = .milliseconds(100)
    /// How often the leader renews its term, and followers check that.
    static let renewInterval: Duration = .seconds(1)
    /// A leader that has not renewed its term for this long is deposed.
    static let lease: Duration = .seconds(4)
    /// The heartbeat of the connection that the leader publishes on. A silent broker is noticed after two of them.
    static let heartbeat: Duration = .seconds(3)
    /// How long a leader can be without the broker. If the broker is gone for all, the followers have noticed that by then.
    static let brokerGrace: Duration = .seconds(2)
    /// How long a dispatcher without the broker leaves the lock to one that has it. After that, the other one hangs.
    static let deference: Duration = .seconds(10)
    /// How long the duties wait after the database has lost commits. Meanwhile workers cancel the jobs whose claims were lost.
    static let settling: Duration = .seconds(2)

    init(
        store: FleetStore, database: PostgresConfiguration, name: String, logger: Logger, duties: [any Duty],
        record: LeadershipRecord, hasBroker: @escaping @Sendable () -> Bool
    ) {
        self.hasBroker = hasBroker
        self.record = record
        self.store = store
        self.name = name
        self.logger = logger
        self.duties = duties
        var configuration = database
        configuration.applicationName = "gaia leadership"
        self.database = configuration
    }

    /// Runs until the task is cancelled.
    func run() async {
        var failures = 0
        while !Task.isCancelled {
            let dedicated = PostgresDedicated(configuration: database, logger: logger)
            do {
                let session = try await dedicated.connect()
                try await follow(on: session)
                let mayHaveLost = try await checkTimeline()
                let term = try await FleetStore.beginTerm(name: name, on: session)
                // Reset only here: connecting and locking also succeed on a read-only database.
                failures = 0
                await lead(term, after: mayHaveLost ? Self.settling : .zero, until: dedicated)
            } catch {
                if !Task.isCancelled {
                    failures += 1
                    if failures % 10 == 1 { logger.warning("leadership: \(error)") }
                    // Cancellation ends the sleep and then the loop.
                    try? await Task.sleep(for: RetryLoop().pause(afterFailure: failures))
                }
            }
            await dedicated.close()
        }
    }

    /// Returns when this dispatcher has the leader's lock.
    private func follow(on session: PostgresSession) async throws {
        var watch = LeaderWatch(lease: Self.lease)
        var isReady = false
        var defersUntil = ContinuousClock.now + Self.deference
        while true {
            if hasBroker() != isReady {
                isReady.toggle()
                try await FleetStore.setReady(isReady, on: session)
            }
            let defers = !isReady && .now < defersUntil
            let yields = defers ? try await FleetStore.isFollowerReady(on: session) : false
            if !yields, try await FleetStore.takeLeadership(on: session) { break }
            try await Task.sleep(for: Self.attemptInterval)
            try await look(&watch, on: session)
            if watch.hasLeader { defersUntil = .now + Self.deference }
        }
        if isReady { return try await FleetStore.setReady(false, on: session) }
        // Otherwise this leader would step down for them again and again.
        if .now >= defersUntil { try await FleetStore.dismissReadyFollowers(on: session) }
    }

    /// - Returns: whether the database may have lost commits.
    @discardableResult
    private func checkTimeline() async throws -> Bool {
        guard let change = try await store.checkTimeline() else { return false }
        logger.warning("\(change.text) Unfinished jobs in the ledger will run, even if they have run since.")
        return change.cause != .crash
    }

    /// Ends the session of a leader that has not renewed its term during its lease.
    private func look(_ watch: inout LeaderWatch, on session: PostgresSession) async throws {
        let now = ContinuousClock.now
        guard now - watch.looked >= Self.renewInterval else { return }
        guard let leader = watch.hungLeader(try await FleetStore.leaderLiveness(on: session), at: now) else { return }
        if try await FleetStore.depose(leader, on: session) {
            logger.warning("the leader has not renewed term \(leader.term) for \(Self.lease) and is deposed")
        }
    }

    private func lead(_ term: Int64, after delay: Duration, until dedicated: PostgresDedicated) async {
        logger.notice("\(name) leads, term \(term)")
        record.begin(term)
        defer { record.end() }
        await withTaskGroup(of: Void.self) { group in
            group.addTask {
                if let lost = await dedicated.closed(), !Task.isCancelled {
                    logger.warning("\(name) no longer leads, because its connection was lost: \(lost)")
                }
            }
            group.addTask { await keep(term) }
            group.addTask { await awaitBetterLeader() }
            for duty in duties {
                group.addTask {
                    // Cancellation ends the sleep, and then the duty does not start.
                    if delay > .zero { try? await Task.sleep(for: delay) }
                    await perform(duty, term: term)
                }
            }
            // The connection is lost, the term has ended, or the leader steps down. Duties end only by cancellation.
            await group.next()
            group.cancelAll()
            await dedicated.close()
        }
    }

    /// Renews the term until it has ended or the task is cancelled.
    private func keep(_ term: Int64) async {
        while !Task.isCancelled {
            do {
                try await checkTimeline()
                guard try await store.renewTerm(term) else {
                    logger.warning("\(name) no longer leads, because another dispatcher has begun a term")
                    return
                }
            } catch {
                if !Task.isCancelled { logger.warning("the leader's term could not be renewed: \(error)") }
            }
            // Cancellation ends the sleep and then the loop.
            try? await Task.sleep(for: Self.renewInterval)
        }
    }

    /// Returns when the broker is lost and a follower has it, or when the task is cancelled.
    private func awaitBetterLeader() async {
        var connectedAt = ContinuousClock.now
        while !Task.isCancelled {
            do {
                try await Task.sleep(for: Self.attemptInterval * 2)
                if hasBroker() { connectedAt = .now }
                guard .now - connectedAt >= Self.brokerGrace, try await store.isFollowerReady() else { continue }
                return logger.warning(
                    "\(name) no longer leads, because it has lost the broker and another dispatcher has not")
            } catch {
                // `keep` reports an outage of the database.
                logger.debug("the followers could not be read: \(error)")
            }
        }
    }

    private func perform(_ duty: any Duty, term: Int64) async {
        var failures = 0
        while !Task.isCancelled {
            var pause: Duration
            let began = ContinuousClock.now
            do {
                pause = try await duty.round(term: term)
                failures = 0
                record.done(duty.name, .now - began)
            } catch {
                failures += 1
                if !Task.isCancelled { record.failed(duty.name, .now - began, "\(error)") }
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
