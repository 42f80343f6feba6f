import FleetWorker
import Testing

@Suite("Log rate limiter")
struct LogRateLimiterTests {
    @Test("Lines above the limit are left out, and the next second reports their number")
    func budget() {
        let begin = ContinuousClock.now
        var budget = LogRateLimiter()
        let lines = (0..<100).map { budget.take(at: begin + .milliseconds(5 * $0)) }
        #expect(lines == (0..<100).map { $0 < LogRateLimiter.linesPerSecond ? 0 : nil })
        #expect(budget.take(at: begin + .seconds(1)) == 100 - LogRateLimiter.linesPerSecond)
        #expect(budget.take(at: begin + .seconds(1)) == 0)
    }
}
