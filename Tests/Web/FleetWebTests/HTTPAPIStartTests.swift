import AMQPClient
import FeatureTestKit
import FleetStack
import FleetTestKit
import FleetWeb
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("HTTP API: settings", .wholeProduct, .timeLimit(.minutes(30)))
struct HTTPAPIStartTests {
    /// The exit statuses that `gaia --help` lists.
    private static let (unavailable, configuration): (Int32, Int32) = (69, 78)

    private static let secret = "not-to-be-shown-anywhere"

    @Test(
        "If a setting is wrong, gaia web ends and names it, without printing a secret",
        arguments: [
            (["GAIA_JWT_SECRET": secret], "at least 32"),
            (["GAIA_JWT_PREVIOUS_SECRET_FILE": "/nowhere/secret"], "/nowhere/secret"),
            (["GAIA_JWT_SECRET": secret, "GAIA_JWT_SECRET_FILE": "/nowhere/secret"], "remove one of them"),
            (["GAIA_JWT_JWKS_URL": "http://login.example.org/keys"], "https://"),
            (["GAIA_HTTP_LISTEN": "8080"], "'8080' is not an address"),
            (["GAIA_HTTP_LISTEN": "127.0.0.1:99999"], "'127.0.0.1:99999' is not an address"),
            (["GAIA_HTTP_LISTEN": "::1:80"], "'::1:80' is not an address"),
            (["GAIA_HTTP_LISTEN": ":80"], "':80' is not an address"),
            (["GAIA_HTTP_WAITS": "0"], "http.waits is '0'"),
        ])
    func wrong(settings: [String: String], named: String) async throws {
        let urls = [
            "GAIA_AMQP_URL": "amqp://gaia:x@127.0.0.1:1/", "GAIA_DATABASE_URL": "postgres://gaia:x@127.0.0.1:1/gaia",
            "GAIA_START_WAIT_MS": "0",
        ]
        let run = try await Program.run(
            try Program.gaia, ["web"], environment: urls.merging(settings) { $1 })
        #expect(run.status == .exited(Self.configuration), "\(run.output)")
        #expect(run.output.contains(named), "\(run.output)")
        #expect(!run.output.contains(Self.secret))
    }

    @Test("If gaia web cannot listen on its address, it names the address, drains and ends", .long)
    func taken() async throws {
        try await HTTPFleet.use(workers: 0) { fleet in
            let cases = [
                ("127.0.0.1:\(fleet.port)", Self.unavailable, "is already used by another process"),
                ("192.0.2.1:8080", Self.configuration, "cannot listen on 192.0.2.1:8080"),
            ]
            for (address, status, words) in cases {
                let run = try await Program.run(
                    try Program.gaia, ["web"],
                    environment: fleet.fleet.place.environment.merging(
                        ["GAIA_HTTP_LISTEN": address]) { $1 })
                #expect(run.status == .exited(status), "\(run.output)")
                #expect(run.output.contains(address) && run.output.contains(words), "\(run.output)")
                #expect(run.output.contains("GAIA_HTTP_LISTEN"))
            }
            #expect(try await fleet.get("/healthz").status == 200)
        }
    }

    @Test("GET /health needs no token on the port of the API, and names the parts without their reasons")
    func health() async throws {
        try await Isolated.use { place in
            let away = try AMQPConfiguration(url: "amqp://gaia:secret@127.0.0.1:1/")
            try await HTTPInProcess.use(place, parts: []) {
                $0.amqp = away
            } _: { (address: HTTPAddress) async throws -> Void in
                try await HTTPClient.use { http in
                    let answer = try await eventually("the broker to fail") { () -> HTTPAnswer? in
                        let answer = try await http.send("GET", "http://\(address)/health", authorization: nil)
                        return answer.json["parts"]?["broker"]?["status"]?.string == "fail" && answer.status == 200
                            ? answer : nil
                    }
                    #expect(answer.json["status"]?.string == "warn" && answer.json["parts"]?["database"] != nil)
                    #expect(!answer.text.contains("127.0.0.1"))
                }
            }
        }
    }

