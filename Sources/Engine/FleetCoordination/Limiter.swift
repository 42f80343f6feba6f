import FleetModel
import FleetStore

/// What the ledger has granted one worker of one limit, and the jobs that wait for more: units of a rate, or permits.
protocol Limiter: Sendable {
    associatedtype Request: LimitRequest
    associatedtype Answer: LimitAnswer

    init(_ name: String, _ rule: LimitRule, now: ContinuousClock.Instant)
    /// Whether a rule sets this kind of limit.
    static func isLimited(by rule: LimitRule) -> Bool
    /// Whether this limiter can be removed.
    func isIdle(_ now: ContinuousClock.Instant) -> Bool
    /// Serves a job from what the worker has, unless other jobs wait.
    mutating func take(for waiter: LimitWaiter) -> Bool
    /// Lets a job join the queue.
    ///
    /// - Returns: an error if the wait would certainly be too long.
    mutating func wait(_ waiter: LimitWaiter) -> LimitError?
    mutating func abandon(_ id: Int64)
    mutating func change(_ rule: LimitRule)
    /// Ends all waits: with this error, or successfully.
    mutating func clear(_ error: LimitError?) -> [LimitOutcome]
    /// The worker's epoch has ended.
    mutating func epochEnded()
    /// Serves waiting jobs, and ends waits that have timed out.
    mutating func advance(_ now: ContinuousClock.Instant) -> [LimitOutcome]
    /// When to call ``advance(_:)`` next. Nil if nothing waits for a time.
    func nextAdvance(_ now: ContinuousClock.Instant) -> ContinuousClock.Instant?
    /// The next request to the database, if any. Only one is in flight at a time.
    mutating func nextRequest(_ now: ContinuousClock.Instant) -> Request?
    mutating func handleAnswer(_ answer: Answer, _ now: ContinuousClock.Instant) -> [LimitOutcome]
    /// The database did not answer the request.
    mutating func fail(_ reason: String, retryAfter: Duration, _ now: ContinuousClock.Instant) -> [LimitOutcome]
}

protocol LimitRequest: Sendable { var name: String { get } }
protocol LimitAnswer: Sendable, Equatable {
    static var unlimited: Self { get }
    static var fenced: Self { get }
    /// For how long the name is closed, if it is closed.
    var closing: Duration? { get }
}

extension UnitsRequest: LimitRequest {}
extension PermitsRequest: LimitRequest {}
extension UnitsAnswer: LimitAnswer {
    var closing: Duration? { if case .closed(let pause) = self { pause } else { nil } }
}
extension PermitsAnswer: LimitAnswer {
    var closing: Duration? { if case .closed(let pause) = self { pause } else { nil } }
}
