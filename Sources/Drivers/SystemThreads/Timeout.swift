/// Sleeps like `Task.sleep`. Use it for a timeout, which is usually cancelled.
///
/// Swift keeps about 800 bytes for a cancelled sleep until that sleep would have ended. So this function begins with a sleep of one
/// second, and doubles it each time.
package func awaitTimeout(_ limit: Duration, clock: some Clock<Duration> = ContinuousClock()) async throws {
    let start = clock.now
    var end = Duration.zero
    repeat {
        end = min(limit, end * 2 + .seconds(1))
        try await clock.sleep(until: start.advanced(by: end), tolerance: nil)
    } while end < limit
}

/// Calls `action` after `limit`, unless the returned task is cancelled first.
package func startTimer(_ limit: Duration, _ action: @escaping @Sendable () -> Void) -> Task<Void, Never> {
    Task { if (try? await awaitTimeout(limit)) != nil { action() } }
}
