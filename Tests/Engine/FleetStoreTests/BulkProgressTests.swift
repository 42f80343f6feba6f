import FleetModel
import FleetStore
import PostgresClient
import Testing

@testable import FleetOperator

private func time(_ seconds: Int64) -> PostgresTimestamp {
    PostgresTimestamp(microsecondsSinceUnixEpoch: seconds * 1_000_000)
}

private func job(_ state: JobState) -> RetriedJob {
    RetriedJob(name: state.rawValue, state: state, now: time(100), retriedAt: time(100))
}

@Suite("The waves of a bulk retry")
struct BulkProgressTests {
    @Test("Waves grow as their jobs pass, up to the largest batch and the jobs that are left")
    func growth() {
        var progress = BulkProgress(verb: .retry, jobs: 1_500)
        var sizes: [Int] = []
        for _ in 1...7 {
            let step = progress.step(after: Array(repeating: job(.succeeded), count: sizes.last ?? 0))
            let size = step.batchSize ?? 0
            progress.passed += step.passed
            progress.changed += size
            sizes.append(size)
        }
        #expect(sizes == [1, 5, 25, 125, 625, 625, 94])
    }

    @Test("The other verbs take full batches")
    func otherVerbs() {
        #expect(BulkProgress(verb: .cancel, jobs: 700).step(after: []).batchSize == 625)
        #expect(BulkProgress(verb: .drop, jobs: 700, changed: 625, skipped: 5).step(after: []).batchSize == 70)
    }

    @Test("A busy job holds up the next wave, and a cancelled one neither does that nor makes it larger")
    func busy() {
        let progress = BulkProgress(verb: .retry, jobs: 100, changed: 6, passed: 1)
        let expected = BulkProgress.Step(busy: ["running", "queued"], passed: 1)
        #expect(progress.step(after: [job(.running), job(.succeeded), job(.queued)]) == expected)
        #expect(progress.step(after: [job(.cancelled)]) == BulkProgress.Step(batchSize: 5))
    }

    @Test("A failure stops the retry, unless it continues after failures")
    func failure() {
        var progress = BulkProgress(verb: .retry, jobs: 100, changed: 6, passed: 1)
        let wave = [job(.discarded), job(.indeterminate)]
        let failed = ["discarded", "indeterminate"]
        #expect(progress.step(after: wave) == BulkProgress.Step(state: .failed, failed: failed))
        progress.continues = true
        #expect(progress.step(after: wave) == BulkProgress.Step(failed: failed, batchSize: 25))
    }

    @Test("After a failed attempt, we wait for the next one only if an earlier job has passed")
    func failedAttempt() {
        var progress = BulkProgress(verb: .retry, jobs: 100)
        #expect(progress.verdict(on: job(.retrying)) == .failed)
        progress.passed = 1
        #expect(progress.verdict(on: job(.retrying)) == .busy)
        progress.continues = true
        #expect(progress.verdict(on: job(.retrying)) == .failed)
    }

    @Test("A wave does not wait for a blocked group, nor for a wait of more than a minute")
    func waits() {
        let progress = BulkProgress(verb: .retry, jobs: 100)
        var blocked = job(.queued)
        blocked.isGroupBlocked = true
        #expect(progress.verdict(on: blocked) == .unknown)

        var waiting = job(.scheduled)
        (waiting.isWaiting, waiting.retriedAt, waiting.sleepsUntil) = (true, time(40), time(160))
        #expect(progress.verdict(on: waiting) == .busy)
        waiting.sleepsUntil = time(161)
        #expect(progress.verdict(on: waiting) == .passed)
        (waiting.retriedAt, waiting.sleepsUntil) = (time(39), nil)
        #expect(progress.verdict(on: waiting) == .passed)
        waiting.isWaiting = false
        #expect(progress.verdict(on: waiting) == .busy)
    }
}
