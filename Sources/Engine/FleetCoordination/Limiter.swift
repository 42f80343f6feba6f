import FleetModel
import FleetStore

/// One worker's part of a limit, and the jobs that wait for it: units of a rate, or permits.
protocol Limiter {
    associatedtype Request: LimitRequest
    associatedtype Answer: LimitAnswer

    init(_ name: String, _ rule: LimitRule, now: ContinuousClock.Instant)
    /// Whether a rule sets this kind of limit.
    static func isLimited(by rule: LimitRule) -> Bool
    /// Whether this limiter can be removed.
    func isIdle(_ now: ContinuousClock.Instant) -> Bool
    mutating func change(_ rule: LimitRule)
    /// Ends all waits: with this error, or successfully.
    mutating func clear(_ error: LimitError?) -> [LimitOutcome]
    /// The worker's epoch has ended.
    mutating func epochEnded()
    /// Serves waiting jobs, and ends waits that have timed out.
    mutating func advance(_ now: ContinuousClock.Instant) -> [LimitOutcome]
    /// When to call ``advance(_:)`` next. Nil if nothing waits for a time.
    mutating func nextAdvance(_ now: ContinuousClock.Instant) -> ContinuousClock.Instant?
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
