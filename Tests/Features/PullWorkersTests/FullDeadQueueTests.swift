import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetTestKit
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

@Suite("A full gaia.dead", .wholeProduct, .long, .timeLimit(.minutes(30)))
struct FullDeadQueueTests {
    @Test("Valid jobs reach Swift workers and pull workers, gaia.unroutable is served, and no invalid message is lost")
    func validJobsGoOn() async throws {
        try await PullFleet.use { pull in
            let (fleet, place) = (pull.fleet, pull.fleet.place)
            func limit(to messages: Int) async throws {
                let limits = #"{"max-length": \#(messages), "overflow": "reject-publish"}"#
                _ = try await place.stack.ask(
                    "PUT", "/api/policies/\(place.name)/full",
                    body: #"{"pattern": "gaia.dead", "definition": \#(limits)}"#)
            }
            try await limit(to: 1)
            try await eventually("gaia.dead to be full") {
                let filler = AMQPMessage(
                    exchange: FleetBroker.deadExchange, routingKey: "", properties: AMQPProperties(), body: [])
                do { try await fleet.publish([filler]) } catch { return true }
                return false
            }
            try await fleet.addWorker([Work.definition(Recorder())]) { $0.slotsDefault = 1 }
            let session = try await pull.register("s")

            // More than fit into a prefetch window.
            let invalid = [Work.type, SessionTask.type].flatMap { type in
                (1...350).map { Job(type: type, key: "\(type.subsystem)-\($0)", payload: Array("{".utf8)) }
            }
            try await fleet.enqueue(invalid)
            try await fleet.enqueue(Work(), key: "valid")
            try await pull.enqueue(SessionTask(title: "Valid"), key: "task")
            #expect(try await fleet.mailbox.reply("valid").outcome == "succeeded")
            #expect(try await session.claim()["key"]?.string == "task")

            // More than the dispatcher takes at once from gaia.unroutable.
            let lost = (1...150).map { number in
                Job(
                    type: "nowhere.work.v1", key: "lost-\(number)", payload: Array("{}".utf8),
                    replyTo: number == 150 ? fleet.mailbox.replyQueue : nil)
            }
            try await fleet.publish(lost.map { $0.message() })
            #expect(try await fleet.mailbox.reply("lost-150").outcome == "rejected")

            // If the limit were removed, RabbitMQ 3.10 would go on refusing the messages that it has kept.
            try await limit(to: 100_000)
            var missing = Set((invalid + lost).map(\.key))
            while !missing.isEmpty {
                // The broker can move a message twice.
                for message in try await fleet.dead(missing.count) {
                    missing.remove(message.properties.messageID ?? "")
                }
            }
        }
    }
}
