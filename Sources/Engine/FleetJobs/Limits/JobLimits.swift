/// Rate and concurrency limits that all workers of the fleet share. Operators set them with `gaia limit`.
///
/// A limit has a name. It can have a *rate* (units per second), a *concurrency* (how many jobs can hold a permit at once, as with
/// a semaphore), or both. It can also be closed for a while. Names that nobody has configured are not limited, and cost almost
/// nothing.
///
/// In tests, use ``InMemoryLimits``.
public protocol JobLimits: Sendable {
    /// Takes units of a rate, such as calls or bytes. Waits until they are available.
    ///
    /// - Parameters:
    ///   - units: how many to take.
    ///   - name: the limit, such as `api.host.example.org` or `network.bytes`.
    ///   - limit: how long to wait at most. The job keeps its slot meanwhile. With zero, it does not wait.
    /// - Throws: ``LimitError``, or `CancellationError`. Then no units were taken.
    func spend(_ units: Int, of name: String, within limit: Duration) async throws

    /// Takes units of a rate. It waits for at most 100 ms, or for 30 s in a job that is not repeatable. If the units exceed the burst,
    /// it also waits for the rest of them.
    ///
    /// - Throws: ``LimitError``, or `CancellationError`. Then no units were taken.
    func spend(_ units: Int, of name: String) async throws

    /// Takes a permit. Waits until one is free. Return it with ``leave(_:)``, or use ``withPermit(_:within:isolation:_:)``.
    ///
    /// - Throws: ``LimitError``, or `CancellationError`. Then no permit was taken.
    func enter(_ name: String, within limit: Duration) async throws -> LimitPermit

    /// Returns a permit.
    func leave(_ permit: LimitPermit)

    /// Closes a limit for the whole fleet, for example because a server asked for a pause. Until the pause is over, every
    /// call for this limit throws ``LimitError/closed(name:reopens:)`` at once. If it is closed for longer already, this has no
    /// effect.
    func close(_ name: String, for pause: Duration)
}

/// Limits that can take units back.
package protocol RefundingLimits {
    /// Returns units that were just taken and will not be used, for example because the next limit was used up.
    func refund(_ units: Int, of name: String)
}

/// A permit that a job holds.
public struct LimitPermit: Sendable, Hashable {
    /// The name of the limit.
    public let name: String
    /// Identifies the permit.
    public let number: Int64

    /// Creates a permit, for your own implementation of ``JobLimits``.
    public init(name: String, number: Int64) {
        self.name = name
        self.number = number
    }
}

/// A limit could not be used. If the handler does not catch this error, the job leaves its slot and waits for the limit. That uses no
/// attempt and records no error. Then the handler runs again from its start.
///
/// A job that is not repeatable becomes `indeterminate` instead, because the handler may have done something before. If it has not,
/// catch the error and throw its ``failure``.
public enum LimitError: Error, Sendable, Equatable, CustomStringConvertible {
    /// The wait for these units, or for a permit, would have been too long. Try again after about this time.
    case busy(name: String, retryAfter: Duration, units: Int = 1)
    /// The limit is closed. It opens again after this time.
    case closed(name: String, reopens: Duration)
    /// The database did not answer in time, or the wait is too short ever to get these units. The job is retried after a pause, and
    /// uses no attempt.
    case unavailable(name: String, reason: String)
    /// The name is that of a subsystem, a type or a subject, whose limits the fleet applies before a job starts. The job is discarded.
    case reserved(name: String)

    /// What went wrong, for people.
    public var description: String {
        switch self {
        case .busy(let name, let pause, _): "the limit '\(name)' is used up for another \(pause)"
        case .closed(let name, let pause): "the limit '\(name)' is closed for the whole fleet for another \(pause)"
        case .unavailable(let name, let reason): "the limit '\(name)' could not be used: \(reason)"
        case .reserved(let name): "the fleet applies the limit '\(name)' before a job starts; do not ask for it"
        }
    }

    /// The failure that makes a job wait for the limit, even if the job is not repeatable. It waits at most 10 s longer than the
    /// limit requires, so use a snooze for a pause of your own.
    public var failure: JobFailure {
        switch self {
        case .busy(let name, let pause, let units):
            JobFailure(LimitWait(name: name, units: units, pause: pause), code: "limit.busy", message: description)
        case .closed(let name, let pause):
            JobFailure(LimitWait(name: name, pause: pause), code: "limit.closed", message: description)
        case .unavailable:
            // Jitter, so that the jobs do not all come back at the same moment.
            JobFailure(
                .throttled(retryAfter: .seconds(Double.random(in: 1...1.25))), code: "limit.unavailable",
                message: description)
        case .reserved: JobFailure(.permanent, code: "limit.reserved", message: description)
        }
    }
}

/// What a job waits for after it has left its slot.
public struct LimitWait: Sendable, Equatable {
    /// The name of the limit.
    public let name: String
    /// How many units of the limit's rate the job needs.
    public let units: Int
    /// In how much time the limit was expected to have room again.
    public let pause: Duration

    package init(name: String, units: Int = 1, pause: Duration) {
        self.name = name
        self.units = units
        self.pause = min(max(pause, LimitBound.waitShort), LimitBound.closeMax)
    }
}

/// Bounds for the use of limits.
package enum LimitBound {
    /// The longest name in bytes.
    package static let nameBytesMax = 200
    /// How long a job waits in its slot if it loses nothing by leaving it.
    package static let waitShort: Duration = .milliseconds(100)
    /// How long a job waits in its slot if it cannot simply start again.
    package static let waitLong: Duration = .seconds(30)
    /// How long this task waits if it does not say.
    @TaskLocal package static var waitDefault = waitShort
    /// The longest time for which a limit can be closed.
    package static let closeMax: Duration = .seconds(24 * 60 * 60)

    /// Whether a text can name a limit: 1 to ``nameBytesMax`` bytes without spaces. An asterisk is allowed only as `.*` at the
    /// end, which makes the name a pattern.
    package static func isName(_ name: String) -> Bool {
        let own = name.hasSuffix(".*") ? name.utf8.dropLast(2) : name.utf8[...]
        return (1...nameBytesMax).contains(name.utf8.count) && own.allSatisfy { $0 > 0x20 && $0 != 0x7F && $0 != 0x2A }
    }

    /// The fleet already counts each job against the limits of its subsystem, its type and its subject. If handlers could ask for
    /// these names, their permits would come on top of that count.
    package static func checkNotReserved(_ name: String) throws(LimitError) {
        if reservedPrefixes.contains(where: { name.utf8.starts(with: $0.utf8) }) { throw .reserved(name: name) }
    }

    private static let reservedPrefixes = ["subsystem.", "type.", "subject."]
}

extension JobLimits {
    /// Takes units of a rate, and waits for the default time.
    public func spend(_ units: Int, of name: String) async throws {
        try await spend(units, of: name, within: LimitBound.waitDefault)
    }

    /// Takes a permit, runs `body`, and returns the permit. It waits for the permit for at most `limit`. The default is 100 ms, or 30 s
    /// in a job that is not repeatable. `body` cannot sleep, wait for a signal or call a job, because a wait ends the attempt.
    ///
    /// - Throws: what `body` throws, ``LimitError``, or `CancellationError`.
    public func withPermit<Value>(
        _ name: String, within limit: Duration? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> Value
    ) async throws -> Value {
        let permit = try await enter(name, within: limit ?? LimitBound.waitDefault)
        defer { leave(permit) }
        return try await body()
    }
}
