import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// Runs the benchmarks with very small loads, to test that they work. The speeds mean nothing.
@Suite("Benchmarks", .serialized, .timeLimit(.minutes(30)))
struct BenchTests {
    /// A command, and the paths of numbers in its JSON output that must be positive.
    struct Row: Sendable, CustomTestStringConvertible {
        let arguments: [String]
        let figures: [String]
        var testDescription: String { arguments[0] }
    }

    @Test(
        "A benchmark prints its results",
        arguments: [
            Row(
                arguments: ["throughput", "--jobs", "2000", "--workers", "1", "--backlog"],
                figures: [
                    "jobsPerSecond", "steadyPerSecond", "publishedPerSecond", "processorMicroseconds",
                    "workerIdleBytes",
                ]),
            Row(
                arguments: ["floor", "--jobs", "500", "--rounds", "2", "--batch", "100"],
                figures: [
                    "rates/publish, confirmed/0", "rates/consume, acknowledged/0", "rates/whole loop in C, ledger/0",
                    "rates/whole loop in C, bare table/0", "rates/claim and complete, ledger/1", "rates/workers/1",
                ]),
            Row(
                arguments: ["latency", "--rate", "100", "--seconds", "2", "--singles", "20"],
                figures: ["alone/p50", "steady/p99"]),
            Row(
                arguments: ["idle", "--seconds", "2"],
                figures: ["processes/0/medianBytes", "processes/2/largestBytes", "processes/1/bytes/1"]),
            Row(
                arguments: ["enqueue", "--jobs", "2000", "--rounds", "1", "--batch", "100"],
                figures: [
                    "rates/client library, confirmed/0", "rates/requests to the dispatcher, AMQP/0",
                    "rates/requests to gaia web, HTTP/0", "rates/gaia.enqueue() in SQL, relayed/0",
                ]),
            Row(
                arguments: [
                    "scale", "--jobs", "500", "--workers", "1", "2", "--types", "20", "--ledger", "4000",
                ], figures: ["rows/0/jobsPerSecond", "rows/2/jobsPerSecond", "rows/2/types", "rows/3/ledger"]),
            Row(
                arguments: [
                    "sessions", "--sessions", "5", "--rounds", "10", "--tasks", "20", "--backlog", "50", "--only",
                    "latency", "throughput", "backlog",
                ], figures: ["latency/p50", "tasksPerMinute", "backlog/claim/p50", "webPeakBytes"]),
            Row(
                arguments: ["live", "--clients", "20", "--seconds", "2", "--cut-every", "1", "--cuts", "2"],
                figures: ["latency/p50", "broadcast/p50", "resumed", "acknowledged", "peakBytes"]),
            Row(
                arguments: [
                    "usability", "--rate", "200", "--learners", "60", "--seconds", "2", "--probes", "4", "--alerts",
                    "25", "--cut-seconds", "1",
                ], figures: ["load/storedPerSecond", "load/latency/p50", "load/cores/PostgreSQL", "cut/alerts"]),
            Row(
                arguments: ["gateway", "--rate", "200", "--rounds", "1", "--connections", "30"],
                figures: [
                    "proxied/p50", "rates/keyed/0", "processorMicroseconds/gateway/0", "proxyBytes", "controllerBytes",
                    "interrupted", "phases/restart, POST/requests",
                ]),
            Row(
                arguments: [
                    "memory", "--only", "search", "store", "--memories", "400", "--per-user", "100", "--searches", "5",
                    "--stores", "20",
                ], figures: ["search/fused/p50", "search/tagged/p99", "search/webBytes", "storesPerSecond"]),
            Row(
                arguments: ["workflow", "--upstreams", "10", "1500", "--jobs", "500", "--rounds", "1"],
                figures: ["rows/0/enqueue", "rows/1/afterLast", "rows/1/release", "alone/0", "beside/0"]),
        ])
    func measures(_ row: Row) async throws {
        // A benchmark notices by itself when it makes no progress. Beside other tests it can be ten times slower than alone.
        let (status, output) = try await Program.run(
            Program.lab, ["bench"] + row.arguments + ["--json"], within: .seconds(1_500))
        #expect(status == .exited(0), "\(output)")
        // Progress messages come before the JSON.
        let json = try #require(output.range(of: "\n{\n").map { String(output[$0.lowerBound...]) }, "\(output)")
        let report = try #require(JSONSerialization.jsonObject(with: Data(json.utf8)) as? [String: Any])
        let versions = try #require((report["machine"] as? [String: Any])?["versions"] as? [String: String])
        #expect(Set(versions.keys) == ["gaia", "RabbitMQ", "PostgreSQL", "librabbitmq", "libpq"])
        for figure in row.figures {
            var value = report["figures"]
            for step in figure.split(separator: "/") {
                value =
                    Int(step).flatMap { index in
                        (value as? [Any]).flatMap { $0.indices.contains(index) ? $0[index] : nil }
                    } ?? (value as? [String: Any])?[String(step)]
            }
            let number = try #require(value as? Double, "\(figure) of \(report)")
            #expect(number > 0, "\(figure)")
        }
    }

    @Test(
        "Invalid options are rejected before any server starts",
        arguments: [
            ["throughput", "--jobs", "0"], ["floor", "--batch", "5000"], ["latency", "--rate", "0"],
            ["enqueue", "--batch", "2000"], ["scale", "--ledger", "20", "10"], ["scale", "--types", "1001"],
            ["peers", "--only", "resque"], ["sessions", "--sessions", "4"],
            ["peers", "--scripts", "/nowhere"], ["latency", "--plot", "/nowhere/picture.png"],
        ])
    func refuses(_ arguments: [String]) async throws {
        let (status, output) = try await Program.run(Program.lab, ["bench"] + arguments)
        #expect(status == .exited(64), "\(output)")
        #expect(
            output.contains(arguments[1]) || output.contains("positive") || output.contains("/nowhere"), "\(output)")
    }
}
