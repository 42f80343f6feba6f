import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStatus
import FleetTestKit
import Foundation
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

@testable import FleetDoctor

@Suite("gaia doctor on a healthy deployment", .wholeProduct, .timeLimit(.minutes(30)))
struct HealthyTests {
    /// The settings of `gaia doctor`, with the minimum permissions. It tries each login only once, so they get time.
    private func environment(_ deployment: HealthyDeployment, management: String?) throws -> [String: String] {
        var environment = [
            "GAIA_AMQP_URL": try deployment.guarded.url(.monitor) + "?connection_timeout=240000",
            "GAIA_DATABASE_URL": try deployment.roles.url(.monitor) + "?connect_timeout=240",
        ]
        environment["GAIA_MANAGEMENT_URL"] = management
        return environment
    }

    private func run(_ arguments: [String], _ environment: [String: String]) async throws -> (
        status: Int32?, output: String
    ) {
        let run = try await Program.run(try Program.gaia, ["doctor"] + arguments, environment: environment)
        guard case .exited(let status) = run.status else { return (nil, run.output) }
        return (status, run.output)
    }

    /// The test's deployment has no queues for the built-in subsystems.
    private static let withoutTheProgramsOwn = ["--without", "queue-missing"]

    @Test("It finds no problems, and with a monitor's permissions it lists what it could not check")
    func noFault() async throws {
        try await HealthyDeployment.use { deployment in
            try await deployment.expect([])
            let monitor = try ManagementAddress(
                url: deployment.place.stack.managementURL, fallback: try deployment.guarded.amqp(.monitor))
            let asMonitor = try await deployment.examine { $0.management = monitor }
            #expect(asMonitor.findings.isEmpty && asMonitor.unreachable.isEmpty, "\(asMonitor)")
            #expect(asMonitor.notChecked.contains { $0.hasPrefix("users and their permissions") })
            let withoutManagement = try await deployment.examine { $0.management = nil }
            #expect(withoutManagement.findings.isEmpty && withoutManagement.unreachable.isEmpty, "\(withoutManagement)")
            #expect(withoutManagement.notChecked.contains { $0.contains("GAIA_MANAGEMENT_URL") })
        }
    }

