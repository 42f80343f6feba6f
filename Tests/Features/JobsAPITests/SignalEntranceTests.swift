import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("The ways to send a signal", .wholeProduct, .timeLimit(.minutes(30)))
struct SignalEntranceTests {
    enum Entrance: CaseIterable { case http, amqp, command, remoteCommand }

    private static let later = #", "delay_ms": 3600000"#
    /// Returns the payload of the signal `go`.
    private static let definition = Work.definition(Recorder()) { _, context in
        try await context.signal(JobSignal<RawJSON>("go")).text
    }

    private func request(_ body: String, id: String? = nil, _ fleet: TestFleet) async throws {
        var properties = AMQPProperties()
        (properties.replyTo, properties.correlationID) = (id.map { _ in fleet.mailbox.replyQueue }, id)
        try await fleet.publish([
            AMQPMessage(
                exchange: FleetBroker.enqueueExchange, routingKey: "", properties: properties, body: Array(body.utf8))
        ])
    }

    /// Signals the job with the key `a/ENTRANCE`.
    ///
    /// - Returns: what the entrance has answered.
    private func send(_ payload: String, key: String, by entrance: Entrance, _ web: HTTPFleet) async throws -> String {
        let members = #""name": "go", "payload": \#(payload), "key": "\#(key)""#
        switch entrance {
        case .http:
            let url = "\(web.url)/v1/jobs/test/a%2F\(entrance)/signals"
            return try await web.http.send("POST", url, body: "{\(members)}").text
        case .amqp:
            let id = "request-\(web.fleet.mailbox.now.replies.count)"
            try await request(#"{"signal": {"job": "test/a/\#(entrance)", \#(members)}}"#, id: id, web.fleet)
            return try await web.fleet.mailbox.reply(id).description
        case .command, .remoteCommand:
            let arguments = ["job", "signal", "test/a/\(entrance)", "go", "--payload", payload, "--key", key, "--json"]
            let remote = ["GAIA_URL": web.url, "GAIA_TOKEN": HTTPFleet.token]
            let run = try await Program.run(
                try Program.gaia, arguments, environment: entrance == .command ? web.fleet.place.environment : remote)
            #expect(run.status == .exited(run.output.contains(#""status""#) ? 0 : 65), "\(run.output)")
            return run.output
        }
    }

    @Test("A signal reaches its job once and with its digits, and refusals say why")
    func entrances() async throws {
        try await HTTPFleet.use(definitions: [Self.definition]) { web in
            for (number, entrance) in Entrance.allCases.enumerated() {
                let payload = #"[12345678901234567890123,1.10,"\u0000"]"#
                #expect(try await send(payload, key: "1", by: entrance, web).contains(#""sent""#))
                #expect(try await send(payload, key: "1", by: entrance, web).contains(#""duplicate""#))
                #expect(try await send("2", key: "1", by: entrance, web).contains("belongs to another signal"))
                try await web.fleet.enqueue([try Job(Work(), key: "a/\(entrance)")])
                #expect(try await web.fleet.mailbox.result(of: "a/\(entrance)").output?["text"]?.string == payload)
                #expect(try await send("2", key: "2", by: entrance, web).contains("has ended as succeeded"))
                #expect(try await web.count("signal") == number + 1, "\(entrance)")
            }
        }
    }

    @Test("Without reply_to, a refused signal is dead-lettered; an open transaction does not stop the dispatcher")
    func deadLetters() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.store.remember(subsystems: ["test"])
            try await fleet.store.pool.withConnection { application in
                try await application.script("begin; select gaia.signal('test/k', 'locked')")
                for members in [#""name": "locked""#, #""name": "a/b""#, #""nmae": "go""#, #""name": "go""#] {
                    try await request(#"{"signal": {"job": "test/k", \#(members)}}"#, fleet)
                }
                let errors = try await fleet.dead(3).map { "\($0.properties.headers)" }.joined()
                for words in ["an open transaction", "without a slash", "is not a member of a signal"] {
                    #expect(errors.contains(words), "\(errors)")
                }
                try await application.script("rollback")
            }
            #expect(try await fleet.leftover(in: FleetBroker.enqueueQueue) == 0)
            #expect(try await fleet.store.signal(SignalMessage("go", to: Ledger.identity("k"))) == .duplicate)
        }
    }

    @Test("A signal needs its grant, users reach only their own jobs, and signals for unknown jobs are bounded")
    func grants() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_HTTP_UNFINISHED_JOBS": "1"]) { web in
            func signal(_ path: String, _ token: String) async throws -> HTTPAnswer {
                try await web.http.send(
                    "POST", "\(web.url)/v1/jobs/\(path)/signals", body: #"{"name": "go"}"#,
                    authorization: "Bearer \(token)")
            }
            #expect(try await web.post(workJSON("a", "a", Self.later + #", "subject": "ada""#)).status == 202)
            let producer = try await web.addToken("producer", "enqueue:test", "cancel:test")
            #expect(try await signal("test/a", producer).isProblem(403, "signal:"))
            let other = try await web.addToken("other", "signal:test.a.v1")
            #expect(try await signal("test/a", other).isProblem(403, "signal:test.work.v1"))
            #expect(try await signal("test/absent", other).isProblem(404, "signal:test"))
            for path in ["test/a", "test/absent"] {
                #expect(try await signal(path, HTTPFleet.jwt("eve", "signal:test")).isProblem(404))
            }
            #expect(try await web.count("signal") == 0)
            #expect(try await signal("test/a", HTTPFleet.jwt("ada", "signal:test")).status == 202)
            #expect(try await signal("test/a", web.addToken("typed", "signal:test.work.v1")).status == 200)

            let app = try await web.addToken("app", "signal:*")
            #expect(try await signal("nowhere/a", app).isProblem(404, "no subsystem"))
            for key in ["1", "2"] { #expect(try await signal("test/\(key)", app).status == 202) }
            #expect(try await signal("test/3", app).isProblem(429))
            #expect(try await signal("test/a", app).status == 200)
            #expect(try await web.count("operator_action") == 0)
        }
    }
}
