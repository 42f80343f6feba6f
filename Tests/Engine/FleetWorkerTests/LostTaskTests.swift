import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@Suite("What a Swift handler leaves behind", .timeLimit(.minutes(30)))
struct LostTaskTests {
    private struct Ask: JobParameters {
        static let type: JobType = "test.ask.v1"
    }

    private struct Bounced: Error {}

    @Test("A job fails if a task begins a step after a wait has ended the attempt", arguments: [false, true])
    func lost(isDetached: Bool) async throws {
        let gate = Gate()
        let definition = JobDefinition(Ask.self) { _, context in
            @Sendable func request(_ context: JobContext?) async throws {
                try await gate.pass()
                try await context?.step("request") {}
            }
            _ = isDetached ? Task.detached { try await request(context) } : Task { try await request(.current) }
            try await context.signal(JobSignal<Void>("answer"))
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            try await fleet.enqueue([Job(Ask(), key: "k", replyTo: fleet.mailbox.replyQueue)])
            try await eventually("the wait") { try await fleet.job("k")?.state == "scheduled" }
            gate.open()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "discarded" && reply.document["data"]?["error"]?["code"]?.string == "step.invalid")
        }
    }

    @Test("An indeterminate job names the error of its at-most-once step")
    func error() async throws {
        let definition = JobDefinition(Ask.self) { _, context in
            try await context.step("mail", isRepeatable: false) { () -> Void in throw Bounced() }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            try await fleet.enqueue([Job(Ask(), key: "k", replyTo: fleet.mailbox.replyQueue)])
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "indeterminate")
            #expect(reply.document["data"]?["error"]?["message"]?.string?.contains("Bounced") == true)
        }
    }
}
