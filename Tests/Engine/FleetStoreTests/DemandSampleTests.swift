import FleetStore
import PostgresClient
import Testing

@testable import BacklogCapability

private func time(_ seconds: Int64) -> PostgresTimestamp {
    PostgresTimestamp(microsecondsSinceUnixEpoch: seconds * 1_000_000)
}

@Suite("The arithmetic of demand")
struct DemandSampleTests {
    private let empty = DemandSample(now: time(100), room: 1_000)
    private let last = DemandSample.Queue(since: time(40), messages: 9, held: 0, fellAt: nil)

    @Test("The backlog, the queue and the workers add up, within the limits")
    func sum() {
        var sample = empty
        (sample.stored, sample.storedSince) = (5, time(70))
        (sample.waiting, sample.waitingSince) = (3, time(90))
        #expect(sample.estimate(queued: (7, 1)).ready == 15)
        #expect(sample.estimate(queued: (7, 1)).oldestSeconds == 30)
        sample.typesRoom = 6
        #expect(sample.estimate(queued: (7, 1)).ready == 6)
        sample.typesRoom = 2
        #expect(
            sample.estimate(queued: (7, 1)).ready == 5,
            "the count of the backlog already respects the limits of its types")
        sample.room = 0
        #expect(sample.estimate(queued: (7, 1)).ready == 0)
        #expect(sample.estimate(queued: (7, 1)).oldestSeconds == 0)
    }

    @Test("A queue keeps its age while it has no consumers, and otherwise has the age that the workers report")
    func age() {
        var sample = empty
        sample.lastQueue = last
        #expect(sample.estimate(queued: (9, 0)).oldestSeconds == 60)
        #expect(sample.estimate(queued: (9, 1)).oldestSeconds == 0)
        (sample.busy, sample.waiting, sample.waitingSince) = (2, 1, time(95))
        let expected = DemandSample.Queue(since: time(95), messages: 9, held: 3, fellAt: nil)
        #expect(sample.estimate(queued: (9, 1)).queue == expected)
    }

    @Test("An empty queue is forgotten, but a broker that does not answer changes nothing")
    func forgetting() {
        var sample = empty
        sample.lastQueue = last
        #expect(sample.estimate(queued: (0, 0)).queue == nil)
        #expect(sample.estimate(queued: nil).queue == last)
        #expect(sample.estimate(queued: nil).ready == 0)
    }

    @Test("Messages that have left the queue count until all workers have reported, for at most 10 seconds")
    func unreported() {
        var sample = empty
        (sample.lastQueue, sample.reportedAt, sample.busy) = (last, time(99), 2)
        let first = sample.estimate(queued: (1, 1))
        #expect(first.ready == 7 && first.oldestSeconds == 60)
        #expect(first.queue?.fellAt == time(100))

        (sample.lastQueue, sample.now) = (first.queue, time(110))
        #expect(sample.estimate(queued: (1, 1)).ready == 7)
        var (late, reported, fair) = (sample, sample, sample)
        late.now = time(111)
        reported.reportedAt = time(100)
        fair.usesBacklog = true
        for other in [late, reported, fair] {
            #expect(other.estimate(queued: (1, 1)).ready == 1)
            #expect(other.estimate(queued: (1, 1)).queue?.fellAt == nil)
        }
    }
}
