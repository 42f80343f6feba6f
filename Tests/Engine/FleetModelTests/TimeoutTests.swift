import Synchronization
import SystemThreads
import Testing

@Suite("Timeouts")
struct TimeoutTests {
    /// Notes when each sleep would end, and returns at once.
    private final class NotingClock: Clock {
        let now = ContinuousClock.now
        let minimumResolution = Duration.zero
        let ends = Mutex<[Duration]>([])

        func sleep(until deadline: ContinuousClock.Instant, tolerance: Duration?) async throws {
            ends.withLock { $0.append(deadline - now) }
        }
    }

    @Test(
        "A timeout begins with short sleeps, so that it frees its memory soon after it is cancelled",
        arguments: [[-1], [0], [1], [1, 2], [1, 3, 7, 15, 31, 60]])
    func sleeps(seconds: [Int]) async throws {
        let clock = NotingClock()
        try await awaitTimeout(.seconds(try #require(seconds.last)), clock: clock)
        #expect(clock.ends.withLock { $0 } == seconds.map { Duration.seconds($0) })
    }
}
