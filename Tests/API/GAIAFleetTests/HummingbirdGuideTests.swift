import CurlClient
import FeatureTestKit
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// `./gaia test examples` builds docs/examples/hummingbird-app, and sets `GAIA_TEST_SHOP` to its program.
private let program = ProcessInfo.processInfo.environment["GAIA_TEST_SHOP"]

/// The running example.
private struct Shop: Sendable {
    /// A line of the example's tracer. The name is the first word of the span's name.
    struct LoggedSpan {
        let trace, id, parent, kind, name: String
    }

    let process: ChildProcess
    let address: String

    static func use(_ fleet: TestFleet, _ body: (Shop) async throws -> Void) async throws {
        let process = try Program.start(
            try #require(program), [], environment: fleet.place.environment.merging(["PORT": "0"]) { $1 })
        // If the test has passed, the process has already ended.
        defer { try? process.signal(SIGKILL) }
        for words in ["listening on ", " serves shop.quote.v1"] {
            guard try await process.awaitOutput(containing: words, within: testTimeout) else {
                throw WaitTimeout("the example did not start: \(process.capturedOutput)")
            }
        }
        let address = process.capturedOutput.components(separatedBy: "listening on ")[1].prefix { !$0.isWhitespace }
        try await body(Shop(process: process, address: "http://\(address)"))
    }

    func post(_ id: String, _ body: String, traceparent: String? = nil) async throws -> (status: Int, text: String) {
        let curl = CurlMulti(maxConnections: 1, maxConnectionsPerHost: 1, maxInFlight: 1)
        var request = CurlRequest(url: "\(address)/quotes/\(id)", timeout: testTimeout, connectTimeout: testTimeout)
        request.method = "POST"
        request.body = Array(body.utf8)
        if let traceparent { request.headers = [(name: "traceparent", value: traceparent)] }
        let response: Result<CurlResponse, any Error>
        do { response = .success(try await curl.perform(request)) } catch { response = .failure(error) }
        await curl.close()
        let answer = try response.get()
        return (answer.status, String(decoding: answer.body, as: UTF8.self))
    }

    var spans: [LoggedSpan] {
        process.capturedOutput.components(separatedBy: "span: trace ").dropFirst().map { text in
            let words = text.split(whereSeparator: \.isWhitespace).map { String($0) }
            return LoggedSpan(trace: words[0], id: words[2], parent: words[4], kind: words[5], name: words[6])
        }
    }
}

@Suite("The guide to Hummingbird", .wholeProduct, .timeLimit(.minutes(30)), .enabled(if: program != nil))
struct HummingbirdGuideTests {
    private let tea = #"{"item": "tea", "count": 3}"#

    @Test("A request gets the output of its job, in the caller's trace, and a repeat runs nothing")
    func request() async throws {
        let (trace, caller) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7")
        try await TestFleet.use(workers: 0) { fleet in
            try await Shop.use(fleet) { shop in
                for traceparent in ["00-\(trace)-\(caller)-01", nil] as [String?] {
                    let answer = try await shop.post("1", tea, traceparent: traceparent)
                    #expect(answer.status == 200)
                    #expect(answer.text == #"{"cents":750}"#)
                }
                // All spans have ended when the process has.
                #expect(try await shop.process.stop(grace: testTimeout) == .exited(0))

                let runs = shop.spans.filter { $0.name == "run" }
                #expect(runs.count == 1, "\(shop.process.capturedOutput)")
                let spans = shop.spans.filter { $0.trace == trace }
                let server = try #require(spans.first(where: { $0.kind == "server" }))
                let job = try #require(spans.first(where: { $0.kind == "consumer" }))
                let run = try #require(spans.first(where: { $0.name == "run" }))
                #expect(server.parent == caller)
                #expect(job.parent == server.id)
                #expect(run.parent == job.id)
            }
        }
    }

    @Test("A bad request, a discarded job and a conflict each have their status")
    func errors() async throws {
        let cases: [(id: String, body: String, status: Int)] = [
            ("1", "tea", 400), ("1", #"{"item": "tea"}"#, 400), ("1", #"{"item": "tea", "count": 0}"#, 400),
            ("2", #"{"item": "soup", "count": 1}"#, 422), ("3", tea, 200), ("3", #"{"item": "cake", "count": 1}"#, 409),
        ]
        try await TestFleet.use(workers: 0) { fleet in
            try await Shop.use(fleet) { shop in
                for one in cases {
                    let answer = try await shop.post(one.id, one.body)
                    #expect(answer.status == one.status, "\(one.body): \(answer.text)")
                }
                #expect(try await fleet.job("quote-1") == nil)
            }
        }
    }

    @Test("After SIGTERM the worker still runs the job that a request waits for, and then the process exits with 0")
    func shutdown() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let environment = fleet.place.environment
            // The pause holds the job until the server has begun to stop.
            let pause = try await Program.run(try Program.gaia, ["pause", "shop"], environment: environment)
            #expect(pause.status.isSuccess, "\(pause.output)")
            try await Shop.use(fleet) { shop in
                let waiting = Task { [tea] in try await shop.post("1", tea) }
                #expect(try await shop.process.awaitOutput(containing: "waiting for shop/quote-1", within: testTimeout))
                try shop.process.signal(SIGTERM)
                try await eventually("the server to refuse new requests") { () async throws -> Bool in
                    (try? await shop.post("2", "")) == nil
                }
                let spans = shop.spans.map(\.name)
                #expect(!spans.contains("run"))

                let resume = try await Program.run(try Program.gaia, ["resume", "shop"], environment: environment)
                #expect(resume.status.isSuccess, "\(resume.output)")
                let answer = try await waiting.value
                #expect(answer.status == 200, "\(shop.process.capturedOutput)")
                #expect(await shop.process.exitStatus(within: testTimeout) == .exited(0))
                #expect(shop.process.capturedOutput.contains("drained: 1 succeeded"))
            }
        }
    }
}
