import FleetModel
import Testing

@testable import FleetWorker

@Suite("Jobs that the database keeps turning away")
struct LockedPauseTests {
    @Test("The pause grows from one second to ten, and the alarm stays meanwhile")
    func growing() {
        let (job, began) = (JobIdentity(subsystem: "test", key: "k"), ContinuousClock.now)
        var (pauses, held, now) = (LockedPauses(), HeldUpJobs(), began)
        var seen: [Duration] = []
        while now < began + .seconds(200) {
            held.note(job, error: nil, at: now)
            let pause = pauses.pause(for: job, at: now)
            seen.append(pause)
            now += pause + .milliseconds(100)
            if now > began + .seconds(15) { #expect(held.notice(of: "test", at: now) != nil) }
        }
        #expect(seen == seen.sorted())
        #expect(seen.first == Duration.seconds(1))
        #expect(seen.last == Duration.seconds(10))
        let other = pauses.pause(for: JobIdentity(subsystem: "test", key: "other"), at: now)
        let later = pauses.pause(for: job, at: now + .seconds(60))
        #expect(other == Duration.seconds(1) && later == other)
        #expect(held.notice(of: "test", at: now + .seconds(60)) == nil)
    }
}
