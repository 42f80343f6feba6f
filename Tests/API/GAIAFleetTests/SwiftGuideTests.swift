import FeatureTestKit
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// `./gaia test examples` builds docs/examples/greeter as a package of its own, runs its tests, and sets `GAIA_TEST_GREETER`.
@Suite("The guide to Swift", .wholeProduct, .timeLimit(.minutes(30)))
struct SwiftGuideTests {
    private static let programs = ProcessInfo.processInfo.environment["GAIA_TEST_GREETER"]

    private func read(_ path: String) throws -> String {
        try String(contentsOfFile: "\(Program.root)/docs/\(path)", encoding: .utf8)
    }

    private func snippets(_ page: String) throws -> [String] {
        try read(page).components(separatedBy: "```swift\n").dropFirst().map { $0.components(separatedBy: "```")[0] }
    }

    private func sources(of example: String = "greeter") throws -> [String] {
        try FileManager.default.subpathsOfDirectory(atPath: "\(Program.root)/docs/examples/\(example)")
            .filter { $0.hasSuffix(".swift") && !$0.hasPrefix(".") }.map { try read("examples/\(example)/\($0)") }
    }

    @Test("docs/reference/swift.md shows all files of the example")
    func files() throws {
        let (shown, built) = (Set(try snippets("reference/swift.md")), Set(try sources()))
        #expect(!built.isEmpty)
        #expect(built.subtracting(shown) == [])
    }

    @Test("docs/how-to/hummingbird.md shows all files of its example, except for the tracer")
    func hummingbird() throws {
        let (shown, built) = (Set(try snippets("how-to/hummingbird.md")), Set(try sources(of: "hummingbird-app")))
        let tracer = try read("examples/hummingbird-app/Sources/shop/LoggingTracer.swift")
        #expect(built.subtracting(shown) == [tracer])
    }

    @Test("The README's worker is the first program of the reference, which the check of the public API compiles")
    func readme() throws {
        let worker = try #require(try snippets("../Sources/API/GAIAFleet/GAIAFleet.docc/GAIAFleet.md").first)
        #expect(try snippets("../README.md").contains(worker))
    }

    @Test(
        "The service runs the client's jobs, sends their spans, and shows its own counters beside the fleet's",
        .enabled(if: Self.programs != nil))
    func service() async throws {
        let accept: @Sendable (String) -> [UInt8] = { _ in .answer(["HTTP/1.1 200 OK", "Connection: close"]) }
        try await RawServer.with(accept) { collector in
            try await runService(traceURL: collector.url)
            #expect(!collector.requests.isEmpty)
        }
    }

    private func runService(traceURL: String) async throws {
        let programs = try #require(Self.programs)
        try await TestFleet.use(workers: 0) { fleet in
            let environment = fleet.place.environment.merging(["GAIA_TRACE_URL": traceURL]) { $1 }
            let service = try Program.start(
                "\(programs)/greeter", [], environment: environment.merging(AdminClient.listening) { $1 })
            // If the test has passed, the service has already ended.
            defer { try? service.signal(SIGKILL) }
            let page = try await AdminClient(of: service)
            try await eventually("the service to be ready") { try await page.get("/readyz").status == 200 }
            try await page.awaitOK("/health/greeter")

            let check = try await Program.run(
                "/bin/sh",
                ["-c", "\(programs)/greeter types | \(try Program.gaia) types check --subsystem greeter /dev/stdin"],
                environment: environment)
            #expect(check.status.isSuccess && check.output.hasPrefix("no schema has changed"), "\(check.output)")
            #expect(!check.output.contains("the parameters of"), "\(check.output)")

            // The second run repeats the keys. It gets the same results, and runs nothing.
            for _ in 1...2 {
                let run = try await Program.run(
                    "\(programs)/greet", [], environment: ["GAIA_AMQP_URL": fleet.place.amqpURL])
                #expect(run.status.isSuccess, "\(run.output)")
                #expect(run.output.contains("Hello, Ada!\nHello, Alan!\nHello, Grace!\n"), "\(run.output)")
            }
            for key in ["7b", "7b/Edsger", "7b/Barbara"] {
                #expect(try await fleet.mailbox.result(of: key).outcome == "succeeded")
            }
            let metrics = try await page.get("/metrics").text
            for line in [
                "# HELP greeter_greetings_total Greetings", "\ngreeter_greetings_total 5\n",
                "\ngreeter_jobs_sent_total 2\n", "\ngaia_jobs_total{", "\ngaia_worker_jobs_total{",
            ] {
                #expect(metrics.contains(line), "\(metrics)")
            }

            let taken = ["GAIA_ADMIN_LISTEN": String(page.address.dropFirst("http://".count))]
            let second = try await Program.run(
                "\(programs)/greeter", [], environment: environment.merging(taken) { $1 })
            #expect(second.status == .exited(69) && second.output.contains("admin.listen"), "\(second.output)")
            #expect(try await service.stop(grace: testTimeout) == .exited(0))
        }
    }
}
