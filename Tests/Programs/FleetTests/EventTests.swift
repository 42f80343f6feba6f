import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

@Suite("Ids of events, and damaged text", .wholeProduct, .timeLimit(.minutes(30)))
struct EventTests {
    private func expectIDsAndTimes(_ events: [ReceivedMessage], sourceLocation: SourceLocation = #_sourceLocation) {
        #expect(Set(events.compactMap(\.id)).count == events.count, "\(events)", sourceLocation: sourceLocation)
        for event in events {
            let time = event.document["time"]?.string?.wholeMatch(of: /\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z/)
            #expect(time != nil, "\(event)", sourceLocation: sourceLocation)
        }
    }

    @Test("Each event and each result of a Swift worker has its own id and a time, also after a retry")
    func swiftWorker() async throws {
        let (firstSeen, gate) = (Gate(), Gate())
        let failing = JobDefinition(Work.self) { (_: Work, context: JobContext) async throws -> Void in
            context.progress(0.5)
            // Otherwise the second report would replace the first.
            try await firstSeen.pass()
            context.progress(0.5)
            try await gate.pass()
            throw JobFailure(.permanent, code: "a\0", message: "no")
        }
        try await TestFleet.use(dispatchers: 1, definitions: [failing]) { fleet in
            try await fleet.enqueue([Job(Work("a"), key: "k", subject: "Ada")])
            try await fleet.mailbox.wait(for: "progress") { $0.events.contains { $0.type == "gaia.job.progress" } }
            firstSeen.open()
            try await fleet.mailbox.wait(for: "more progress") { $0.events.count >= 2 }
            gate.open()
            #expect(try await fleet.mailbox.result(of: "k").errorCode == "a\u{FFFD}")
            try await fleet.store.pool.script("select gaia.retry('test', 'k')")
            for _ in 1...2 { try await fleet.enqueue(Work(number: -1), key: "invalid") }
            let contents = try await fleet.mailbox.wait(for: "both ends, and both rejections") { contents in
                Set(contents.results.map(\.id)).count == 2
                    && ["subject.failed", "job.rejected"].allSatisfy { type in
                        contents.events.count { $0.type == "gaia.\(type)" } == 2
                    }
            }
            expectIDsAndTimes(contents.events)
            // The leader makes the same ids if it publishes a result again.
            for type in ["job.discarded", "subject.failed"] {
                let ids = contents.events.filter { $0.type == "gaia.\(type)" }.compactMap(\.id)
                #expect(Set(ids) == Set(contents.results.compactMap(\.id).map { "\($0)/\(type)" }))
            }
        }
    }

    @Test("Each event of a pull worker has its own id and a time, and its end is reported once")
    func pullWorker() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            try await pull.enqueue("k")
            let job = try await worker.claim()
            for _ in 1...5 { try await worker.send("progress", job: job, #", "fraction": 0.5"#) }
            let began = ContinuousClock.now
            try await worker.send("fail", job: job, #", "message": "m", "kind": "permanent""#)
            // If gaia web gets no confirm within a second, the leader publishes the end too.
            let endsMax = ContinuousClock.now - began < Duration.seconds(1) ? 1 : 2
            try await pull.fleet.mailbox.reply("k")
            // The leader publishes in order, so this event comes after all of its events about the first job.
            try await pull.store.pool.script(
                "select gaia.enqueue('demo.greet.v1', '{}', 'last'), gaia.cancel('demo', 'last')")
            let events = try await pull.fleet.mailbox.wait(for: "the events") { contents in
                let reports = contents.events.count { $0.type == "gaia.job.progress" }
                return reports >= 5 && contents.events.contains { $0.key == "last" }
            }.events
            let ends = events.filter { $0.type == "gaia.job.discarded" }
            let others = events.filter { $0.type != "gaia.job.discarded" }
            #expect(ends.count <= endsMax && Set(ends.map(\.id)).count == 1, "\(events)")
            #expect(others.count { $0.type != "gaia.session.registered" } == 6, "\(events)")
            expectIDsAndTimes(others + Array(ends.prefix(1)))
        }
    }

    @Test("Damaged text from a pull worker is repaired, and the outcome is kept", .long)
    func damagedText() async throws {
        try await PullFleet.use { pull in
            let worker = try await pull.register("w")
            let long = String(repeating: "\u{301}", count: 3_000)
            let rows: [(sent: [UInt8], stored: String)] = [
                (Array(#"a\ud83d"#.utf8), "a\u{FFFD}"), (Array(#"\ude00\u0000"#.utf8), "\u{FFFD}\u{FFFD}"),
                ([0x61, 0xF0, 0x9F], "a\u{FFFD}"), ([0x61, 0x0A, 0x00], "a\n\u{FFFD}"), (Array(long.utf8), long),
                ([], ""),
            ]
            for (index, row) in rows.enumerated() {
                try await pull.enqueue(SessionTask(title: "t"), key: "k\(index)")
                let token = try await worker.claim()["token"]?.int ?? 0
                for (verb, members) in [
                    ("progress", #""note": "TEXT""#),
                    ("fail", #""kind": "permanent", "code": "TEXT", "message": "TEXT""#),
                ] {
                    let text = #"{"epoch": 1, "jobs": [{"id": "session/k\#(index)", "token": \#(token), \#(members)}]}"#
                    let body = Array(Array(text.utf8).replacing(Array("TEXT".utf8), with: row.sent))
                    let head =
                        "POST /v1/workers/\(worker.id)/\(verb) HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer \(pull.secret)\r\n"
                        + "Connection: close\r\nContent-Type: application/json\r\nContent-Length: \(body.count)\r\n\r\n"
                    let answer = try await RawHTTP.exchange(
                        Array(head.utf8) + body, port: pull.web.port, keepsOpen: true)
                    try #require(answer.hasPrefix("HTTP/1.1 200"), "\(answer)")
                }
                let error = try await pull.fleet.mailbox.reply("k\(index)").document["data"]?["error"]
                let swift = JobFailure(.permanent, code: row.stored, message: row.stored)
                #expect(error?["code"]?.string == swift.code && error?["message"]?.string == swift.message, "\(index)")
                #expect(swift.message.unicodeScalars.count <= 2_000)
            }
        }
    }

    @Test("Half of a surrogate pair in a text parameter is refused with that reason, by AMQP and by HTTP", .long)
    func halfPair() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(Recorder())]) { web in
            func reason(_ key: String, _ payload: String) async throws -> String {
                try await web.fleet.enqueue([
                    Job(type: Work.type, key: key, payload: Array(payload.utf8), replyTo: "reply")
                ])
                return try await web.fleet.mailbox.reply(key).document["data"]?["error"]?["message"]?.string ?? ""
            }
            #expect(
                try await reason("lead", #"{"text": "\\ud800 \ud83d\ude00 \ud83d"}"#).contains(
                    #"surrogate pair, such as \ud83d;"#))
            #expect(try await reason("trail", #"{"text": "\uDE00"}"#).contains(#"surrogate pair, such as \uDE00;"#))
            #expect(
                try await reason("other", #"{"text": 5, "more": "\ud83d"}"#).contains("'text' is not of type string"))
            let answer = try await web.post(
                #"{"type": "test.work.v1", "key": "http", "payload": {"text": "\ud83d"}}"#, "?wait=60")
            #expect(answer.status == 422 && answer.text.contains("surrogate pair"), "\(answer)")
        }
    }
}
