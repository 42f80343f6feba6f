import AMQPClient
import CoreMetrics
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import Testing

/// A job type of subsystem `a` or `b`.
private func definition(_ type: String) throws -> (JobType, JobDefinition) {
    switch type {
    case "a": (AParameters.type, JobDefinition(AParameters.self) { (_: AParameters, _: JobContext) -> Void in })
    default: (BParameters.type, JobDefinition(BParameters.self) { (_: BParameters, _: JobContext) -> Void in })
    }
}
private struct AParameters: JobParameters {
    static let type: JobType = "a.do.v1"
    var n: Int?
}
private struct BParameters: JobParameters {
    static let type: JobType = "b.do.v1"
    var n: Int?
}

func arrival(
    _ key: String, _ type: String = "a", payload: String = "{}", generation: UInt32 = 1, number: UInt64 = 1,
    redelivered: Bool = false, priority: Int = 0
) throws -> Arrival {
    let (name, definition) = try definition(type)
    var job = Job(type: name, key: key, payload: Array(payload.utf8))
    job.priority = priority
    return try Arrival(
        delivery(job.message(), queue: "q", generation: generation, number: number, redelivered: redelivered),
        definitions: [name.name: definition], metrics: JobMetrics(NOOPMetricsHandler.instance), payloadBytesMax: 1_000)
}

extension [Arrival] {
    fileprivate var keys: [String]? { isEmpty ? nil : map(\.job.key) }
}

@Suite("Received jobs")
struct ArrivalTests {
    private func rejection(_ payload: String, known: Bool = true) throws -> Rejection? {
        let (name, definition) = try definition("a")
        let message = Job(type: name, key: "k", payload: Array(payload.utf8)).message()
        do throws(Rejection) {
            _ = try Arrival(
                delivery(message), definitions: known ? [name.name: definition] : [:],
                metrics: JobMetrics(NOOPMetricsHandler.instance), payloadBytesMax: 1_000)
            return nil
        } catch {
            return error
        }
    }

    @Test("A delivery is parsed once, with its payload normalised")
    func read() throws {
        let arrival = try arrival("k", payload: #" { "n" : 5 } "#, number: 9)
        #expect(arrival.payload == #"{"n":5}"#)
        #expect(arrival.job.payload.isEmpty, "one copy is enough")
        #expect(arrival.tag.message?.value == 9)
    }

    @Test("Each kind of invalid message has its own rejection reason")
    func rejections() throws {
        #expect(try rejection("{}") == nil)
        #expect(try rejection("{}", known: false)?.reason == .unknownType)
        #expect(try rejection("{")?.reason == .invalidJSON)
        #expect(try rejection(#"{"n":1,"n":2}"#)?.reason == .invalidJSON)
        #expect(
            try rejection(String(repeating: "[", count: 500) + String(repeating: "]", count: 500))?.reason
                == .invalidJSON)
        #expect(try rejection(#"{"n":"x"}"#)?.reason == .invalidParameters)
        #expect(try rejection(#"{"n":"x"}"#)?.description.contains("'n' is not of type integer") == true)
        #expect(try rejection(String(repeating: " ", count: 1_001))?.reason == .tooLarge)
    }
}

@Suite("Intake")
struct WaitingTests {
    @Test("As many jobs are taken as slots are free, in order of arrival")
    func slots() throws {
        var waiting = Intake(slots: ["a": 2])
        #expect(waiting.take(atMost: 10).keys == nil)
        _ = waiting.arrive(try ["1", "2", "3"].map { try arrival($0) })
        _ = waiting.arrive([try arrival("4")])
        #expect(waiting.take(atMost: 10).keys == ["1", "2"])
        #expect(waiting.take(atMost: 10).keys == nil)
        waiting.release("a", 1)
        #expect(waiting.take(atMost: 10).keys == ["3"])
        waiting.release("a", 2)
        #expect(waiting.take(atMost: 10).keys == ["4"])
        _ = waiting.arrive([try arrival("5")])
        #expect(waiting.take(atMost: 10).keys == ["5"], "an unused slot stays free")
    }

