import PostgresClient
import SystemThreads
import Testing

@Suite("Connection scheduler, waiter queue and backoff")
struct ConnectionSchedulerTests {
    private let start = MonotonicInstant.now
    private let unreachable = PostgresError(kind: .unavailable, message: "nobody there")
    private let refused = PostgresError(kind: .server(sqlState: "28P01"), message: "wrong password")

    @Test("Without a connection only one attempt is made; after it succeeds the others start at once")
    func oneProbe() {
        var scheduler = ConnectionScheduler(size: 4, backoff: ReconnectBackoff())
        #expect(scheduler.attemptsToStart(start) == 1)
        #expect(scheduler.attemptsToStart(start) == 0)
        scheduler.succeeded()
        #expect(scheduler.attemptsToStart(start) == 3)
        #expect(scheduler.attemptsToStart(start) == 0)
    }

    @Test("A failure delays the next attempt by at most the ceiling, which doubles up to its maximum")
    func backoff() {
        let backoff = ReconnectBackoff(initial: .milliseconds(100), max: .milliseconds(350))
        var doubling = backoff
        let ceilings = (1...4).map { _ in doubling.next(fraction: 1) }
        #expect(
            ceilings == [
                .milliseconds(100), .milliseconds(200), .milliseconds(350), .milliseconds(350),
            ])
        var scheduler = ConnectionScheduler(size: 1, backoff: backoff)
        #expect(scheduler.attemptsToStart(start) == 1)
        #expect(scheduler.failed(unreachable, start, random: { 0.5 }) == .retry(at: start + .milliseconds(50)))
        #expect(scheduler.attemptsToStart(start + .milliseconds(49)) == 0)
        #expect(scheduler.nextDeadline == start + .milliseconds(50))
        #expect(scheduler.attemptsToStart(start + .milliseconds(50)) == 1)
    }

    @Test("A refused password is permanent only if no connection has ever succeeded")
    func permanent() {
        var scheduler = ConnectionScheduler(size: 1, backoff: ReconnectBackoff())
        _ = scheduler.attemptsToStart(start)
        #expect(scheduler.failed(refused, start, random: { 0 }) == .giveUp)

        var other = ConnectionScheduler(size: 1, backoff: ReconnectBackoff())
        _ = other.attemptsToStart(start)
        other.succeeded()
        other.lost()
        _ = other.attemptsToStart(start)
        #expect(other.failed(refused, start, random: { 0 }) == .retry(at: start))
    }

    @Test("The queue is first in, first out, has a limit, and expires the oldest waiter first")
    func waiters() {
        var waiters = WaiterQueue<Int>(limit: 3)
        for number in 1...3 { #expect(waiters.append(number, deadline: start + .seconds(number)) == true) }
        #expect(waiters.append(4, deadline: start) == false)
        #expect(waiters.remove { $0 == 2 } == 2)
        #expect(waiters.popExpired(start) == nil)
        #expect(waiters.popExpired(start + .seconds(1)) == 1)
        #expect(waiters.popFirst() == 3)
        #expect(waiters.popFirst() == nil)
    }

    @Test("Clients take turns, however many callers each has")
    func turns() {
        var waiters = WaiterQueue<String>(limit: 9)
        for name in ["a1", "a2", "a3", "a4", "b1", "b2", "c1"] {
            _ = waiters.append(name, of: String(name.prefix(1)), deadline: start)
        }
        #expect((1...4).compactMap { _ in waiters.popFirst() } == ["a1", "b1", "c1", "a2"])
        #expect((1...2).compactMap { _ in waiters.popFirst(except: "a") } == ["b2"])
        #expect(waiters.count == 2)
    }

    @Test("Errors that a retry can fix are transient, others are not")
    func transience() {
        func server(_ state: String) -> Bool { PostgresError(kind: .server(sqlState: state), message: "").isTransient }
        for state in ["40001", "40P01", "55P03", "57P01", "57P03", "08006", "53300"] {
            #expect(server(state), "\(state)")
        }
        for state in ["23505", "42601", "28P01", "22P02"] { #expect(!server(state), "\(state)") }
        for kind in [PostgresError.Kind.connectionLost, .outcomeUnknown, .unavailable, .acquireTimeout, .timeout] {
            #expect(PostgresError(kind: kind, message: "").isTransient)
        }
        for kind in [PostgresError.Kind.decoding, .invalidConfiguration, .closed, .cancelled] {
            #expect(!PostgresError(kind: kind, message: "").isTransient)
        }
    }
}
