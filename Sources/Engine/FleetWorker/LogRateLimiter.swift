/// Keeps the log readable while thousands of jobs fail: allows ``linesPerSecond`` and counts the lines that were left out.
package struct LogRateLimiter: Sendable {
    package static let linesPerSecond = 20

    private var second: ContinuousClock.Instant?
    private var written = 0
    private var leftOut = 0

    package init() {}

    /// - Returns: how many lines were left out before this one; nil if this one must be left out too.
    package mutating func take(at now: ContinuousClock.Instant) -> Int? {
        if second.map({ now - $0 >= .seconds(1) }) ?? true { (second, written) = (now, 0) }
        guard written < Self.linesPerSecond else {
            leftOut += 1
            return nil
        }
        written += 1
        defer { leftOut = 0 }
        return leftOut
    }
}