    @Test("A batch has a maximum size, and the other jobs keep their order")
    func limit() throws {
        var waiting = Intake(slots: ["a": 100])
        _ = waiting.arrive(try (0..<5).map { try arrival("\($0)") })
        #expect(waiting.take(atMost: 2).keys == ["0", "1"])
        #expect(waiting.take(atMost: 2).keys == ["2", "3"])
        #expect(waiting.take(atMost: 2).keys == ["4"])
    }

    @Test("A subsystem without free slots does not block another")
    func lanes() throws {
        var waiting = Intake(slots: ["a": 1, "b": 2])
        _ = waiting.arrive([
            try arrival("1"), try arrival("2"), try arrival("3", "b"), try arrival("4", "b"), try arrival("5", "b"),
        ])
        #expect(waiting.take(atMost: 10).keys.map(Set.init) == ["1", "3", "4"])
        waiting.release("b", 1)
        #expect(waiting.take(atMost: 10).keys == ["5"])
        waiting.release("a", 1)
        #expect(waiting.take(atMost: 10).keys == ["2"])
    }

    @Test(
        "A batch has only one job per key; the next one with that key waits and keeps its position")
    func repeats() throws {
        var waiting = Intake(slots: ["a": 3, "b": 9])
        _ = waiting.arrive(try ["1", "1", "2", "1", "3", "4"].map { try arrival($0) } + [arrival("1", "b")])
        #expect(
            waiting.take(atMost: 10).keys.map { $0.sorted() } == ["1", "1", "2", "3"],
            "the same key in another subsystem is another job")
        waiting.release("a", 2)
        #expect(waiting.take(atMost: 10).keys == ["1", "4"])
        waiting.release("a", 2)
        #expect(waiting.take(atMost: 10).keys == ["1"])
        #expect(waiting.take(atMost: 10).keys == nil)
    }

    @Test("A busy subsystem does not fill every batch")
    func fairness() throws {
        var waiting = Intake(slots: ["a": 100, "b": 100, "c": 100])
        for number in 0..<10 {
            let rest = waiting.arrive([try arrival("a\(number)"), try arrival("b\(number)", "b")])
            #expect(rest.isEmpty)
        }
        let firsts = (0..<6).compactMap { _ in waiting.take(atMost: 2).keys?.first?.first }
        #expect(firsts.filter { $0 == "a" }.count >= 2 && firsts.filter { $0 == "b" }.count >= 2, "\(firsts)")
    }

    @Test("Removing all waiting jobs does not change the number of free slots")
    func removed() throws {
        var waiting = Intake(slots: ["a": 2, "b": 2])
        _ = waiting.arrive([try arrival("1"), try arrival("2"), try arrival("3", "b")])
        #expect(waiting.take(atMost: 1).keys?.count == 1)
        #expect(waiting.removeAll().count == 2)
        #expect(waiting.take(atMost: 10).keys == nil)
        _ = waiting.arrive([try arrival("4"), try arrival("5", "b")])
        #expect(waiting.take(atMost: 10).count == 2)
    }
}

@Suite("Publications")
struct PublicationTests {
    private let identity = JobIdentity(subsystem: "a", key: "k")
    private var result: JobResult {
        JobResult(
            identity: identity, type: "a.do.v1", state: .succeeded, attempt: 1, finishedAt: "", output: "1", error: nil)
    }

    /// A result event, a reply, and the reply to a waiter.
    private func publication() -> Publication {
        var publication = Publication()
        publication.answer(
            with: result, replyTo: "r1", correlationID: "c",
            waiters: [Waiter(identity: identity, replyTo: "r2", correlationID: "d")])
        return publication
    }

    @Test("Publishes one result event, and one reply to the sender and each waiter")
    func answer() {
        var publication = Publication()
        publication.answer(
            with: result, replyTo: "r1", correlationID: nil,
            waiters: [
                Waiter(identity: identity, replyTo: "r1", correlationID: "k"),
                Waiter(identity: identity, replyTo: "r1", correlationID: "x"),
                Waiter(identity: identity, replyTo: "r2", correlationID: "k"),
            ])
        #expect(publication.required.map(\.exchange) == ["gaia.results", "", "", ""])
        #expect(publication.required.dropFirst().map(\.routingKey) == ["r1", "r1", "r2"])
        #expect(publication.required.dropFirst().map(\.properties.correlationID) == ["k", "x", "k"])
        #expect(publication.waiters.count == 3, "all rows are deleted, also that of the sender")
    }

