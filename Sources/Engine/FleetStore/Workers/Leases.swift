import FleetModel
import PostgresClient

/// What a worker reports when it registers.
package struct WorkerRegistration: Sendable {
    package let name: String
    package let host: String
    package let processID: Int32
    package let subsystems: [String]
    package let slots: Int
    package let mode: WorkerMode
    /// The operator's name for the program that it runs.
    package let release: String?
    /// A JSON object: the name of each type that it has a handler for, with its schema as a string.
    let types: String
    /// A JSON object, as ``WorkerRecord/unserved``.
    let unserved: String

    package init(
        name: String, host: String, processID: Int32, subsystems: [String], slots: Int, mode: WorkerMode = .push,
        release: String? = nil, definitions: [JobDefinition] = [], unserved: [String: String] = [:]
    ) {
        self.unserved = JSONValue.object(unserved.mapValues { .string($0) }).text()
        self.release = release
        var schemas: [String: JSONValue] = [:]
        for definition in definitions { schemas[definition.type.name] = .string(JobTypeRecord(definition).schema) }
        types = JSONValue.object(schemas).text()
        self.name = name
        self.host = host
        self.processID = processID
        self.subsystems = subsystems
        self.slots = slots
        self.mode = mode
    }

    fileprivate func registering(lease: Duration, hasLock: Bool) -> PostgresQuery<WorkerEpoch> {
        SQL.registerWorker(
            name: name, host: host, processID: Int(processID), version: FleetModel.version, subsystems: subsystems,
            slots: slots, mode: mode.rawValue, release: release, types: types, unserved: unserved, lease: lease,
            hasLock: hasLock && mode != .remote)
    }

    fileprivate func restoring(as last: WorkerEpoch) -> PostgresQuery<Int> {
        SQL.restoreWorker(
            name: name, host: host, processID: Int(processID), version: FleetModel.version, subsystems: subsystems,
            slots: slots, mode: mode.rawValue, release: release, types: types, unserved: unserved, worker: last.worker,
            lastEpoch: last.epoch)
    }
}

/// A trigger on `gaia.worker` has refused a worker, because remote workers serve one of its subsystems.
package struct RegistrationRefused: Error, CustomStringConvertible {
    package let description: String
}

/// How a worker gets its jobs.
package enum WorkerMode: String, Sendable, Codable, CaseIterable, PostgresText {
    /// The broker delivers them.
    case push
    /// It has only a lease, and no connection to the broker or the database. Another process claims and completes its jobs for it.
    case remote
    /// It runs none. It moves jobs from the broker to `gaia.backlog`, where they wait for remote workers.
    case intake
}

/// What a worker is doing. It reports this when it renews its lease.
package struct WorkerLoad: Sendable {
    package struct Subsystem: Sendable, Equatable, Codable {
        package let name: String
        /// Running jobs, slots, and delivered jobs that wait for a slot.
        package let busy, slots, waiting: Int
        /// Problems of the subsystem's resources. The number and the length are limited.
        package let notices: [SubsystemNotice]
        /// The subsystem's resources, such as open tabs, as text. Limited to the same length.
        package let holdings: String?
        /// What it has done so far. Nil if the worker's release does not report it.
        package let counters: SubsystemCounters?
        /// For how long the worker has had jobs and free slots but claimed none. Nil if it claims jobs.
        package let stalledSeconds: Int?
        /// The age of the oldest message that waits for a slot.
        let waitedMilliseconds: Int64?

        static let noticesMax = 10
        static let noticeCharactersMax = 200

        package init(
            name: String, busy: Int, slots: Int, waiting: Int, notices: [SubsystemNotice] = [], holdings: String? = nil,
            counters: SubsystemCounters? = nil, stalledSeconds: Int? = nil, waited: Duration? = nil
        ) {
            (self.name, self.busy, self.slots, self.waiting) = (name, busy, slots, waiting)
            self.notices = notices.prefix(Self.noticesMax).map { $0.cut(to: Self.noticeCharactersMax) }
            self.holdings = holdings.map { String($0.prefix(Self.noticeCharactersMax)) }
            self.counters = counters
            self.stalledSeconds = stalledSeconds
            waitedMilliseconds = waited?.milliseconds
        }

        private enum CodingKeys: String, CodingKey {
            case busy, slots, waiting, notices, holdings, counters
            case stalledSeconds = "stalled_s"
            case waitedMilliseconds = "waited_ms"
        }

        /// Reads a member of a ``WorkerLoad/document``. Workers of different releases can run together, so every field can be missing.
        package init(from decoder: any Decoder) throws {
            let fields = try decoder.container(keyedBy: CodingKeys.self)
            func number(_ key: CodingKeys) throws -> Int? { try fields.decodeIfPresent(Int.self, forKey: key) }
            let (busy, slots, waiting) = try (number(.busy), number(.slots), number(.waiting))
            let notices = try fields.decodeIfPresent([SubsystemNotice].self, forKey: .notices)
            try self.init(
                name: decoder.codingPath.last?.stringValue ?? "", busy: busy ?? 0, slots: slots ?? 0,
                waiting: waiting ?? 0, notices: notices ?? [],
                holdings: fields.decodeIfPresent(String.self, forKey: .holdings),
                counters: fields.decodeIfPresent(SubsystemCounters.self, forKey: .counters),
                stalledSeconds: number(.stalledSeconds))
        }
    }

    /// The number of jobs that it owns.
    package let busy: Int
    package let subsystems: [Subsystem]
    /// The jobs whose handlers ignore their cancellation.
    let notStopping: [JobIdentity]
    /// The jobs that it has ended per second, by the id of the worker that ran them.
    let rates: [Int64: Double]

    package init(busy: Int, subsystems: [Subsystem] = [], notStopping: [JobIdentity] = [], rates: [Int64: Double] = [:])
    {
        (self.busy, self.subsystems, self.notStopping, self.rates) = (busy, subsystems, notStopping, rates)
    }

    /// `{"api": {"busy": 3, "slots": 20, "waiting": 0, "notices": [{"kind": "plain", "text": "…"}], "counters": {…}}}`
    var document: String {
        get throws { try PayloadCoding.encode(Dictionary(subsystems.map { ($0.name, $0) }) { first, _ in first }) }
    }
}

