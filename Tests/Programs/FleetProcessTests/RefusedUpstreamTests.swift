import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("Jobs whose upstream job is refused in the same request", .wholeProduct, .timeLimit(.minutes(30)))
struct RefusedUpstreamTests {
    enum Entrance: CaseIterable { case http, amqp, command, remoteCommand }

    private static func job(_ key: String, _ text: String = "a", after: String...) -> String {
        workJSON(key, text, #", "after": [\#(after.map { #""test/\#($0)""# }.joined(separator: ","))]"#)
    }

    /// - Returns: the status of each job; `accepted` for all that the fleet has.
    private func send(_ jobs: [String], by entrance: Entrance, _ web: HTTPFleet) async throws -> [String] {
        let body = #"{"jobs": [\#(jobs.joined(separator: ","))]}"#
        let answer: String
        switch entrance {
        case .http: answer = try await web.post(body).text
        case .amqp:
            var properties = AMQPProperties()
            let queue = "answer-\(UUID())"
            try await web.fleet.place.withBroker {
                try await $0.declare(AMQPTopology(queues: [AMQPQueue(name: queue)]))
            }
            properties.replyTo = queue
            try await web.fleet.publish([
                AMQPMessage(
                    exchange: FleetBroker.enqueueExchange, routingKey: "", properties: properties,
                    body: Array(body.utf8))
            ])
            answer = String(decoding: try await web.fleet.place.take(1, from: queue)[0].body, as: UTF8.self)
        case .command, .remoteCommand:
            let file = FileManager.default.temporaryDirectory.appendingPathComponent("jobs-\(UUID())")
            try Data(jobs.joined(separator: "\n").utf8).write(to: file)
            // A file that is left is harmless.
            defer { try? FileManager.default.removeItem(at: file) }
            let run = try await Program.run(
                try Program.gaia, ["enqueue", "--file", file.path, "--timeout", "5m"],
                environment: entrance == .command
                    ? web.fleet.place.environment : ["GAIA_URL": web.url, "GAIA_TOKEN": HTTPFleet.token])
            var statuses = jobs.map { _ in "accepted" }
            for match in run.output.matches(of: /line (\d+): (\w+):/) {
                statuses[try #require(Int(match.1)) - 1] = String(match.2)
            }
            return statuses
        }
        return try #require(RawJSON(answer)["jobs"]?.elements, "\(answer)").map {
            let status = $0["status"]?.string ?? ""
            return ["queued", "scheduled", "duplicate"].contains(status) ? "accepted" : status
        }
    }

    @Test("If a delayed and an immediate job of one request have the same key, the first is kept")
    func sameKey() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(Recorder())]) { web in
            let delay = #", "delay_ms": 3600000"#
            for entrance in Entrance.allCases {
                let (one, two) = ("\(entrance)-1", "\(entrance)-2")
                let jobs = [workJSON(one, "a", delay), workJSON(one, "b"), workJSON(two), workJSON(two, "b", delay)]
                let statuses = try await send(jobs, by: entrance, web)
                #expect(statuses == ["accepted", "conflict", "accepted", "conflict"], "\(entrance)")
            }
        }
    }

    /// Unlike ``Work``, it has a schema, so its payloads are checked before they are enqueued.
    private struct Typed: JobParameters {
        static let type: JobType = "test.typed.v1"
        static let schema = JSONSchema.inferred(from: Work.self)
    }

    @Test(
        "They are refused for every reason and in any order, and the other jobs run",
        arguments: Entrance.allCases.firstUnlessLong)
    func reasons(_ entrance: Entrance) async throws {
        let typed = JobDefinition(Typed.self) { (_: Typed, _: JobContext) async throws -> Void in }
        try await HTTPFleet.use(definitions: [Work.definition(Recorder()), typed]) { web in
            let fleet = web.fleet
            for key in ["charge", "same", "late"] {
                try await fleet.enqueue(Work("a"), key: key)
                _ = try await fleet.mailbox.result(of: key)
            }
            // Jobs that nothing waits for get the same answers by every way.
            let alone = [("charge", "b"), ("same", "a"), ("alone", "a"), ("alone", "b")].map { workJSON($0, $1) }
            #expect(try await send(alone, by: entrance, web) == ["conflict", "accepted", "accepted", "conflict"])
            // So do jobs that only a refused job waits for.
            let unfit = #"{"type": "test.typed.v1", "key": "unfit", "payload": {"text": 5}, "after": ["test/charge"]}"#
            #expect(try await send([workJSON("charge", "b"), unfit], by: entrance, web) == ["conflict", "invalid"])
            let upstream: [(key: String, jobs: [String], statuses: [String])] = [
                ("charge", [workJSON("charge", "b")], ["conflict"]),
                ("late", [Self.job("late", after: "same")], ["conflict"]),
                ("twice", [workJSON("twice", "a"), workJSON("twice", "b")], ["accepted", "conflict"]),
                ("unknown", [#"{"type": "test.nothing.v1", "key": "unknown", "payload": {}}"#], ["invalid"]),
                ("unfit", [#"{"type": "test.typed.v1", "key": "unfit", "payload": {"text": 5}}"#], ["invalid"]),
                ("misspelt", [workJSON("misspelt", "a", #", "delay": 5"#)], ["invalid"]),
                ("untyped", [#"{"key": "untyped", "payload": {}}"#], ["invalid"]),
                ("cycle", [Self.job("cycle", after: "cycle")], ["invalid"]),
            ]
            var jobs = [Self.job("good-2", after: "good-1", "new"), Self.job("good-1", after: "same")]
            jobs += [workJSON("same"), workJSON("new")]
            var expected = jobs.map { _ in "accepted" }
            for (key, refused, statuses) in upstream {
                let always = #", "after": [{"job": "test/ship-\#(key)", "always": true}]"#
                jobs += [workJSON("ship-later-\(key)", "a", always)] + refused
                jobs.append(Self.job("ship-\(key)", after: "new", key))
                expected += ["invalid"] + statuses + ["invalid"]
            }
            #expect(try await send(jobs, by: entrance, web) == expected)
            #expect(try await fleet.mailbox.result(of: "good-2").outcome == "succeeded")
            #expect(try await web.count("job where key like 'ship%'") == 0)
            #expect(try await web.count("dependency") == 3)
        }
    }

    @Test(
        "A job runs after the upstream job of its own request, also if another job with that key is still in the queue")
    func queuedRival() async throws {
        let reading = Work.definition(Recorder()) { work, context in
            context.key == "ship" ? try await context.upstream("test/charge").output(as: Done.self).text : work.text
        }
        try await HTTPFleet.use(definitions: [reading]) { web in
            try await web.fleet.stopFirstWorker()
            try await web.fleet.enqueue([Job(Work("theirs"), key: "charge")])
            let jobs = [workJSON("charge", "ours"), Self.job("ship", after: "charge")]
            #expect(try await send(jobs, by: .http, web) == ["accepted", "accepted"])
            try await web.fleet.addWorker([reading])
            #expect(try await web.fleet.mailbox.result(of: "ship").output?["text"]?.string == "ours")
        }
    }

    @Test("A file counts as one request, also if it is too large for one", .long)
    func largeFile() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(Recorder()) { _, _ in "" }]) { web in
            try await web.fleet.enqueue(Work("a"), key: "charge")
            _ = try await web.fleet.mailbox.result(of: "charge")
            let large = (0..<6).map { Self.job("large-\($0)", String(repeating: "x", count: 800_000), after: "absent") }
            let plain = (0..<1_000).map { workJSON("plain-\($0)") }
            let jobs = [Self.job("ship-first", after: "ship"), workJSON("charge", "b")] + large + plain
            let statuses = try await send(jobs + [Self.job("ship", after: "charge")], by: .command, web)
            #expect(statuses.filter { $0 != "accepted" } == ["invalid", "conflict", "invalid"])
            #expect(try await web.count("job where key like 'ship%'") == 0)
            #expect(try await web.count("job where key like 'large%'") == 6)
        }
    }

    @Test("A handler that enqueues many jobs together with their upstream job enqueues none", .long)
    func fanOut() async throws {
        let splitting = Work.definition(Recorder()) { work, context in
            guard context.key == "root" else { return work.text }
            let jobs = try (0...500).map { try Job(Work(), key: "ship-\($0)") } + [Job(Work("b"), key: "charge")]
            try await context.enqueue(jobs, after: ["test/charge"])
            return ""
        }
        try await TestFleet.use(definitions: [splitting]) { fleet in
            try await fleet.enqueue(Work(), key: "root")
            #expect(try await fleet.mailbox.result(of: "root").outcome == "discarded")
            #expect(try await fleet.job("ship-0") == nil)
        }
    }
}
