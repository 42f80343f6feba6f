/// Retries an operation with exponential backoff and jitter. The fleet uses it for its own connections and requests.
///
/// ```swift
/// try await RetryLoop(limit: .seconds(30))(isHopeless: { $0 is InvalidURL }) { try await connect() }
/// ```
///
/// Jobs are retried by their ``RetryPolicy`` instead.
package struct RetryLoop: Sendable {
    /// The pause after the first failure. It doubles with each further failure.
    package var initial: Duration
    /// The longest pause.
    package var cap: Duration
    /// How long to retry in total. Nil means until the task is cancelled.
    package var limit: Duration?

    package init(initial: Duration = .milliseconds(50), cap: Duration = .seconds(2), limit: Duration? = nil) {
        self.initial = initial
        self.cap = cap
        self.limit = limit
    }

    /// The pause after failure number `count`, starting at 1. It is drawn from the upper half of the range, so it is never zero.
    package func pause(afterFailure count: Int) -> Duration {
        var random = SystemRandomNumberGenerator()
        return pause(afterFailure: count, using: &random)
    }

    /// The same, with a given random number generator.
    package func pause(afterFailure count: Int, using random: inout some RandomNumberGenerator) -> Duration {
        let ceiling = min(initial.milliseconds << min(max(count - 1, 0), 20), cap.milliseconds)
        return .milliseconds(Int64.random(in: max(ceiling / 2, 1)...max(ceiling, 1), using: &random))
    }

    /// Calls `body` until it succeeds.
    ///
    /// - Parameters:
    ///   - isHopeless: returns true for errors that a retry cannot fix. They are thrown at once.
    ///   - onFailure: called after each failure that is retried, with the error, the number of failures, and the pause.
    /// - Throws: the last error if it is hopeless or the time is up; `CancellationError` if the task is cancelled.
    package func callAsFunction<Value>(
        isolation: isolated (any Actor)? = #isolation,
        isHopeless: (any Error) -> Bool = { _ in false },
        onFailure: (any Error, Int, Duration) -> Void = { _, _, _ in },
        _ body: () async throws -> Value
    ) async throws -> Value {
        let begin = ContinuousClock.now
        var failures = 0
        while true {
            do {
                return try await body()
            } catch {
                failures += 1
                try Task.checkCancellation()
                let pause = pause(afterFailure: failures)
                if isHopeless(error) { throw error }
                if let limit, ContinuousClock.now - begin + pause > limit { throw error }
                onFailure(error, failures, pause)
                try await Task.sleep(for: pause)
            }
        }
    }
}
