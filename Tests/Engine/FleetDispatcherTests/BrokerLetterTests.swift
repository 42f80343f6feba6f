import AMQPClient
import FleetBroker
import FleetDispatcher
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Messages that the broker dead-letters by itself", .timeLimit(.minutes(30)))
struct BrokerLetterTests {
    @Test("The leader reads gaia.dead when it has new letters, and leaves it alone otherwise")
    func readings() {
        let start = ContinuousClock.now
        var watch = LetterWatch(at: start)
        func reads(_ length: Int, _ known: Int, after seconds: Int) -> Bool {
            watch.beginsReading(length: length, known: known, at: start + .seconds(seconds))
        }
        // The first reading fails.
        var answers = [reads(3, 0, after: 0), reads(3, 0, after: 1), reads(3, 0, after: 30)]
        #expect(answers == [true, false, true])
        watch.hasRead(length: 3, known: 2)
        // Nothing changes, a worker rejects a message, an operator drops one without a row, and the broker adds one.
        answers = [reads(3, 2, after: 60), reads(4, 3, after: 90), reads(3, 3, after: 120), reads(4, 3, after: 150)]
        #expect(answers == [false, false, false, true])
        watch.hasRead(length: 4, known: 4)
        answers = [reads(4, 4, after: 86_400), reads(5, 5, after: 86_430)]
        #expect(answers == [false, true])
    }

    @Test("The leader counts such a message in its run, and leaves it in gaia.dead")
    func counted() async throws {
        try await TestFleet.use(definitions: [Work.definition(Recorder())]) { (fleet: TestFleet) async throws -> Void in
            try await fleet.stopFirstWorker()
            try await fleet.enqueue([Job(type: Work.type, key: "k", payload: Array("{}".utf8), run: "r")])
            try await fleet.place.withBroker { (broker: AMQPSession) async throws -> Void in
                let delivery = try #require(try await broker.get(FleetBroker.jobsQueue("test")))
                try await broker.reject(delivery.tag, requeue: false)
                try await eventually("the dead letter") { try await fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
            }
            try await fleet.addDispatcher()
            let letters = PostgresStatement(
                name: "test-letters", sql: "select key || ' ' || reason from gaia.dead_letters_of_run('r')")
            try await eventually("the letter in its run") {
                try await fleet.store.pool.execute(letters).map { try $0.get(0, as: String.self) } == ["k rejected"]
            }
            try await eventually("the letter to return") { try await fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
        }
    }
}