    @Test(
        "gaia up prints an address, an admin token and a secret for JWTs. The token keeps its principal in the next run",
        .long
    )
    func up() async throws {
        try await Isolated.use { place in
            var principals: Set<String> = []
            for _ in 1...2 {
                let child = try Program.start(try Program.gaia, ["up"], environment: place.environment)
                #expect(
                    try await child.awaitOutput(containing: "Try: ", within: testTimeout), "\(child.capturedOutput)")
                let lines = child.capturedOutput.matches(of: /export (\w+)='(.*)'/)
                let printed = Dictionary(lines.map { (String($0.1), String($0.2)) }) { $1 }
                let jwt = JWT.signed(
                    user: "ada", grants: [], lifetime: noTimeLimit, secret: printed["GAIA_JWT_SECRET"] ?? "")
                try await HTTPClient.use { http in
                    for (token, status) in [(printed["GAIA_TOKEN"] ?? "", 200), (jwt, 403)] {
                        let answer = try await http.send(
                            "GET", "\(printed["GAIA_URL"] ?? "")/v1/schedules", authorization: "Bearer \(token)")
                        #expect(answer.status == status, "\(answer)")
                    }
                }
                #expect(try await child.stop(grace: testTimeout) == .exited(0), "\(child.capturedOutput)")
                principals.formUnion(try await place.withStore { try await $0.tokens().map(\.principal) })
            }
            #expect(principals.count == 1)
        }
    }

    @Test(
        "gaia up has no findings about its setup, does not stop servers that it did not start, and keeps its variables",
        .long)
    func othersServers() async throws {
        let servers = ["--directory", "/var/tmp/gaia-test-up-\(UUID().uuidString)"]
        func gaia(_ arguments: String...) async throws -> ChildProcess.ExitStatus {
            try await Program.run(try Program.lab, arguments + servers, within: testTimeout * 2).status
        }
        #expect(try await gaia("stack", "up") == .exited(0))
        let up = try Program.start(try Program.lab, ["up"] + servers)
        #expect(try await up.awaitOutput(containing: "Try: ", within: testTimeout), "\(up.capturedOutput)")
        let exports = up.capturedOutput.matches(of: /export (GAIA_[A-Z]+_URL)='(.*)'/)
        let addresses = Dictionary(exports.map { (String($0.1), String($0.2)) }) { $1 }
        func doctor(_ options: String...) async throws -> (status: ChildProcess.ExitStatus, output: String) {
            try await Program.run(try Program.gaia, ["doctor", "--strict"] + options, environment: addresses)
        }
        // The management plugin learns of queues with a delay.
        try await eventually("the findings for production") {
            try await doctor("--production").output.contains("queue-unlimited")
        }
        try await eventually("no findings") { try await doctor().status == .exited(0) }
        #expect(try await doctor().output.contains("development"))
        #expect(try await doctor("--only", "database-role-wide").status == .exited(1))
        #expect(try await up.stop(grace: testTimeout) == .exited(0), "\(up.capturedOutput)")
        #expect(try await gaia("stack", "status") == .exited(0))

        // A terminal with the variables of the first start.
        #expect(try await gaia("stack", "down") == .exited(0))
        let again = try Program.start(try Program.lab, ["up"] + servers, environment: addresses)
        #expect(try await again.awaitOutput(containing: "Try: ", within: testTimeout * 2), "\(again.capturedOutput)")
        var client = up.capturedOutput.matches(of: /export (GAIA_URL|GAIA_TOKEN)='(.*)'/).map { ("\($0.1)", "\($0.2)") }
        // A server of another test can have taken the port in the meantime.
        if again.capturedOutput.contains("is in use, so GAIA_URL has changed") {
            let moved = try #require(again.capturedOutput.firstMatch(of: /export GAIA_URL='(.*)'/))
            client = client.filter { $0.0 != "GAIA_URL" } + [("GAIA_URL", String(moved.1))]
        }
        #expect(client.count == 2 && client.allSatisfy { again.capturedOutput.contains("\($0)='\($1)'") })
        let status = try await Program.run(try Program.gaia, ["run", "list"], environment: Dictionary(client) { $1 })
        #expect(status.status == .exited(0), "\(status.output)")

        let second = try await Program.run(try Program.lab, ["up"] + servers, within: testTimeout)
        #expect(second.status == .exited(69) && second.output.contains("already runs"), "\(second.output)")
        let foreign = try await Program.run(
            try Program.lab, ["up", "--directory", servers[1] + "-2"], environment: addresses)
        #expect(foreign.status == .exited(64), "\(foreign.output)")

        // A secret that was stolen and rotated must not become valid again.
        let rotation = ["token", "rotate", "gaia-up", "--keep", "0s"]
        let own = again.capturedOutput.matches(of: /export (GAIA_[A-Z]+_URL)='(.*)'/).map { ("\($0.1)", "\($0.2)") }
        #expect(
            try await Program.run(try Program.gaia, rotation, environment: Dictionary(own) { $1 }).status == .exited(0))
        #expect(try await again.stop(grace: testTimeout) == .exited(0), "\(again.capturedOutput)")
        let last = try Program.start(try Program.lab, ["up"] + servers)
        #expect(try await last.awaitOutput(containing: "Try: ", within: testTimeout * 2), "\(last.capturedOutput)")
        let stolen = try await Program.run(try Program.gaia, ["run", "list"], environment: Dictionary(client) { $1 })
        #expect(stolen.status != .exited(0) && last.capturedOutput.contains("a new one"), "\(last.capturedOutput)")
        #expect(try await last.stop(grace: testTimeout) == .exited(0), "\(last.capturedOutput)")
        #expect(try await gaia("stack", "down", "--remove") == .exited(0))
    }
}
