import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@Suite("Messages that the broker dead-letters by itself", .timeLimit(.minutes(30)))
struct BrokerLetterTests {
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