    @Test("Confirmed messages are removed")
    func confirmed() {
        var publication = publication()
        publication.apply([.confirmed, .confirmed, .confirmed][...], isOpen: true, areKept: false)
        #expect(publication.isDone)
        #expect(publication.refusedTries == 0)
    }

    @Test("Outcomes can be a slice that does not start at index 0")
    func slice() {
        var publication = publication()
        let outcomes: [AMQPPublishOutcome] = [.refused, .refused, .confirmed, .confirmed, .notSent(reason: "blocked")]
        publication.apply(outcomes[2...], isOpen: true, areKept: true)
        #expect(publication.required.map(\.routingKey) == ["r2"])
        #expect(!publication.isDone)
    }

    @Test("A refused result or reply holds its delivery until the ledger has it")
    func refused() {
        var publication = publication()
        let outcomes: [AMQPPublishOutcome] = [
            .refused, .unknown(reason: "no majority"), .returned(code: 404, reason: ""),
        ]
        for round in 1...20 {
            publication.apply(outcomes[...], isOpen: true, areKept: false)
            #expect(publication.refusedTries == round)
        }
        #expect(publication.required.count == 3)
        let kept = [publication].refusedResults(outcomes, isOpen: true)
        #expect(kept.map(\.replyTo) == [nil, "r1", "r2"] && kept.map(\.correlationID) == ["c", "c", "d"])
        publication.apply(outcomes[...], isOpen: true, areKept: true)
        #expect(publication.isDone)
    }

    @Test("A refused event does not hold its delivery")
    func refusedEvent() {
        var publication = publication()
        publication.bestEffort = [.event("job.retrying", [], correlationID: nil)]
        let outcomes: [AMQPPublishOutcome] = [.confirmed, .confirmed, .confirmed, .refused]
        #expect([publication].refusedResults(outcomes, isOpen: true).isEmpty)
        #expect(publication.apply(outcomes[...], isOpen: true, areKept: true).map(\.routingKey) == ["job.retrying"])
        #expect(publication.isDone)
    }

    @Test("A message that can never be sent is not tried again; a required one is reported")
    func unsendable() {
        var publication = publication()
        publication.apply([.refused, .unsendable(reason: "too large"), .confirmed][...], isOpen: true, areKept: false)
        #expect((publication.required.count, publication.isFlawed) == (1, true))
    }

    @Test("A destination is blocked from a refusal until its next confirm")
    func blocked() {
        func reply(_ queue: String) -> AMQPMessage { AMQPMessage(exchange: "", routingKey: queue, body: []) }
        var refusals = BlockedDestinations()
        refusals.note(.refused, of: reply("r1"), at: .now, isOpen: true)
        refusals.note(.notSent(reason: "lost"), of: reply("r2"), at: .now, isOpen: true)
        refusals.note(.unknown(reason: "blocked"), of: reply("r2"), at: .now, isOpen: false)
        #expect(refusals.contains(reply("r1")) && !refusals.contains(reply("r2")))
        refusals.note(.confirmed, of: reply("r1"), at: .now, isOpen: true)
        #expect(refusals.isEmpty)
        let event = AMQPMessage(exchange: "gaia.events", routingKey: "job.progress", body: [])
        refusals.note(.returned(code: 312, reason: "NO_ROUTE"), of: event, at: .now, isOpen: true)
        #expect(refusals.contains(AMQPMessage(exchange: "gaia.events", routingKey: "x", body: [])))
        #expect(!refusals.contains(reply("gaia.events")))
    }

    @Test("A lost connection or a resource alarm is no refusal, so all messages stay with the worker")
    func lost() {
        var publication = publication()
        publication.bestEffort = [.event("job.retrying", [], correlationID: nil)]
        let lost = AMQPPublishOutcome.unknown(reason: "lost")
        let outcomes = [lost, lost, .notSent(reason: "blocked"), lost]
        #expect([publication].refusedResults(outcomes, isOpen: false).isEmpty)
        for _ in 0..<20 { publication.apply(outcomes[...], isOpen: false, areKept: true) }
        #expect(publication.refusedTries == 0)
        #expect((publication.required.count, publication.bestEffort.count) == (3, 1))
    }
}
