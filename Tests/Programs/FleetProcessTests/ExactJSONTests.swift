import FeatureTestKit
import FleetModel
import FleetTestKit
import Testing

/// Handlers' results are shown and passed on exactly as written, without changes by Swift's JSON coders.
@Suite("Exact JSON", .wholeProduct, .timeLimit(.minutes(30)))
struct ExactJSONTests {
    private struct Yield: JobParameters {
        typealias Output = RawJSON
        static let type: JobType = "test.yield.v1"
        var value: RawJSON
    }

    private let value = #"{"half":"\ud800","id":12345678901234567890,"large":1e400,"price":1.50}"#

    @Test("gaia job show and gaia enqueue --wait print numbers and strings unchanged")
    func commands() async throws {
        let yield = JobDefinition(Yield.self) { (yield: Yield, _: JobContext) -> RawJSON in yield.value }
        try await TestFleet.use(definitions: [yield]) { fleet in
            func gaia(_ arguments: String...) async throws -> String {
                let run = try await Program.run(
                    try Program.gaia, arguments, environment: fleet.place.environment)
                #expect(run.status == .exited(0), "\(arguments): \(run.output)")
                return run.output
            }
            let payload = #"{"value":\#(value)}"#
            let waited = try await gaia(
                "enqueue", "--type", "test.yield.v1", "--key", "k", "--payload", payload, "--wait")
            #expect(waited.contains("succeeded\n\(value)\n"), "\(waited)")
            #expect(
                try await gaia(
                    "enqueue", "--type", "test.yield.v1", "--key", "k", "--payload", payload, "--wait", "--json"
                )
                .contains(#""output":\#(value)"#))
            #expect(try await gaia("job", "show", "k").contains("output     \(value)\n") == true)
            let shown = try await gaia("job", "show", "k", "--json")
            let record = try #require(try RawJSON(shown).elements?.first)
            #expect(record["output"]?.text == value)
            #expect(record["payload"]?["value"]?.text == value)
            _ = try await gaia("job", "explain", "k")
        }
    }
}
