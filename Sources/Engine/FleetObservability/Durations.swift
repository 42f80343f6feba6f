import CoreMetrics

extension CoreMetrics.Timer {
    /// Records a duration. For code that imports only CoreMetrics.
    package func took(_ duration: Duration) { recordNanoseconds(duration.nanoseconds) }
}

extension Duration {
    /// Whole nanoseconds, clamped to 64 bits (292 years).
    package var nanoseconds: Int64 {
        // Below nine seconds, 64-bit division is enough, which is faster.
        if let few = Int64(exactly: attoseconds) { return few / 1_000_000_000 }
        return Int64(clamping: attoseconds / 1_000_000_000)
    }
}
