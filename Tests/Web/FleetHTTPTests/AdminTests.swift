import CurlClient
import FeatureTestKit
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing

@Suite("Health and metrics endpoints", .wholeProduct, .timeLimit(.minutes(30)))
struct AdminTests {
    @Test("A worker reports the health of each part, and valid Prometheus metrics")
    func worker() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let worker = try await programs.serve("worker", "telling", AdminClient.listening)
                let page = try await AdminClient(of: worker)
                try await fleet.enqueue([
                    Job(type: NoopParameters.type, key: "k", payload: Array("{}".utf8), replyTo: "reply")
                ])
                #expect(try await fleet.mailbox.reply("k").outcome == "succeeded")

                for path in ["/livez", "/liveness", "/readyz", "/readiness"] {
                    #expect(try await page.awaitOK(path) == "ok\n", "\(path)")
                }
                try await eventually("the broker and the database to pass") { () async throws -> Bool in
                    let verbose = try await page.awaitOK("/readyz?verbose")
                    #expect(verbose.hasSuffix("readyz check passed\n"))
                    return verbose.contains("[+]broker pass\n") && verbose.contains("[+]database pass\n")
                }
                #expect(try await page.get("/livez?verbose").text.hasSuffix("livez check passed\n"))

                let whole = try await eventually("all checks to pass") { () async throws -> JSONValue? in
                    let document = try JSONValue(Array(await page.awaitOK("/health").utf8))
                    return document["status"]?.string == "pass" ? .some(document) : .none
                }
                #expect(whole["process"] == .string("worker"))
                #expect(whole["name"] == .string("telling") && whole["stage"] == .string("serving"))
                let gaia = try JSONValue(Array(await page.awaitOK("/health/gaia").utf8))
                #expect(gaia["slots"] == .number(200) && gaia["needed"] == .bool(false))
                #expect(gaia["last_success_age_s"] != nil)
                #expect(try await page.get("/health/none").status == 404)
                #expect(try await page.get("/else").status == 404)