/// What shows the leader whether a worker is alive.
package struct WorkerLiveness: Sendable, Hashable {
    package let owner: WorkerEpoch
    package let name: String
    /// When it last renewed its lease, by the database's clock. Compared only with earlier values of itself.
    package let renewedAt: PostgresTimestamp
    /// Whether it holds its liveness lock.
    package let isHeld: Bool
    /// The length of its lease.
    package let lease: Duration
}

extension FleetStore {
    /// The default length of a lease.
    package static let leaseDefault: Duration = .seconds(30)

    /// - Parameter hasLock: whether a free liveness lock counts as its death from the start.
    /// - Throws: ``RegistrationRefused``
    package func register(_ registration: WorkerRegistration, lease: Duration, hasLock: Bool = true) async throws
        -> WorkerEpoch
    {
        do {
            return try await pool.execute(registration.registering(lease: lease, hasLock: hasLock))
        } catch {
            guard error.sqlState == "GA007" else { throw error }
            throw RegistrationRefused(description: error.message)
        }
    }

    /// - Returns: false if the epoch has ended. Then the worker no longer owns the jobs that it claimed in it.
    package func renew(_ owner: WorkerEpoch, lease: Duration, load: WorkerLoad, draining: Bool) async throws -> Bool {
        let rates: [String] = load.rates.map { #""\#($0.key)":\#($0.value)"# }
        let query = SQL.renewWorker(
            lease: lease, busy: load.busy, state: draining ? "draining" : "live", load: try load.document,
            notStopping: load.notStopping.map(\.description), rates: "{\(rates.joined(separator: ","))}",
            worker: owner.worker, epoch: owner.epoch)
        return try await pool.execute(query) > 0
    }

    /// Adds the row of a worker again if it is missing, so that the worker can begin another epoch.
    package func restoreWorker(_ registration: WorkerRegistration, as last: WorkerEpoch) async throws {
        try await pool.execute(registration.restoring(as: last))
    }

    package func beginEpoch(worker: Int64, lease: Duration) async throws -> WorkerEpoch {
        // The leader can end the last epoch between the two statements.
        while true {
            let last = try await WorkerEpoch(worker: worker, epoch: pool.execute(SQL.epochOf(worker: worker)))
            if let next = try await beginEpoch(after: last, lease: lease) { return next }
        }
    }

    /// - Returns: nil if the worker has another epoch.
    package func beginEpoch(after last: WorkerEpoch, lease: Duration) async throws -> WorkerEpoch? {
        try await pool.execute(SQL.beginEpoch(lease: lease, worker: last.worker, epoch: last.epoch)).map {
            WorkerEpoch(worker: last.worker, epoch: $0)
        }
    }

    /// Ends the lease after a drain.
    package func release(_ owner: WorkerEpoch) async throws {
        try await pool.execute(Self.releasing(owner))
    }

    /// The statement of ``release(_:)``, for a transaction that does more.
    package static func releasing(_ owner: WorkerEpoch) -> PostgresQuery<Int> {
        SQL.releaseWorker(worker: owner.worker, epoch: owner.epoch)
    }

    /// Takes the worker's liveness lock. The session must be from ``openSession(_:)``.
    ///
    /// - Returns: false if another session still holds it: an old connection of this worker that the server has not closed yet.
    package static func holdLiveness(of worker: Int64, on session: PostgresSession) async throws -> Bool {
        try await session.execute(
            SQL.holdLiveness(lockClass: Int(livenessLockClass), key: Int(Int32(truncatingIfNeeded: worker))))
    }

    /// Records whether the worker holds its liveness lock. While it does not, only its lease counts.
    ///
    /// - Returns: whether a session has the lock.
    @discardableResult
    package func noteLivenessLock(of worker: Int64) async throws -> Bool {
        try await pool.execute(SQL.noteLivenessLock(lockClass: Int64(Self.livenessLockClass), worker: worker))
    }

    /// The liveness of all workers whose epoch has not ended.
    package func workerLiveness() async throws -> [WorkerLiveness] {
        try await pool.execute(SQL.workerLiveness(lockClass: Int64(Self.livenessLockClass))).map { row in
            WorkerLiveness(
                owner: WorkerEpoch(worker: row.id, epoch: row.epoch), name: row.name, renewedAt: row.renewedAt,
                isHeld: row.held, lease: row.lease)
        }
    }

    /// Ends the epoch of a worker that is gone. Its jobs can then be claimed by others.
    ///
    /// - Parameter renewal: its last renewal, if that is too old. Nil if the reason is that nobody holds its liveness lock.
    /// - Returns: false if the worker has renewed its lease meanwhile, or if another dispatcher leads.
    package func endEpoch(
        of owner: WorkerEpoch, since renewal: PostgresTimestamp? = nil, term: Int64
    ) async throws -> Bool {
        let query = SQL.endEpoch(
            worker: owner.worker, epoch: owner.epoch, term: term, renewedAt: renewal,
            lockClass: Int64(Self.livenessLockClass))
        return try await pool.execute(query) > 0
    }

    /// Makes parked deliveries due if the epoch that runs their job has ended.
    ///
    /// - Returns: how many became due.
    package func releaseOrphans(term: Int64) async throws -> Int {
        try await pool.execute(SQL.orphaned(term: term))
    }

    /// Postpones the rechecks of jobs that still run, so that no message is published for them.
    package func postponeRechecks(term: Int64) async throws {
        try await pool.execute(SQL.postponeRechecks(recheck: Self.recheckAfter, term: term))
    }

    /// Tries to take the leader's lock. The server releases it when the session ends.
    package static func takeLeadership(on session: PostgresSession) async throws -> Bool {
        try await session.execute(SQL.takeLeadership(lockClass: Int(leaderLockClass)))
    }

    /// Begins a term. Uses the session that holds the lock, so it fails if that session was lost meanwhile.
    package static func beginTerm(name: String, payloadBytesMax: Int? = nil, on session: PostgresSession) async throws
        -> Int64
    {
        let query = SQL.beginTerm(name: name, endedTerm: nil, payloadBytesMax: payloadBytesMax)
        guard let term = try await session.execute(query) else {
            throw PostgresError(
                kind: .decoding, message: "the database has begun no term for the holder of the leader's lock")
        }
        return term
    }

    /// The last term, if nobody leads.
    package func endedTerm() async throws -> Int64? {
        try await pool.execute(SQL.endedTerm(lockClass: Int64(Self.leaderLockClass)))
    }

    /// Begins a term without the lock.
    ///
    /// - Returns: nil if another dispatcher was faster.
    package func leaseTerm(name: String, payloadBytesMax: Int? = nil, after ended: Int64) async throws -> Int64? {
        try await pool.execute(SQL.beginTerm(name: name, endedTerm: ended, payloadBytesMax: payloadBytesMax))
    }

    /// - Returns: false if the term has ended.
    package func renewTerm(_ term: Int64, isLeased: Bool = false, lacksBroker: Bool = false) async throws -> Bool {
        try await pool.execute(SQL.renewTerm(lacksBroker: lacksBroker, term: term, isLeased: isLeased)) > 0
    }

    /// The leader's last renewal, so that a follower can notice a leader that hangs.
    ///
    /// - Returns: nil if nobody leads.
    package func leaderLiveness() async throws -> LeaderLiveness? {
        try await pool.execute(SQL.watchLeader(lockClass: Int64(Self.leaderLockClass)))
    }

    /// Ends a leader's session or its lease.
    ///
    /// - Returns: false if it had already ended.
    @discardableResult
    package func depose(term: Int64, session: Int32 = 0) async throws -> Bool {
        try await pool.execute(SQL.depose(term: term, lockClass: Int64(Self.leaderLockClass), session: Int(session)))
            > 0
    }

    /// Whether a dispatcher has noticed a failover or a restore in this time.
    package func hasLostCommits(within time: Duration) async throws -> Bool {
        try await pool.execute(SQL.recentLoss(within: time))
    }
}

/// What shows whether the leader is alive. If two values read some time apart are equal, it did nothing in between.
package struct LeaderLiveness: Sendable, Equatable {
    /// The process id of the server's session that holds the lock; 0 for a leader without one.
    package let session: Int32
    /// 0 before the first term.
    package let term: Int64
    /// When the term was last renewed, by the database's clock.
    package let renewedAt: String
    package var lacksBroker = false
}
