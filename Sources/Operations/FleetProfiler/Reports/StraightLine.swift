/// A straight line fitted to points by least squares.
package struct StraightLine: Sendable, Equatable {
    package let slope, intercept: Double
    /// The standard error of the slope. Successive measurements of a process are correlated, so it uses the effective number of
    /// independent points: n·(1 − r)/(1 + r), where r is the lag-1 autocorrelation of the residuals.
    package let slopeError: Double

    /// - Returns: nil for fewer than three points, or if all have the same x.
    package init?(_ points: [(x: Double, y: Double)]) {
        guard points.count >= 3 else { return nil }
        let count = Double(points.count)
        let (meanX, meanY) = (points.reduce(0) { $0 + $1.x } / count, points.reduce(0) { $0 + $1.y } / count)
        let spread = points.reduce(0) { $0 + ($1.x - meanX) * ($1.x - meanX) }
        guard spread > 0 else { return nil }
        let slope = points.reduce(0) { $0 + ($1.x - meanX) * ($1.y - meanY) } / spread
        let intercept = meanY - slope * meanX
        let residuals = points.map { $0.y - intercept - slope * $0.x }
        let squares = residuals.reduce(0) { $0 + $1 * $1 }
        let repeats = zip(residuals, residuals.dropFirst()).reduce(0) { $0 + $1.0 * $1.1 }
        let repetition = squares > 0 ? min(max(repeats / squares, 0), 0.99) : 0
        let independent = max(count * (1 - repetition) / (1 + repetition), 3)
        self.slope = slope
        self.intercept = intercept
        slopeError = (squares / ((independent - 2) * spread)).squareRoot()
    }

    package func y(at x: Double) -> Double { intercept + slope * x }
}
