/// A lock that a job holds.
public struct LockGrant: Sendable, Hashable {
    /// The name of the lock.
    public let name: String
    /// The fencing token. It is higher than the token of every earlier holder of this lock. Pass it with each write that the lock
    /// protects. The receiver must reject a token that is lower than one it has seen; in the fleet's database, `gaia.lock_check`
    /// does.
    public let token: Int64

    /// Creates a grant, for your own implementation of ``JobLocks``.
    public init(name: String, token: Int64) {
        self.name = name
        self.token = token
    }
}

/// A lock could not be taken. If the handler does not catch this error, the job is usually retried later; see ``failure``. A job
/// that is not repeatable becomes `indeterminate` instead, because the handler may have done something before. If it has not, catch
/// the error and throw its ``failure``.
public enum LockError: Error, Sendable, Equatable, CustomStringConvertible {
    /// Others held the lock until the wait was over.
    case busy(name: String, waited: Duration)
    /// Too many jobs are waiting for this lock already.
    case crowded(name: String)
    /// The database did not answer in time.
    case unavailable(name: String, reason: String)
    /// The worker's epoch has ended, so another worker may own the job.
    case fenced(name: String)
    /// This job already holds the lock or waits for it. It would wait for itself forever.
    case nested(name: String)
    /// The name is empty, longer than 200 bytes, or contains U+0000.
    case invalidName(String)

    /// What went wrong, for people.
    public var description: String {
        switch self {
        case .busy(let name, let waited): "the lock '\(name)' was held by others for \(waited)"
        case .crowded(let name): "too many jobs are waiting for the lock '\(name)'"
        case .unavailable(let name, let reason): "the lock '\(name)' could not be requested: \(reason)"
        case .fenced(let name): "the lock '\(name)' cannot be taken because the worker's epoch has ended"
        case .nested(let name): "this job already holds the lock '\(name)' or waits for it; take it only once"
        case .invalidName(let name):
            "a lock's name must have 1 to \(LockLimit.nameBytesMax) bytes and no U+0000; this one has \(name.utf8.count) bytes"
        }
    }

    /// The failure to record if a handler throws this error. `nested` and `invalidName` are permanent. All others retry the job
    /// after a pause and use no attempt.
    public var failure: JobFailure {
        switch self {
        case .busy(_, let waited):
            // About as long as the handler waited, with jitter.
            let pause = max(.seconds(1), min(waited, .seconds(60)))
            return JobFailure(
                .throttled(retryAfter: pause * Double.random(in: 0.5...1.5)), code: "lock.busy", message: description)
        case .crowded:
            return JobFailure(
                .throttled(retryAfter: .seconds(Double.random(in: 5...15))), code: "lock.crowded", message: description)
        case .unavailable:
            return JobFailure(
                .throttled(retryAfter: .seconds(Double.random(in: 0.5...1.5))), code: "lock.unavailable",
                message: description)
        case .fenced:
            return JobFailure(.throttled(retryAfter: .zero), code: "lock.fenced", message: description)
        case .nested: return JobFailure(.permanent, code: "lock.nested", message: description)
        case .invalidName: return JobFailure(.permanent, code: "lock.name", message: description)
        }
    }
}

/// Bounds for the use of locks.
package enum LockLimit {
    /// The longest name in bytes.
    package static let nameBytesMax = 200
    /// The longest wait. Longer ones are shortened to it.
    package static let waitMax: Duration = .seconds(3_600)

    package static func check(_ name: String) throws(LockError) {
        guard (1...nameBytesMax).contains(name.utf8.count), !name.utf8.contains(0) else {
            throw LockError.invalidName(name)
        }
    }
}

/// Provides locks to the handlers of one attempt. Handlers use them through ``JobContext/withLock(_:within:isolation:_:)``. In
/// tests, use ``InMemoryLocks``.
public protocol JobLocks: Sendable {
    /// Takes a lock. Waits for at most `limit`. With zero, it does not wait.
    ///
    /// - Throws: ``LockError``, or `CancellationError` if the task is cancelled. Then the lock is neither held nor requested.
    func acquire(_ name: String, within limit: Duration) async throws -> LockGrant

    /// Releases a lock. Works in a cancelled task too, and retries until it succeeds.
    func release(_ grant: LockGrant) async
}

extension JobContext {
    /// Runs `body` while this job holds a lock. No other job or service of the fleet can hold the same lock at that time.
    ///
    /// ```swift
    /// try await context.withLock("shop/invoice/\(invoice)") { lock in
    ///     try await write(invoice, fencingToken: lock.token)
    /// }
    /// ```
    ///
    /// Waiting jobs get the lock in the order in which they asked. The lock is released when `body` returns or throws.
    ///
    /// The lock is also lost when the worker's epoch ends. Then `body` is cancelled, but another job can get the lock before
    /// `body` has stopped. So pass the token with every write that the lock protects.
    ///
    /// To take several locks, nest the calls. Always take them in the same order: otherwise two jobs can wait for each other
    /// until `limit` is over.
    ///
    /// - Parameters:
    ///   - name: 1 to 200 bytes. All services that use the same database share the names.
    ///   - limit: how long to wait for the lock, at most an hour. With zero, it does not wait.
    ///   - isolation: the caller's actor. Leave it out.
    ///   - body: the work that needs the lock. It cannot sleep, wait for a signal or call a job, because a wait ends the attempt.
    /// - Throws: what `body` throws, or ``LockError`` if the lock could not be taken.
    public func withLock<Value>(
        _ name: String, within limit: Duration = .seconds(10), isolation: isolated (any Actor)? = #isolation,
        _ body: (LockGrant) async throws -> Value
    ) async throws -> Value {
        try LockLimit.check(name)
        let grant = try await locks.acquire(name, within: max(.zero, min(limit, LockLimit.waitMax)))
        steps?.note("the lock '\(name)'", isHeld: true)
        let result: Result<Value, any Error>
        do { result = .success(try await body(grant)) } catch { result = .failure(error) }
        steps?.note("the lock '\(name)'", isHeld: false)
        await locks.release(grant)
        return try result.get()
    }
}
