import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("HTTP API: settings", .timeLimit(.minutes(30)))
struct HTTPAPIStartTests {
    /// The exit statuses that `gaia --help` lists.
    private static let (unavailable, configuration): (Int32, Int32) = (69, 78)

    private static let secret = "not-to-be-shown-anywhere"

    @Test(
        "If a setting is missing or wrong, gaia web ends and names it, without printing the token",
        arguments: [
            (["GAIA_HTTP_LISTEN": "127.0.0.1:0"], "http.token (GAIA_HTTP_TOKEN)"),
            (["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": "fifteen-letters"], "at least 16"),
            (["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": "\(secret) and blanks"], "without spaces"),
            (["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": "\(secret)ü"], "visible ASCII"),
            (["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN_FILE": "/nowhere/token"], "/nowhere/token"),
            (
                [
                    "GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": secret,
                    "GAIA_HTTP_TOKEN_FILE": "/nowhere/token",
                ],
                "remove one of them"
            ),
            (["GAIA_HTTP_LISTEN": "8080", "GAIA_HTTP_TOKEN": secret], "'8080' is not an address"),
            (
                ["GAIA_HTTP_LISTEN": "127.0.0.1:99999", "GAIA_HTTP_TOKEN": secret],
                "'127.0.0.1:99999' is not an address"
            ),
            (["GAIA_HTTP_LISTEN": "::1:80", "GAIA_HTTP_TOKEN": secret], "'::1:80' is not an address"),
            (["GAIA_HTTP_LISTEN": ":80", "GAIA_HTTP_TOKEN": secret], "':80' is not an address"),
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

    @Test("If gaia web cannot listen on its address, it names the address, drains and ends")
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
                        ["GAIA_HTTP_LISTEN": address, "GAIA_HTTP_TOKEN": Self.secret]) { $1 })
                #expect(run.status == .exited(status), "\(run.output)")
                #expect(run.output.contains(address) && run.output.contains(words), "\(run.output)")
                #expect(run.output.contains("GAIA_HTTP_LISTEN") && !run.output.contains(Self.secret))
            }
            #expect(try await fleet.get("/healthz").status == 200)
        }
    }

    @Test("The token can be in a file, and a worker needs none")
    func file() async throws {
        let path = temporaryDirectory("token")
        try Data("\(HTTPFleet.token)\n".utf8).write(to: URL(fileURLWithPath: path))
        defer { try? FileManager.default.removeItem(atPath: path) }
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let settings = ["GAIA_HTTP_TOKEN": "", "GAIA_HTTP_TOKEN_FILE": path]
                let web = try await HTTPFleet.serve(programs, "from-file", settings)
                try await HTTPClient.use { http in
                    #expect(try await http.send("GET", web.url + "/v1/schedules").status == 200)
                    let wrong = try await http.send(
                        "GET", web.url + "/v1/schedules", authorization: "Bearer \(path)")
                    #expect(wrong.isProblem(401))
                }
                let worker = try await programs.serve("worker", "worker", ["GAIA_HTTP_LISTEN": "127.0.0.1:0"])
                #expect(!worker.capturedOutput.contains("http listens"))
            }
        }
    }

    @Test("gaia up also serves the API")
    func up() async throws {
        try await Isolated.use { place in
            let child = try Program.start(
                try Program.gaia, ["up"], environment: place.environment.merging(HTTPFleet.listening) { $1 })
            let didListen = try await child.awaitOutput(
                containing: "http listens on 127.0.0.1:", within: testTimeout)
            #expect(didListen, "\(child.capturedOutput)")
            #expect(try await child.stop(grace: testTimeout) == .exited(0), "\(child.capturedOutput)")
        }
    }

    @Test("gaia up does not stop servers that it did not start")
    func othersServers() async throws {
        let servers = ["--directory", "/var/tmp/gaia-test-up-\(UUID().uuidString)"]
        func gaia(_ arguments: String...) async throws -> ChildProcess.ExitStatus {
            try await Program.run(try Program.lab, arguments + servers, within: testTimeout * 2).status
        }
        #expect(try await gaia("stack", "up") == .exited(0))
        let up = try Program.start(try Program.lab, ["up"] + servers)
        #expect(try await up.awaitOutput(containing: "Try: ", within: testTimeout), "\(up.capturedOutput)")
        #expect(try await up.stop(grace: testTimeout) == .exited(0), "\(up.capturedOutput)")
        #expect(try await gaia("stack", "status") == .exited(0))
        #expect(try await gaia("stack", "down", "--remove") == .exited(0))
    }
}
