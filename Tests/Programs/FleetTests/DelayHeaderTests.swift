import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@Suite("Delays and expiries in headers", .wholeProduct, .timeLimit(.minutes(30)))
struct DelayHeaderTests {
    private let recorder = Recorder()
    private let gate = Gate()
    private let hour: [String: AMQPValue] = ["x-delay": .string("3600000")]
    private let future: [String: AMQPValue] = [JobHeader.expiresAt: .string("2999-01-01T00:00:00Z")]

    private func message(
        _ key: String, _ headers: [String: AMQPValue], group: JobGroup? = nil, id: String? = nil
    ) throws -> AMQPMessage {
        var job = try Job(Work(), key: key, replyTo: "reply", correlationID: id)
        job.group = group
        var message = job.message()
        message.properties.headers.merge(headers) { $1 }
        return message
    }

    private func request(_ key: String, _ headers: [String: AMQPValue], id: String) -> AMQPMessage {
        let job =
            #"{"type":"test.work.v1","key":"\#(key)","payload":{"text":""},"reply_to":"reply","correlation_id":"\#(id)"}"#
        return AMQPMessage(
            exchange: FleetBroker.enqueueExchange, routingKey: "",
            properties: AMQPProperties(correlationID: "answer-\(id)", replyTo: "reply", headers: headers),
            body: Array(#"{"jobs":[\#(job)]}"#.utf8))
    }

    private func withFleet(_ mode: SubsystemMode, _ body: (TestFleet) async throws -> Void) async throws {
        let definition = Work.definition(recorder) { [gate] _, context in
            if context.key == "gate" { try await gate.pass() }
            return ""
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            _ = try await fleet.store.setMode(mode, of: "test")
            try await fleet.addWorker([definition]) { $0.slotsDefault = 1 }
            try await body(fleet)
        }
    }

    @Test(
        "A delayed job holds no slot, is delayed once, and answers all its senders", arguments: SubsystemMode.allCases)
    func delay(_ mode: SubsystemMode) async throws {
        try await withFleet(mode) { fleet in
            let keys = (0..<20).map { "k\($0)" } + ["requested"] + (mode == .fair ? ["grouped"] : [])
            try await fleet.publish(
                keys.prefix(20).map { try message($0, hour) } + [request("requested", hour, id: "requested")])
            if mode == .fair { try await fleet.publish([message("grouped", hour, group: JobGroup("g"))]) }
            for key in keys { try await eventually("\(key) to be stored") { try await fleet.job(key) != nil } }
            let due = try await fleet.job("k0")?.notBefore
            try await fleet.publish([
                message("k0", hour, id: "repeat"), request("k1", hour, id: "second"), message("now", [:]),
            ])
            for id in ["now", "answer-second"] { try await fleet.mailbox.reply(id) }
            #expect(recorder.runs.map(\.context.key) == ["now"])
            #expect(try await fleet.job("k0")?.notBefore == due)

            for key in keys { #expect(try await fleet.store.runNow(JobIdentity(subsystem: "test", key: key))) }
            for id in keys + ["repeat", "second"] { #expect(try await fleet.mailbox.reply(id).outcome == "succeeded") }
            try await fleet.publish([message("k0", hour, id: "late")])
            #expect(try await fleet.mailbox.reply("late").outcome == "succeeded")
            #expect(recorder.runs.count == keys.count + 1)
        }
    }

    @Test("Jobs expire while the only slot is busy, and the job that runs does not", arguments: SubsystemMode.allCases)
    func expiry(_ mode: SubsystemMode) async throws {
        try await withFleet(mode) { fleet in
            try await fleet.publish([message("gate", future)])
            try await recorder.awaitRun(of: "gate")
            let past = hour.merging([JobHeader.expiresAt: .int(1_600_000_000_000)]) { $1 }
            try await fleet.publish([
                message("waiting", future), message("past", past), request("requested", future, id: "requested"),
            ])
            var keys = ["waiting", "past", "requested"]
            if mode == .fair {
                let group = JobGroup("g", onFailure: .skip)
                try await fleet.publish([message("first", future, group: group), message("next", [:], group: group)])
                keys.append("first")
            }
            for key in keys { try await eventually("\(key) to be stored") { try await fleet.job(key) != nil } }
            try await fleet.store.pool.script(
                "select fixture.expire('job expiry', array(select key from fixture.job where expires_at is not null))")
            for key in keys { #expect(try await fleet.mailbox.reply(key).errorCode == "expired") }
            gate.open()
            let survivors = mode == .fair ? ["gate", "next"] : ["gate"]
            for key in survivors { #expect(try await fleet.mailbox.reply(key).outcome == "succeeded") }
            #expect(recorder.runs.map(\.context.key) == survivors)
        }
    }

    @Test("Each entrance refuses what it cannot do", .long)
    func refusals() async throws {
        try await withFleet(.fair) { fleet in
            let tooLate = hour.merging([JobHeader.expiresAt: .int(WallClock.milliseconds + 3_000_000)]) { $1 }
            let typo = ["x-gaia-delay": AMQPValue.int(1)]
            var brief = request("h", hour, id: "h")
            brief.properties.expiration = "3000000"
            try await fleet.publish([
                brief, message("a", tooLate), message("b", tooLate, group: JobGroup("g")),
                request("c", tooLate, id: "c"),
                message("d", typo), message("e", typo, group: JobGroup("g")), request("f", typo, id: "f"),
                request("g", [JobHeader.subject: .string("ada")], id: "g"),
            ])
            for (ids, words) in [
                (["a", "b", "answer-c", "answer-h"], JobExpiry.delayRefusal),
                (["d", "e", "answer-f"], JobHeader.delay),
                (["answer-g"], "does not apply"),
            ] {
                for id in ids {
                    let reply = try await fleet.mailbox.reply(id)
                    #expect(String(decoding: reply.delivery.body, as: UTF8.self).contains(words), "\(id)")
                }
            }
            #expect(recorder.runs.isEmpty)
        }
    }
}
