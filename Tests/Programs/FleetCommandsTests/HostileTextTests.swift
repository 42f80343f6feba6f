import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// Text from jobs, workers and messages, printed on an operator's terminal.
@Suite("Text that attacks a terminal", .wholeProduct, .timeLimit(.minutes(30)))
struct HostileTextTests {
    /// Sets the window title, hides the following text, changes the writing direction, and adds a line.
    private static let hostile =
        "ü🙂\u{1B}]0;owned\u{7}\u{1B}[8m\u{9B}31m\u{7F}\u{202E}\u{2066}\u{2028}\u{85}\t\r\nFORGED line"
    /// A key must not contain ASCII control characters.
    private static func key(_ name: String) -> String { "\(name)\u{9B}31m\u{202E}" }

    /// The control characters in `text`.
    private static func raw(_ text: String) -> [String] {
        text.unicodeScalars.filter { scalar in
            let properties = scalar.properties
            return scalar != "\n"
                && ([.control, .lineSeparator, .paragraphSeparator].contains(properties.generalCategory)
                    || properties.isBidiControl)
        }.map { "U+\(String($0.value, radix: 16))" }
    }

    private static let commands: [[String]] =
        ["done", "failed", "running", "cancelled"].flatMap { name in
            [
                ["job", "show", key(name)], ["job", "show", key(name), "--json"], ["job", "explain", key(name)],
                ["job", "explain", key(name), "--json"],
            ]
        } + [
            ["dead", "list"], ["dead", "list", "--json"], ["dead", "show", key("failed")],
            ["dead", "show", key("failed"), "--json"], ["dead", "show", key("bad")],
            ["dead", "show", key("bad"), "--json"], ["dead", "retry", key("failed"), "--within", "5s"],
            ["status"], ["status", "--json"], ["top", "--once"], ["lock", "list"], ["lock", "list", "--json"],
            ["limit", "list"], ["limit", "list", "--json"], ["pause"], ["pause", "--json"],
            ["enqueue", "--type", "test.work.v1", "--payload", #"{"text":"fail"}"#, "--wait"],
            ["enqueue", "--type", "test.work.v1", "--payload", #"{"text":"fail"}"#, "--wait", "--json"],
            // Error messages quote invalid arguments, which can come from such a list.
            ["job", "show", hostile], ["job", "--\(hostile)"], ["cron", "remove", hostile], ["limit", "open", hostile],
            ["types", hostile], ["pause", hostile],
        ]

    @Test("No command prints control characters or line breaks from jobs, workers or messages", .long)
    func commands() async throws {
        let hostile = Self.hostile
        let gate = Gate()
        let working = Work.definition(Recorder()) { work, context in
            switch work.text {
            case "fail": throw JobFailure(.permanent, code: hostile, message: hostile)
            case "run":
                context.progress(0.5, hostile)
                try await context.withLock(hostile) { _ in try await gate.pass() }
                return hostile
            default: return hostile
            }
        }
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.addWorker([], subsystems: [Talkative(definitions: [working], text: hostile)]) {
                ($0.name, $0.host) = ("w\(hostile)", hostile)
            }
            func enqueue(_ name: String, _ text: String) async throws {
                var job = try Job(
                    Work(text), key: Self.key(name), replyTo: fleet.mailbox.replyQueue, subject: hostile)
                job.producer = hostile
                try await fleet.enqueue([job])
            }
            try await enqueue("done", hostile)
            try await enqueue("failed", "fail")
            for name in ["done", "failed"] { _ = try await fleet.mailbox.reply(Self.key(name)) }
            try await enqueue("running", "run")
            try await eventually("its progress and its lock") {
                let job = try await fleet.job(Self.key("running"))
                let locks = try await fleet.store.locks()
                return job?.progress != nil && !locks.isEmpty
            }
            let cancelled = JobIdentity(subsystem: "test", key: Self.key("cancelled"))
            _ = try await fleet.store.cancel(cancelled, reason: hostile)
            try await enqueue("cancelled", hostile)
            _ = try await fleet.mailbox.reply(cancelled.key)
            _ = try await fleet.store.pause("other", reason: hostile)
            try await fleet.store.closeLimits([("api.host.example.org", .seconds(600))], reason: hostile)
            var message = try Job(Work("a"), key: Self.key("bad")).message()
            (message.properties.type, message.body) = (hostile, Array(hostile.utf8))
            message.properties.headers["x-other"] = .string(hostile)
            try await fleet.publish([message])
            try await eventually("the message to be dead-lettered") {
                try await fleet.place.ready(in: FleetBroker.deadQueue) == 1
            }

            for command in Self.commands {
                let output = try await Program.run(
                    try Program.gaia, command, environment: fleet.place.environment, within: testTimeout
                ).output
                #expect(!output.isEmpty, "\(command)")
                #expect(Self.raw(output) == [], "\(command): \(output.debugDescription)")
                let lines = output.split(whereSeparator: \.isNewline).map { $0.drop { $0 == " " } }
                #expect(!lines.contains { $0.hasPrefix("FORGED") }, "\(command): \(output.debugDescription)")
                guard command.last == "--json", command.first != "--json" else { continue }
                #expect(throws: Never.self, "\(command): \(output)") {
                    _ = try JSONSerialization.jsonObject(with: Data(output.utf8))
                }
            }
            let shown = try await Program.run(
                try Program.gaia, ["job", "show", Self.key("done"), "--json"], environment: fleet.place.environment)
            let jobs = try JSONDecoder().decode([JSONValue].self, from: Data(shown.output.utf8))
            #expect(jobs.first?["output"]?["text"] == .string(hostile), "JSON loses nothing")
            gate.open()
        }
    }
}

private struct Talkative: Subsystem {
    let definitions: [JobDefinition]
    let text: String

    var notices: [String] { [text] }
    var resourceSummary: String? { text }
    func close() async {}
}
