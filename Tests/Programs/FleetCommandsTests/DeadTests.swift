import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// `gaia dead` with a fleet of real processes.
@Suite("Dead letters", .wholeProduct, .timeLimit(.minutes(30)))
struct DeadTests {
    private struct Group: Decodable {
        let group, type, cause, message: String
        let count: Int
    }

    private struct Item: Decodable {
        let group, key, cause, at, worker: String?
        let attempt: Int?
        let payload: String
    }

    private func gaia(
        _ fleet: TestFleet, _ arguments: String...
    ) async throws -> (status: Int32, output: String) {
        let (status, output) = try await Program.run(
            try Program.gaia, ["dead"] + arguments, environment: fleet.place.environment, within: testTimeout)
        guard case .exited(let code) = status else { throw WaitTimeout("gaia dead \(arguments) ended by \(status)") }
        return (code, output)
    }

    private func groups(_ fleet: TestFleet) async throws -> [Group] {
        try JSONDecoder().decode([Group].self, from: Data(try await gaia(fleet, "list", "--json").output.utf8))
    }

    private func call(_ target: HTTPTarget, _ key: String, path: String = "") -> Job {
        Job(
            type: "api.request.v1", key: key, payload: Array(#"{"url":"\#(target.url)\#(path)"}"#.utf8),
            replyTo: "reply")
    }

    /// A fleet of a dispatcher and a worker.
    private func use(
        answer: @escaping @Sendable (HTTPTarget.Request) async throws -> Int,
        _ body: @escaping @Sendable (TestFleet, HTTPTarget) async throws -> Void
    ) async throws {
        try await HTTPTarget.use(answer: answer) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    _ = try await programs.serve("dispatcher", "dispatcher")
                    _ = try await programs.serve("worker", "worker")
                    try await body(fleet, target)
                }
            }
        }
    }

    @Test("Messages with U+0000 or with very large headers do not break any command", .long)
    func oddMessages() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.place.withBroker {
                try await $0.declare(
                    AMQPTopology(queues: [
                        AMQPQueue(
                            name: "detour",
                            arguments: [
                                "x-message-ttl": .int(1), "x-dead-letter-exchange": .string(FleetBroker.deadExchange),
                            ])
                    ]))
            }
            func message(_ queue: String, _ key: String, _ change: (inout AMQPProperties) -> Void) -> AMQPMessage {
                var properties = AMQPProperties(messageID: key, type: "gaia.noop.v1")
                change(&properties)
                return AMQPMessage(exchange: "", routingKey: queue, properties: properties, body: Array("{}".utf8))
            }
            try await fleet.publish([
                message(FleetBroker.deadQueue, "nul") {
                    $0.type = "a\0b"
                    $0.headers = [JobHeader.reason: .string("x\0y"), JobHeader.error: .string("odd\0")]
                },
                message("detour", "large") { $0.headers["h"] = .string(String(repeating: "a", count: 130_900)) },
                message(FleetBroker.deadQueue, "plain") { _ in },
            ])
            try await eventually("all messages to be dead-lettered") {
                try await fleet.place.ready(in: FleetBroker.deadQueue) == 3
            }
            #expect(try await groups(fleet).count == 3)
            for key in ["nul", "large", "plain"] {
                let shown = try await gaia(fleet, "show", key, "--json")
                #expect(shown.status == 0 && shown.output.contains(key), "\(shown.output)")
                let explained = try await Program.run(
                    try Program.gaia, ["job", "explain", key], environment: fleet.place.environment)
                #expect(
                    explained.status == .exited(0) && explained.output.contains("dead-lettered"), "\(explained.output)")
            }
            #expect(try await gaia(fleet, "retry", "large", "--canary", "0").status == 0)
            let retried = try await fleet.place.take(1, from: FleetBroker.unroutableQueue)[0]
            #expect(retried.properties.headers["h"] != nil && retried.properties.headers["x-death"] == nil)
            for key in ["nul", "plain"] { #expect(try await gaia(fleet, "drop", key, "--yes").status == 0) }
            #expect(try await groups(fleet).isEmpty)
        }
    }

    @Test("A retry of a group starts with one job, and stops if it fails again", .long)
    func canaries() async throws {
        let status = ObservedValue(404)
        try await use(answer: { _ in status.value }) { fleet, target in
            let keys = (1...10).map { "k-\($0)" }
            try await fleet.enqueue(keys.map { call(target, $0) })
            for key in keys { #expect(try await fleet.mailbox.reply(key).outcome == "discarded") }
            let group = try #require(try await groups(fleet).first)
            #expect((group.count, group.type, group.cause) == (10, "api.request.v1", "permanent api.404"))
            let items = try JSONDecoder().decode(
                [Item].self, from: Data(try await gaia(fleet, "show", group.group, "--json").output.utf8))
            #expect(items.count == 10 && items.allSatisfy { $0.at != nil && $0.worker == "worker" && $0.attempt == 1 })

            for options in [["--canary", "2"], ["--payload", "{}"]] {
                #expect(try await gaia(fleet, "retry", group.group, options[0], options[1]).status == 64)
            }
            #expect(try await gaia(fleet, "retry", group.group, "--patch", #"{"url":5}"#).status == 64)
            #expect(try await gaia(fleet, "retry", group.group, "--repeat", "a").status == 64)
            #expect(try await gaia(fleet, "retry", group.group, "--dry-run").output.contains("Retry 10 jobs"))
            let stopped = try await gaia(fleet, "retry", group.group)
            #expect(stopped.status == 1 && stopped.output.contains("failed again"))
            #expect(target.requests.count == 11, "the first wave and no more")
            #expect(try await groups(fleet).map(\.count) == [10])

            status.update { $0 = 200 }
            let repaired = try await gaia(fleet, "retry", group.group, "--patch", #"{"method":"PUT"}"#)
            #expect(repaired.status == 0 && repaired.output.contains("10 jobs retried"))
            try await fleet.mailbox.wait(for: "all to succeed") { contents in
                Set(contents.results.filter { $0.outcome == "succeeded" }.compactMap(\.key)) == Set(keys)
            }
            #expect(try await groups(fleet).isEmpty)
            #expect(target.requests.count == 21)
            for key in keys { #expect(try await fleet.job(key)?.payload.contains(#""method":"PUT""#) == true) }
            // A second retry finds no jobs.
            #expect(try await gaia(fleet, "retry", group.group).status == 66)
            #expect(try await gaia(fleet, "retry", "k-1").status == 66)
            #expect(target.requests.count == 21)
        }
    }

    @Test("A group is dropped by a bulk action, and only with --yes", .long)
    func dropGroup() async throws {
        try await use(answer: { _ in 404 }) { fleet, target in
            try await fleet.enqueue(["a", "b"].map { call(target, $0) })
            for key in ["a", "b"] { _ = try await fleet.mailbox.reply(key) }
            let first = try await Program.run(
                try Program.gaia, ["job", "list", "--limit", "1", "--json"], environment: fleet.place.environment)
            #expect(first.output.contains("add --after"))
            let group = try #require(try await groups(fleet).first).group
            #expect(try await gaia(fleet, "drop", group).output.contains("would remove 2 jobs"))
            #expect(try await gaia(fleet, "drop", group, "--yes").output.contains("2 jobs removed"))
            #expect(try await fleet.store.bulkActions(ended: 5).map(\.changed) == [2])
            #expect(try await gaia(fleet, "drop", group, "--yes").status == 66)
        }
    }

    @Test("A payload can be changed for the retry, and is checked by its type")
    func changed() async throws {
        try await use(answer: { $0.number == 1 ? 404 : 200 }) { fleet, target in
            try await fleet.enqueue([call(target, "k")])
            #expect(try await fleet.mailbox.reply("k").outcome == "discarded")
            for (option, value, code, words) in [
                ("--patch", #"{"url":5}"#, Int32(64), "url"),
                ("--patch", "[]", 64, "JSON object"),
                ("--payload", "nonsense", 64, "--payload"), ("--payload", "{}", 64, "'url'"),
            ] {
                let refused = try await gaia(fleet, "retry", "api/k", option, value)
                #expect(refused.status == code && refused.output.contains(words), "\(refused.output)")
            }
            let taken = try await gaia(fleet, "retry", "api/k", "--patch", #"{"method":"PUT"}"#)
            #expect(taken.status == 0, "\(taken.output)")
            try await eventually("the job to succeed") { try await fleet.job("k")?.state == "succeeded" }
            let job = try #require(try await fleet.job("k"))
            #expect(job.payload.contains(#""method":"PUT""#))
        }
    }

    /// The broker hides the messages that one reader holds from all others. The dispatcher reads them soon after they arrive.
    @Test(
        "A command waits for another reader of the messages",
        arguments: [["dead", "drop", "held", "--yes"], ["job", "explain", "held"]])
    func otherReader(_ arguments: [String]) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.place.withBroker { try await $0.declare(FleetBroker.topology(subsystems: [])) }
            var message = try Job(Work(), key: "held").message()
            message.exchange = FleetBroker.deadExchange
            try await fleet.publish([message])
            let (environment, hasEnded) = (fleet.place.environment, ObservedValue(false))
            let command = try await DeadLetterTurn.take(fleet.store) { _ in
                try await fleet.place.withBroker { broker in
                    let held = try await eventually("the message") { try await broker.get(FleetBroker.deadQueue) }
                    let command = Task {
                        defer { hasEnded.update { $0 = true } }
                        return try await Program.run(try Program.gaia, arguments, environment: environment).output
                    }
                    try await eventually("the command to wait, or to end") {
                        try await fleet.store.locks(named: "gaia.dead-letters").first?.waiters == 1 || hasEnded.value
                    }
                    try await broker.reject(held.tag, requeue: true)
                    return command
                }
            }
            let output = try await command.value
            #expect(output.contains(arguments[0] == "dead" ? "1 message deleted" : "was dead-lettered"), "\(output)")
        }
    }

    @Test("Dead-lettered messages are listed with their reason, and can be published again or deleted")
    func messages() async throws {
        try await use(answer: { _ in 200 }) { fleet, target in
            var malformed = call(target, "flawed").message()
            malformed.body = Array("no JSON".utf8)
            var unroutable = call(target, "lost").message()
            unroutable.routingKey = "nowhere.do.v1"
            unroutable.properties.type = "nowhere.do.v1"
            // Like the broker does after too many deliveries.
            var poisoned = call(target, "poisoned").message()
            poisoned.exchange = FleetBroker.deadExchange
            poisoned.properties.headers["x-death"] = .array([
                .table([
                    "reason": .string("delivery_limit"), "queue": .string("gaia.jobs.api"),
                    "exchange": .string("gaia.jobs"), "count": .int(1),
                ])
            ])
            try await fleet.publish([malformed, unroutable, poisoned])
            _ = try await fleet.mailbox.reply("flawed")
            try await eventually("all messages to be dead-lettered") {
                try await fleet.place.ready(in: FleetBroker.deadQueue) == 3
            }
            let found = try await groups(fleet)
            #expect(Set(found.map(\.cause)) == ["invalid-json", "unroutable", "poison"])
            func name(_ cause: String) throws -> String { try #require(found.first { $0.cause == cause }).group }

            let again = try await gaia(fleet, "retry", try name("poison"))
            #expect(again.status == 0, "\(again.output)")
            #expect(try await fleet.mailbox.reply("poisoned").outcome == "succeeded")
            let nowhere = try await gaia(fleet, "retry", "lost")
            #expect(nowhere.status == 1 && nowhere.output.contains("dead-lettered again"), "\(nowhere.output)")
            let flawed = try await gaia(fleet, "retry", try name("invalid-json"))
            #expect(flawed.status == 1 && flawed.output.contains("dead-lettered again"), "\(flawed.output)")

            let preview = try await gaia(fleet, "drop", "flawed")
            #expect(preview.status == 0 && preview.output.contains("--yes"))
            #expect(try await groups(fleet).map(\.cause).sorted() == ["invalid-json", "unroutable"])
            #expect(try await gaia(fleet, "drop", "flawed", "--yes").status == 0)
            #expect(try await groups(fleet).map(\.cause) == ["unroutable"])
            #expect(try await gaia(fleet, "show", "flawed").status == 66)
        }
    }
}
