import FleetModel
import PostgresClient

/// A fleet worker's request for a lock. The worker chooses the request number, which is unique within its epoch. So it can repeat
/// the request if the answer was lost.
package struct LockRequest: Sendable, Hashable {
    package let name: String
    package let request: Int64
    /// The job, for people to read.
    package let holder: String
    /// How long to wait for the lock; zero to take it only if it is free.
    package let wait: Duration

    package init(name: String, request: Int64, holder: String, wait: Duration) {
        self.name = name
        self.request = request
        self.holder = holder
        self.wait = wait
    }
}

/// Identifies a request of a worker.
package struct LockRequestID: Sendable, Hashable {
    package let name: String
    package let request: Int64

    package init(name: String, request: Int64) {
        self.name = name
        self.request = request
    }
}

/// The state of a request.
package enum LockAnswer: Sendable, Hashable {
    case held(token: Int64)
    /// It waits in the queue.
    case waiting
    /// Another holder has the lock, and the request does not wait.
    case refused
    /// Too many requests wait for this lock.
    case crowded
    /// Another transaction blocks the name. Try again.
    case busy
    /// The requesting epoch has ended.
    case fenced
    /// It neither holds the lock nor waits: its wait has ended, or an operator took the lock away.
    case gone
}

/// The result of releasing a lock or withdrawing a request.
package enum LockReleaseAnswer: Sendable, Hashable {
    case left
    /// The lock went to another request of the same worker.
    case passed(request: Int64, token: Int64)
    /// Another transaction blocks the name. Try again.
    case busy
}

/// A lock, for `gaia lock list`.
package struct LockRecord: Sendable, Hashable, Codable {
    package var name: String
    package let token: Int64
    /// The job or service.
    package let holder: String
    /// Nil if the holder is not a fleet worker.
    package let worker: String?
    package let acquiredAt: String
    /// When the lease of the holder or its worker ends, unless it is renewed.
    package let until: String?
    /// Whether the holder still holds the lock.
    package let live: Bool
    package let waiters: Int
}

/// A lock that an operator took away.
package struct RevokedLock: Sendable, Hashable {
    package let token: Int64
    package let holder: String
    package let worker: String?
    package let acquiredAt: String
    /// The new holder and its token, if there is one.
    package let newHolder: String?
    package let newToken: Int64?
}

// MARK: Fleet workers

extension FleetStore {
    /// Notifies a worker that one of its requests can get its lock. The payload is the request number.
    package static func lockChannel(of worker: Int64) -> String { "gaia_lock_\(worker)" }

    /// Requests locks in one round trip.
    ///
    /// - Parameter requests: each with another number. Several can have the same name.
    /// - Returns: an answer for each, in the same order.
    /// - Throws: `PostgresError`. After `.outcomeUnknown` make the same call again.
    package func requestLocks(_ requests: [LockRequest], by owner: WorkerEpoch) async throws -> [LockAnswer] {
        if requests.isEmpty { return [] }
        let entering = SQL.lockEnter(
            worker: owner.worker, epoch: owner.epoch, names: requests.map(\.name), requests: requests.map(\.request),
            holders: requests.map(\.holder), waits: requests.map(\.wait))
        let answers = try Self.answers(await pool.execute(entering))
        return requests.map { answers[$0.request] ?? .busy }
    }

    /// Reads the state of waiting requests, and passes on locks whose holders are gone.
    ///
    /// - Returns: `held`, `waiting` or `gone` for each, in the same order.
    package func pollLocks(_ requests: [LockRequestID], by owner: WorkerEpoch) async throws -> [LockAnswer] {
        if requests.isEmpty { return [] }
        let looking = SQL.lockLook(
            worker: owner.worker, epoch: owner.epoch, names: requests.map(\.name), requests: requests.map(\.request))
        let answers = try Self.answers(await pool.execute(looking))
        return requests.map { answers[$0.request] ?? .gone }
    }

    /// Releases locks and withdraws requests. The next request in the queue gets the lock in the same transaction.
    ///
    /// - Returns: an answer for each, in the same order.
    package func releaseLocks(_ requests: [LockRequestID], by owner: WorkerEpoch) async throws -> [LockReleaseAnswer] {
        if requests.isEmpty { return [] }
        var answers: [Int64: LockReleaseAnswer] = [:]
        let leaving = SQL.lockLeave(
            worker: owner.worker, epoch: owner.epoch, names: requests.map(\.name), requests: requests.map(\.request))
        for row in try await pool.execute(leaving) {
            if row.answer == "busy" {
                answers[row.request] = .busy
            } else if let heir = row.heir, let token = row.heirToken {
                answers[row.request] = .passed(request: heir, token: token)
            } else {
                answers[row.request] = .left
            }
        }
        return requests.map { answers[$0.request] ?? .busy }
    }

    private static func answers(_ rows: [SQL.LockEnterRow]) throws -> [Int64: LockAnswer] {
        var answers: [Int64: LockAnswer] = [:]
        for row in rows {
            answers[row.request] =
                switch (row.answer, row.token) {
                case ("held", let token?): .held(token: token)
                case ("waiting", _): .waiting
                case ("refused", _): .refused
                case ("crowded", _): .crowded
                case ("busy", _): .busy
                case ("fenced", _): .fenced
                case ("gone", _): .gone
                default: throw UnknownState(name: row.answer)
                }
        }
        return answers
    }
}

// MARK: Any other holder

extension FleetStore {
    /// Joins the queue for a lock, for a process that is not a fleet worker. The lock has its own lease.
    ///
    /// - Parameters:
    ///   - lease: 100 ms to a day.
    ///   - wait: how long the request stays in the queue; 100 ms to a day.
    /// - Returns: a number for ``holdsLock(_:number:)``. When that returns true, the number is the lock's token.
    package func queueForLock(_ name: String, holder: String, lease: Duration, wait: Duration) async throws -> Int64 {
        try await pool.execute(SQL.lockQueue(name: name, holder: holder, lease: lease, wait: wait))
    }

    /// Whether the request with this number holds the lock now.
    ///
    /// - Throws: `PostgresError` with the state `LK001` if the request no longer waits.
    package func holdsLock(_ name: String, number: Int64) async throws -> Bool {
        try await pool.execute(SQL.lockPoll(name: name, number: number))
    }

    /// Renews the lease, from now on.
    ///
    /// - Returns: false if the lock is no longer held with this token.
    package func renewLock(_ name: String, token: Int64, lease: Duration) async throws -> Bool {
        try await pool.execute(SQL.lockRenew(name: name, token: token, lease: lease))
    }

    /// Releases a lock, or leaves its queue.
    ///
    /// - Returns: false if there was nothing with this token.
    @discardableResult
    package func unlock(_ name: String, token: Int64) async throws -> Bool {
        try await pool.execute(SQL.lockRelease(name: name, token: token))
    }
}

// MARK: Operators

extension FleetStore {
    /// The most locks that ``locks(named:)`` returns.
    package static let locksListedMax = 10_000

    /// The locks that are held, by name. Includes locks of dead holders until they are taken over.
    package func locks(named name: String? = nil) async throws -> [LockRecord] {
        try await pool.execute(SQL.lockList(name: name, limit: Self.locksListedMax))
    }

    /// Takes a lock away from its holder. Waits for a guarded write that is running.
    ///
    /// - Parameter token: take it only if it is held with this token; nil for any.
    /// - Returns: the lock that was taken, or nil.
    package func forceLock(_ name: String, token: Int64? = nil) async throws -> RevokedLock? {
        try await pool.execute(SQL.lockForce(name: name, token: token))
    }
}