    @Test(
        "A session runs a task through gaia web with its restricted user and role, and the doctor finds no problems",
        .long)
    func web() async throws {
        try await HealthyDeployment.use { deployment in
            let (fleet, place) = (deployment.fleet, deployment.place)
            try await deployment.guarded.importing(
                BrokerDefinitions(
                    virtualHost: place.name, subsystems: ["session"],
                    additions: deployment.guarded.definitions.additions
                ).topology)
            let settings = [
                "GAIA_AMQP_URL": try deployment.guarded.url(.web), "GAIA_DATABASE_URL": try deployment.roles.url(.web),
                "GAIA_HTTP_LISTEN": "127.0.0.1:0",
            ]
            let token = try await Program.run(
                try Program.gaia, ["token", "add", "t", "--grant", "work:session"], environment: settings)
            let secret = String(try #require(token.output.firstMatch(of: /gaia_[0-9a-f]{64}/)).0)
            try await ProgramGroup.use(environment: settings) { programs in
                // A subsystem whose queues nobody has declared must not hold up the others.
                try await fleet.store.serveByPull("undeclared")
                let web = try await programs.serve("web", "web")
                #expect(try await web.awaitOutput(containing: "http listens on ", within: testTimeout))
                let address = String(try #require(web.capturedOutput.firstMatch(of: /http listens on ([0-9.:]+)/)).1)
                func post(_ path: String, _ body: String) async throws -> JSONValue {
                    let run = try await Program.run(
                        "/usr/bin/curl",
                        [
                            "-sS", "--noproxy", "*", "--fail-with-body", "--oauth2-bearer", secret, "--json", body,
                            "http://\(address)/v1/workers\(path)",
                        ])
                    try #require(run.status == .exited(0), "\(run.output)")
                    return try JSONValue(Array(run.output.utf8))
                }
                let payload = Array(#"{"title": "t", "instructions": "i"}"#.utf8)
                try await fleet.enqueue([
                    Job(type: SessionTask.type, key: "k", payload: payload, replyTo: fleet.mailbox.replyQueue)
                ])
                let id = try await post("", #"{"name": "ada", "host": "here"}"#)["worker"]?.int ?? 0
                _ = try await post("/\(id)/claim?wait=30", #"{"epoch": 1, "request": "r"}"#)
                _ = try await post("/\(id)/complete", #"{"epoch": 1, "jobs": [{"id": "session/k", "token": 1}]}"#)
                #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")
                _ = try await fleet.store.forget(type: "undeclared")
                try await eventually("the management plugin to list gaia web") {
                    try await place.stack.ask("GET", "/api/consumers/\(place.name)").contains("gaia.jobs.session")
                }
                try await deployment.expect([])
                try await deployment.guarded.permit(.web, configure: "^$")
                try await deployment.expect([.permissionMissing])
            }
        }
    }

    @Test("The exit status is 0, and text and JSON list what was checked")
    func program() async throws {
        try await HealthyDeployment.use { deployment in
            // The management plugin updates its data with a delay.
            try await deployment.expect([])
            let settings = try environment(deployment, management: deployment.place.stack.managementURL)
            let text = try await run(Self.withoutTheProgramsOwn, settings)
            #expect(text.status == 0, "\(text.output)")
            #expect(
                text.output.contains("no problems found")
                    && text.output.contains("virtual host \(deployment.place.name)"))
            let json = try await run(Self.withoutTheProgramsOwn + ["--json"], settings)
            let document = try JSONValue(Array(json.output.utf8))
            #expect(json.status == 0 && document["findings"] == .array([]), "\(json.output)")
            #expect(document["seen"]?.array?.count == 3)
        }
    }

    @Test("The exit status is 1 for an error, and for a warning with --strict; each problem has a remedy", .long)
    func statuses() async throws {
        try await HealthyDeployment.use { deployment in
            let settings = try environment(deployment, management: deployment.place.stack.managementURL)
            // The queues of the built-in subsystems are missing here.
            let missing = try await run(["--only", "queue-missing"], settings)
            #expect(missing.status == 1)
            #expect(missing.output.contains("queue gaia.jobs.api") && missing.output.contains("gaia topology apply"))
            #expect(missing.output.contains("Also: queue gaia.jobs."))
            #expect(missing.output.components(separatedBy: "queue-missing").count == 2, "\(missing.output)")
            try await deployment.ask("DELETE", "/api/policies/\(deployment.place.name)/gaia-dead-letters")
            // Each run asks the management plugin again, and its answers change over time.
            try await eventually("the warning about the missing policy") {
                let run = try await run(["--only", "queue-unlimited"], settings)
                return run.status == 0 && run.output.contains("warning")
            }
            try await eventually("a warning to count as an error") {
                try await run(["--strict", "--only", "queue-unlimited"], settings).status == 1
            }
        }
    }

    @Test("The exit status is 69 if a server cannot be reached, and the others are still checked", .long)
    func unreachable() async throws {
        try await HealthyDeployment.use { deployment in
            var settings = try environment(deployment, management: nil)
            settings["GAIA_AMQP_URL"] = "amqp://127.0.0.1:1/"
            let noBroker = try await run([], settings)
            #expect(noBroker.status == 69)
            #expect(noBroker.output.contains("the broker:") && noBroker.output.contains("PostgreSQL"))
            var elsewhere = try #require(URLComponents(string: try deployment.guarded.url(.monitor)))
            elsewhere.port = 1
            settings = try environment(deployment, management: deployment.place.stack.managementURL)
            settings["GAIA_AMQP_URL"] = elsewhere.string
            let noAMQP = try await run(["--only", "queue-missing"], settings)
            #expect(noAMQP.status == 69)
            #expect(noAMQP.output.contains("the broker:") && noAMQP.output.contains("queue gaia.jobs.api"))
            settings = try environment(deployment, management: "http://127.0.0.1:1")
            settings["GAIA_DATABASE_URL"] = "postgres://127.0.0.1:1/none"
            let noDatabase = try await run([], settings)
            #expect(noDatabase.status == 69)
            #expect(noDatabase.output.contains("the database:") && noDatabase.output.contains("the management plugin:"))
            #expect(noDatabase.output.contains("virtual host"))
        }
    }

    @Test("It changes nothing: an empty broker and an empty database stay empty")
    func readOnly() async throws {
        try await Isolated.use(migrated: false) { place in
            let run = try await run(
                [], place.environment.merging(["GAIA_MANAGEMENT_URL": place.stack.managementURL]) { $1 })
            #expect(run.status == 1, "\(run.output)")
            #expect(run.output.contains("exchange-missing") && run.output.contains("schema-behind"))
            #expect(try await place.stack.ask("GET", "/api/queues/\(place.name)") == "[]")
            #expect(try await !place.stack.ask("GET", "/api/exchanges/\(place.name)").contains("gaia."))
            try await place.withPool { pool in
                let schemas = try await pool.execute(
                    .init(name: "schemas", sql: "select count(*) from pg_namespace where nspname = 'gaia'"))
                #expect(try schemas.single().get(0, as: Int64.self) == 0)
            }
        }
    }

    @Test(
        "An invalid address of the management plugin is a configuration error",
        arguments: ["x", "ftp://h", "http://", "h:15672"])
    func wrongAddress(_ url: String) async throws {
        let run = try await run(
            [],
            [
                "GAIA_AMQP_URL": "amqp://h/", "GAIA_DATABASE_URL": "postgres://h/x", "GAIA_MANAGEMENT_URL": url,
            ])
        #expect(run.status == 78)
        #expect(run.output.contains("management.url"))
    }
}
