import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("Types and subsystems of other services", .wholeProduct, .timeLimit(.minutes(30)))
struct KnownTypesTests {

    private func gaia(_ fleet: TestFleet, _ arguments: String...) async throws -> (status: Int32?, output: String) {
        let run = try await Program.run(try Program.gaia, arguments, environment: fleet.place.environment)
        guard case .exited(let status) = run.status else { return (nil, run.output) }
        return (status, run.output)
    }

    @Test(
        "A misspelt subsystem or type is rejected on every way to enqueue, with the closest known type", .long,
        arguments: ["tests.work.v1", "test.wok.v1"])
    func misspelt(type: String) async throws {
        try await HTTPFleet.use(definitions: [Work.definition(Recorder())]) { http in
            let fleet = http.fleet
            let words = "Did you mean test.work.v1?"
            for more in [[], ["--delay", "1s"]] {
                let run = try await Program.run(
                    try Program.gaia, ["enqueue", "--type", type, "--key", "k"] + more,
                    environment: fleet.place.environment)
                #expect(run.status == .exited(1) && run.output.contains("invalid"), "\(run.output)")
                #expect(run.output.contains(words), "\(run.output)")
            }
            let cron = try await gaia(fleet, "cron", "set", "n", "--every", "@daily", "--type", type)
            #expect(cron.status == 64 && cron.output.contains(words), "\(cron.output)")

            let job = #"{"type": "\#(type)", "key": "k", "payload": {}"#
            for more in ["", #", "delay_ms": 1000"#, #", "cron": {"every": "@daily"}"#] {
                #expect(try await http.post("\(job)\(more)}").isProblem(422, words))
            }
            let request = AMQPProperties(
                contentType: "application/json", correlationID: "request", replyTo: fleet.mailbox.replyQueue)
            try await fleet.publish([
                AMQPMessage(
                    exchange: FleetBroker.enqueueExchange, routingKey: "", mandatory: true, properties: request,
                    body: Array(#"{"jobs": [\#(job)}, \#(workJSON("good"))]}"#.utf8))
            ])
            let lines = try await fleet.mailbox.reply("request").document["jobs"]
            #expect(lines?[0]?["status"] == .string("invalid"))
            #expect(lines?[0]?["message"]?.string?.contains(words) == true)
            #expect(lines?[1]?["status"] == .string("queued"))

            let error = await #expect(throws: PostgresError.self) {
                try await fleet.place.withPool { try await $0.script("select gaia.enqueue('\(type)', '{}', 'k')") }
            }
            #expect(error?.hint == words)
            #expect(try await fleet.job("k") == nil)
            #expect(try await http.count("cron") == 0)
        }
    }

    @Test("A job in the ledger without a queue is discarded and does not stay queued forever")
    func ofLedger() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            // As if it was enqueued before the fleet knew its types.
            try await fleet.place.withPool {
                try await $0.script(
                    """
                    select gaia.enqueue_known('tests.work.v1', '{}', 'k');
                    select fixture.add_waiter('k', '\(fleet.mailbox.replyQueue)', 'waiter', subsystem => 'tests')
                    """)
            }
            #expect(try await fleet.mailbox.reply("waiter").outcome == "discarded")
            #expect(try await fleet.mailbox.result(of: "k").outcome == "discarded")
            let job = try #require(try await fleet.job("k"))
            #expect(job.state == "discarded" && job.errors.contains("Did you mean test.work.v1?"))
            #expect(try await fleet.leftover(in: FleetBroker.deadQueue) == 0)
        }
    }

    @Test("A subsystem is known after its first worker has started, even when that worker has stopped", .long)
    func ownSubsystem() async throws {
        try await TestFleet.use(definitions: [Work.definition(Recorder())]) { fleet in
            let environment = fleet.place.environment
            let service = try Program.start(try Program.path("example-service"), [], environment: environment)
            let isReady = try await service.awaitOutput(containing: "serves hello.greet.v1", within: testTimeout)
            #expect(isReady, "\(service.capturedOutput)")
            let early = try await gaia(fleet, "subsystem", "remove", "hello")
            #expect(early.status == 65 && early.output.contains("serves it"), "\(early.output)")
            #expect(try await service.stop(grace: testTimeout) == .exited(0))

            let (_, enqueued) = try await gaia(
                fleet, "enqueue", "--type", "hello.greet.v1", "--key", "ada", "--payload", #"{"name": "Ada"}"#)
            #expect(enqueued.contains("hello/ada queued"), "\(enqueued)")
            // The broker reports a queue as empty if it does not answer in time.
            try await eventually("gaia status to report the job") {
                try await gaia(fleet, "status").output.contains(
                    "gaia.jobs.hello has 1 job, but no worker serves hello.")
            }
            let top = try await Program.topOnce(environment: fleet.place.environment).output
            #expect(top.split(separator: "\n").contains { $0.split(separator: " ").first == "hello" }, "\(top)")
            try await eventually("gaia doctor to report the queue") {
                try await gaia(fleet, "doctor", "--only", "queue-unserved").output.contains("queue gaia.jobs.hello")
            }

            let (_, types) = try await gaia(fleet, "types")
            #expect(types.contains("hello.greet.v1") && types.contains("greets someone by name"), "\(types)")
            let (_, schema) = try await gaia(fleet, "types", "hello.greet.v1")
            #expect(try JSONValue(Array(schema.utf8))["required"] == .array([.string("name")]))

            // As if the broker had lost its disk.
            try await fleet.place.withBroker { try await $0.deleteQueue(FleetBroker.jobsQueue("hello")) }
            #expect(try await gaia(fleet, "topology", "apply").status == 0)
            #expect(try await fleet.place.ready(in: FleetBroker.jobsQueue("hello")) == 0)
            let (_, definitions) = try await gaia(fleet, "topology", "definitions")
            #expect(definitions.contains("gaia.jobs.hello"))

            #expect(try await gaia(fleet, "subsystem", "remove", "hello").status == 0)
            #expect(try await fleet.place.ready(in: FleetBroker.jobsQueue("hello")) == nil)
            #expect(try await gaia(fleet, "subsystem", "remove", "hello").status == 66)
            #expect(try await !gaia(fleet, "types").output.contains("hello"))
            #expect(try await gaia(fleet, "subsystem", "remove", "api").status == 65)
        }
    }

    @Test("Jobs of a declared subsystem are accepted before its first worker has started", .long)
    func declared() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            func enqueue() async throws -> (status: Int32?, output: String) {
                try await gaia(fleet, "enqueue", "--type", "hello.greet.v1", "--key", "ada")
            }
            let refused = try await enqueue()
            #expect(refused.status == 1)
            #expect(refused.output.contains("gaia subsystem add hello"), "\(refused.output)")
            #expect(try await gaia(fleet, "subsystem", "add", "hello").status == 0)
            #expect(try await enqueue().output.contains("hello/ada queued"))
            try await eventually("the job to be in its queue") {
                try await fleet.place.ready(in: FleetBroker.jobsQueue("hello")) == 1
            }
        }
    }
}
