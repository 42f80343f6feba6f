import Testing

@testable import ProcessRunner

@Suite("Stages of a run")
struct RunStagesTests {
    private let start = ContinuousClock.now

    private func stages() -> RunStages { RunStages(start: start, timeout: .seconds(10), grace: .seconds(2)) }

    @Test("After its timeout a run gets SIGTERM, after the grace period SIGKILL, and is then abandoned")
    func timeout() {
        var stages = stages()
        #expect(stages.tick(start + .seconds(9)) == nil)
        #expect(stages.tick(start + .seconds(10)) == .terminate)
        #expect(stages.cause == .timeout && stages.deadline == start + .seconds(12))
        #expect(stages.tick(start + .seconds(11)) == nil)
        #expect(stages.tick(start + .seconds(12)) == .kill)
        #expect(stages.tick(start + .seconds(12) + RunStages.killTimeout) == .abandon)
        #expect(stages.stage == .lost)
        #expect(stages.tick(start + .seconds(1000)) == nil)
    }

    @Test("A cancellation shortens the grace period, also if it has begun, and never makes it longer")
    func cancellation() {
        var cancelled = RunStages(
            start: start, timeout: .seconds(10), grace: .seconds(60), cancellationGrace: .seconds(3))
        var timedOut = cancelled
        #expect(cancelled.stop(.cancelled, isGraceful: true, at: start) == .terminate)
        #expect(cancelled.deadline == start + .seconds(3))
        #expect(timedOut.tick(start + .seconds(10)) == .terminate)
        #expect(timedOut.deadline == start + .seconds(70))
        for second in [11, 12] {
            #expect(timedOut.stop(.cancelled, isGraceful: true, at: start + .seconds(second)) == nil)
            #expect(timedOut.deadline == start + .seconds(14))
        }
    }

    @Test("The first cause is kept, and a run without a grace period is killed at once")
    func stops() {
        var stages = stages()
        #expect(stages.stop(.cancelled, isGraceful: true, at: start) == .terminate)
        #expect(stages.stop(.timeout, isGraceful: true, at: start) == nil)
        #expect(stages.stop(.timeout, isGraceful: false, at: start) == .kill)
        #expect(stages.stop(.timeout, isGraceful: false, at: start) == nil)
        #expect(stages.cause == .cancelled)
        var graceless = RunStages(start: start, timeout: .seconds(10), grace: .zero)
        #expect(graceless.stop(.cancelled, isGraceful: true, at: start) == .kill)
    }
}
