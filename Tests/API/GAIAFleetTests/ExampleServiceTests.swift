import FeatureTestKit
import FleetModel
import FleetTestKit
import Glibc
import TestSupport
import Testing

@Suite("The example service", .wholeProduct, .timeLimit(.minutes(30)))
struct ExampleServiceTests {
    @Test("It runs its job, rejects an invalid payload, and drains")
    func greets() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let service = try Program.start(
                try Program.path("example-service"), [], environment: fleet.place.environment)
            let isReady = try await service.awaitOutput(containing: "serves hello.greet.v1", within: testTimeout)
            #expect(isReady, "\(service.capturedOutput)")
            for (key, payload) in [("ada", #"{"name":"Ada"}"#), ("nobody", #"{"name":""}"#)] {
                try await fleet.enqueue([
                    Job(
                        type: "hello.greet.v1", key: key, payload: Array(payload.utf8),
                        replyTo: fleet.mailbox.replyQueue)
                ])
            }
            let reply = try await fleet.mailbox.reply("ada")
            #expect(reply.outcome == "succeeded")
            #expect(reply.output == .object(["text": .string("Hello, Ada!")]))
            let refusal = try await fleet.mailbox.reply("nobody")
            #expect(refusal.document["data"]?["error"]?["code"] == .string("invalid-parameters"))
            #expect(refusal.document["data"]?["error"]?["message"]?.string?.contains("1 to 100 characters") == true)
            #expect(try await service.stop(grace: testTimeout) == .exited(0))
            #expect(try await fleet.leftover(in: "gaia.jobs.hello") == 0)
        }
    }

    @Test(
        "If a setting is missing or wrong, it ends with status 78 and names the setting in one line",
        arguments: [
            ([:], "GAIA_AMQP_URL"), (["GAIA_AMQP_URL": "http://x"], "GAIA_AMQP_URL"),
            (["GAIA_DATABASE_URL": "mysql://x"], "GAIA_DATABASE_URL"),
            (["GAIA_WORKER_LEASE_MS": "0"], "worker.lease_ms is '0'"), (["GAIA_LOG_LEVEL": "loud"], "log.level"),
            (["GAIA_CONFIG": "/nowhere/gaia.yaml"], "/nowhere/gaia.yaml"),
            (["GAIA_AMQP_PASSWORD_FILE": "/nowhere/password"], "/nowhere/password"),
            (["GAIA_FAULT_POINT": "nonsense"], "GAIA_FAULT_POINT"),
            (["GAIA_TRACE_URL": "http://collector/v1/traces"], "GAIA_TRACE_URL"),
        ])
    func misconfigured(_ wrong: [String: String], _ named: String) async throws {
        let right = ["GAIA_AMQP_URL": "amqp://h/v", "GAIA_DATABASE_URL": "postgres://h/gaia"]
        let run = try await Program.run(
            try Program.path("example-service"), [], environment: wrong.isEmpty ? [:] : right.merging(wrong) { $1 })
        #expect(run.status == .exited(78), "\(run.output)")
        #expect(run.output.hasPrefix("example-service: ") && run.output.contains(named), "\(run.output)")
        #expect(run.output.split(separator: "\n").count == 1, "\(run.output)")
    }

    @Test("If the broker is unavailable, it ends with status 69, and it warns about a misspelt variable")
    func unavailable() async throws {
        let run = try await Program.run(
            try Program.path("example-service"), [],
            environment: [
                "GAIA_AMQP_URL": "amqp://127.0.0.1:1/", "GAIA_DATABASE_URL": "postgres://127.0.0.1:1/gaia",
                "GAIA_START_WAIT_MS": "0", "GAIA_WORKER_NAM": "w",
            ])
        #expect(run.status == .exited(69), "\(run.output)")
        #expect(run.output.contains("GAIA_WORKER_NAM is not a setting") && run.output.contains("GAIA_WORKER_NAME?"))
    }
}
