/// The pauses between connection attempts: a random time between zero and a ceiling that doubles with each failure (full
/// jitter). This keeps a fleet from reconnecting all at once. Pure.
package struct ReconnectBackoff: Sendable, Hashable {
    package let initial: Duration
    package var max: Duration
    /// The ceiling of the last pause; nil if nothing has failed since ``reset()``.
    private var ceiling: Duration?

    package init(initial: Duration = .milliseconds(100), max: Duration = .seconds(10)) {
        self.initial = initial
        self.max = max
    }

    package var hasFailed: Bool { ceiling != nil }

    package mutating func reset() { ceiling = nil }

    /// The pause after another failure.
    ///
    /// - Parameter fraction: a random number from 0 up to 1.
    package mutating func next(fraction: Double = .random(in: 0..<1)) -> Duration {
        let raised = Swift.min(ceiling.map { $0 * 2 } ?? initial, max)
        ceiling = raised
        return raised * fraction
    }
}
