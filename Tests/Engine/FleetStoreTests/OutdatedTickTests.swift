import FleetModel
import FleetStore
import PostgresClient
import SchedulesCapability
import Testing

@Suite("The ticks that are too old to create a job")
struct OutdatedTickTests {
    /// `ticks` are in seconds from now.
    private func outdated(_ catchUp: CronCatchUp, _ ticks: [Int], isWaiting: Bool = false, isInterval: Bool = false)
        -> Int
    {
        let moments = ticks.map { PostgresTimestamp(microsecondsSinceUnixEpoch: Int64($0) * 1_000_000) }
        return catchUp.outdated(
            among: moments, at: PostgresTimestamp(microsecondsSinceUnixEpoch: 0), isWaiting: isWaiting,
            isInterval: isInterval)
    }

    @Test("'all' keeps each tick, unless too many wait for an earlier run")
    func all() {
        let ticks: [Int] = Array(-(DueTick.waitingMax + 2)...1)
        #expect(outdated(.all, ticks) == 0)
        #expect(outdated(.all, ticks, isWaiting: true) == 3)
        #expect(outdated(.all, [-120, -60, 60], isWaiting: true) == 0)
    }

    @Test("'last' keeps the latest due tick, however old it is")
    func last() {
        #expect(outdated(.last, [-900, -600, -300, 300]) == 2)
        #expect(outdated(.last, [-60, 0, 60]) == 1)
        #expect(outdated(.last, [60, 120]) == 0)
    }

    @Test("'skip' keeps the ticks of the last minute, or the latest one if it waits for an earlier run")
    func skip() {
        #expect(outdated(.skip, [-120, -61, -60, 0, 60]) == 2)
        #expect(outdated(.skip, [-600, -300, 300]) == 2)
        #expect(outdated(.skip, [-5, -3, -1, 1], isInterval: true) == 2)
        #expect(outdated(.skip, [-600, -300, 300], isWaiting: true) == 1)
    }

    @Test("The last of the given ticks is never outdated, because it becomes the next tick")
    func next() {
        #expect(outdated(.skip, [-900, -600, -300]) == 2)
    }
}
