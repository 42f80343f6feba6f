import FleetModel
import Testing

@testable import FleetOperator

private func time(_ seconds: Int64) -> Int64 { seconds * 1_000_000 }

@Suite("What a job did from when to when")
struct JobTimelineTests {
    /// It was created at 0, became ready at 1, and was claimed at 2. Now it is 100.
    private func begun(_ state: JobState, lastClaim: Int64) -> JobTimeline {
        var job = JobTimeline(state: state, now: time(100), createdAt: 0)
        (job.queuedAt, job.startedAt, job.claimedAt) = (time(1), time(2), time(lastClaim))
        job.hasBegun = true
        return job
    }

    private let failure = JobTimeline.Failure(
        kind: "transient", code: "busy", attempt: 1, began: time(2), ended: time(3))

    private func lines(_ job: JobTimeline) -> [String] {
        job.spans.map { (span: TimeSpan) -> String in
            let line = "\(Int(span.start))-\(Int(span.end)) \(span.kind.rawValue)"
            guard let name = span.name else { return line }
            return "\(line): \(name) (\(span.state))"
        }
    }

    @Test("A job that has not begun waits until it is due, and then for a worker")
    func unstarted() {
        var job = JobTimeline(state: .scheduled, now: time(100), createdAt: 0)
        #expect(lines(job) == ["0-100 waiting"])
        job.state = .queued
        #expect(lines(job) == ["0-100 queued"])
        job.dueAt = time(30)
        #expect(lines(job) == ["0-30 waiting", "30-100 queued"])
    }

    @Test("A backoff lasts from a failure to the next claim")
    func backoff() {
        var job = begun(.succeeded, lastClaim: 10)
        (job.attempt, job.release, job.finishedAt) = (2, "v2", time(12))
        job.errors = [failure]
        let expected = [
            "0-1 waiting", "1-2 queued", "2-3 failed: Attempt 1 (busy)", "3-10 retrying",
            "10-12 running: Attempt 2, release v2 (succeeded)",
        ]
        #expect(lines(job) == expected)
        job.lacksWaits = true
        #expect(lines(job) == expected.filter { $0 != "3-10 retrying" })
    }

    @Test("The time until an operator retries a job is no backoff")
    func retriedByOperator() {
        var job = begun(.queued, lastClaim: 2)
        (job.hasBegun, job.retriedAt) = (false, time(50))
        job.errors = [failure, JobTimeline.Failure(kind: "retried", ended: time(50))]
        #expect(lines(job) == ["2-3 failed: Attempt 1 (busy)", "50-100 queued"])
    }

    @Test("An attempt ends where it begins to wait in a step, and a step that took no time has a span")
    func steps() {
        var job = begun(.scheduled, lastClaim: 2)
        job.steps = [
            JobTimeline.Step(number: 2, name: "nap", kind: "sleep", state: "waiting", token: 1, began: time(5)),
            JobTimeline.Step(
                number: 1, name: "mail", kind: "step", state: "failed", token: 1, began: time(5), ended: time(5)),
        ]
        let expected = [
            "0-1 waiting", "1-2 queued", "2-5 running: Attempt (waited)", "5-5 failed: mail (failed)",
            "5-100 waiting: nap (waiting)",
        ]
        #expect(lines(job) == expected)
    }
}