                // The last stage is counted after the reply was published.
                try await eventually("the job to be settled") {
                    try await page.get("/metrics").text.split(separator: "\n").contains {
                        $0.hasPrefix("gaia_job_stage_seconds_count{stage=\"settle\"") && !$0.hasSuffix(" 0")
                    }
                }
                let metrics = try await page.get("/metrics")
                #expect(metrics.type == "text/plain; version=0.0.4; charset=utf-8")
                let lines = Set(metrics.text.split(separator: "\n"))
                #expect(lines.contains(#"gaia_worker_jobs_total{part="worker",what="succeeded"} 1"#))
                #expect(
                    lines.contains(
                        #"gaia_jobs_total{outcome="succeeded",subsystem="gaia",type="gaia.noop.v1"} 1"#))
                for stage in ["claim", "run", "settle"] {
                    #expect(
                        lines.contains {
                            $0.hasPrefix("gaia_job_stage_seconds_count{stage=\"\(stage)\"") && $0.hasSuffix(" 1")
                        }, "\(stage)")
                }
                #expect(lines.contains(#"gaia_broker_link_up{part="worker",role="consume"} 1"#))
                #expect(lines.contains(#"gaia_worker_lease_held 1"#))
                try await Self.check(metrics.text)
            }
        }
    }

    /// Checks metrics with `promtool check metrics`, which also checks naming conventions.
    private static func check(_ text: String) async throws {
        let path = "/tmp/gaia-metrics-\(UUID().uuidString)"
        try Data(text.utf8).write(to: URL(fileURLWithPath: path))
        let run = try await Program.run("/bin/sh", ["-c", "promtool check metrics < \(path)"])
        try FileManager.default.removeItem(atPath: path)
        #expect(run.status == .exited(0), "\(run.output)")
    }

    @Test("A dispatcher reports whether it leads, the state of its tasks, and metrics of the fleet")
    func dispatcher() async throws {
        try await Isolated.use { place in
            try await ProgramGroup.use(environment: place.environment) { programs in
                let dispatcher = try await programs.serve("dispatcher", "telling", AdminClient.listening)
                let page = try await AdminClient(of: dispatcher)
                try await eventually("it to lead") {
                    try await page.health("dispatcher").document["leads"] == .bool(true)
                }
                try await eventually("it to have measured") {
                    try await page.get("/metrics").text.contains("\ngaia_fleet_scheduled_jobs 0\n")
                }
                // A duty appears when its first round has ended.
                for duty in ["stage", "rescue", "cron", "retain", "compare", "measure", "sweep", "history"] {
                    try await eventually("the age of the duty \(duty)") {
                        try await page.get("/metrics").text.contains(
                            "gaia_dispatcher_duty_age_seconds{duty=\"\(duty)\"}")
                    }
                }
                let metrics = try await page.get("/metrics").text
                #expect(metrics.contains("\ngaia_dispatcher_terms_total 1\n"))
                try await Self.check(metrics)
                try await eventually("it to be ready") { try await page.get("/readyz").status == 200 }
            }
        }
    }

    @Test("There are at least sixty metrics, and each is documented")
    func families() async throws {
        try await Isolated.use { place in
            try await ProgramGroup.use(environment: place.environment) { programs in
                var families: Set<Substring> = []
                for command in ["worker", "dispatcher"] {
                    let child = try await programs.serve(command, command, AdminClient.listening)
                    let page = try await AdminClient(of: child)
                    // Many metrics appear only when the leader has measured.
                    if command == "dispatcher" {
                        try await eventually("it to have measured") {
                            try await page.get("/metrics").text.contains("\ngaia_fleet_scheduled_jobs ")
                        }
                    }
                    let lines = try await page.get("/metrics").text.split(separator: "\n")
                    let types = lines.filter { $0.hasPrefix("# TYPE ") }.map { $0.split(separator: " ")[2] }
                    let helps = lines.filter { $0.hasPrefix("# HELP ") }.map { $0.split(separator: " ")[2] }
                    #expect(Set(types).subtracting(helps).isEmpty)
                    families.formUnion(types)
                }
                #expect(families.count >= 60, "\(families.sorted())")
                #expect(families.count { $0.hasPrefix("gaia_") } >= 36)
            }
        }
    }

    @Test("With a token, only the plain probes are public. Without one, only loopback addresses are allowed")
    func token() async throws {
        try await Isolated.use { place in
            let token = "a-token-of-some-length"
            try await ProgramGroup.use(environment: place.environment) { programs in
                let previous = "the-token-that-was-used-before"
                let settings = [
                    "GAIA_ADMIN_LISTEN": "0.0.0.0:0", "GAIA_ADMIN_TOKEN": token, "GAIA_ADMIN_PREVIOUS_TOKEN": previous,
                ]
                let worker = try await programs.serve("worker", "guarded", settings)
                var page = try await AdminClient(of: worker)
                for path in ["/livez", "/readyz"] { try await page.awaitOK(path) }
                for path in ["/metrics", "/health", "/health/broker", "/readyz?verbose"] {
                    #expect(try await page.get(path).status == 401, "\(path)")
                }
                page.token = "another-token-of-some-length"
                #expect(try await page.get("/metrics").status == 401)
                page.token = previous
                try await page.awaitOK("/metrics")
                page.token = token
                for path in ["/metrics", "/health", "/health/broker", "/readyz?verbose"] {
                    try await page.awaitOK(path)
                }
            }
            for (settings, words) in [
                (["GAIA_ADMIN_LISTEN": "0.0.0.0:0"], "needs a token"),
                (["GAIA_ADMIN_LISTEN": "everywhere"], "admin.listen (GAIA_ADMIN_LISTEN)"),
                (["GAIA_ADMIN_LISTEN": "0", "GAIA_ADMIN_TOKEN": "short"], "admin.token (GAIA_ADMIN_TOKEN)"),
                (
                    ["GAIA_ADMIN_LISTEN": "0", "GAIA_ADMIN_PREVIOUS_TOKEN": "a token with some spaces"],
                    "without spaces"
                ),
            ] {
                let run = try await Program.run(
                    try Program.gaia, ["worker"], environment: place.environment.merging(settings) { $1 })
                #expect(run.output.contains(words), "\(run.output)")
                #expect(run.status == .exited(78))
            }
        }
    }
}
