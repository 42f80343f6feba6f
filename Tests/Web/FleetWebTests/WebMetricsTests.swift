import FeatureTestKit
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("Metrics of gaia web", .wholeProduct, .timeLimit(.minutes(30)))
struct WebMetricsTests {
    private func lines(_ web: HTTPFleet) async throws -> [String] {
        try await AdminClient(of: web.servers[0].process).get("/metrics").text.components(separatedBy: "\n")
            .filter { $0.hasPrefix("gaia_web_requests_total") || $0.hasPrefix("gaia_web_request_seconds_count") }
    }

    @Test("Labels have the route's pattern, and nothing that a client chooses")
    func labels() async throws {
        try await HTTPFleet.use(workers: 0, settings: AdminClient.listening) { web in
            for number in 1...3 {
                _ = try await web.get("/v1/jobs/test/key-\(number)")
                _ = try await web.get("/unknown-\(number)")
            }
            for method in ["PROPFIND", "PURGE"] { _ = try await web.http.send(method, web.url + "/v1/schedules") }
            _ = try await web.get("/sign-in?next=/jobs")
            #expect(
                Set(try await lines(web)) == [
                    #"gaia_web_requests_total{method="GET",route="/v1/jobs/{subsystem}/{key}",status="404"} 3"#,
                    #"gaia_web_requests_total{method="GET",route="other",status="404"} 3"#,
                    #"gaia_web_requests_total{method="other",route="other",status="405"} 2"#,
                    #"gaia_web_requests_total{method="GET",route="/sign-in",status="200"} 1"#,
                    #"gaia_web_request_seconds_count{method="GET",route="/sign-in"} 1"#,
                ])
        }
    }

    @Test("A request that asks to wait is counted, but not timed", .long)
    func waits() async throws {
        try await HTTPFleet.use(workers: 0, settings: AdminClient.listening) { web in
            for (key, query) in [("a", ""), ("b", "?wait=1")] {
                let answer = try await web.post(#"{"type": "gaia.noop.v1", "key": "\#(key)", "payload": {}}"#, query)
                #expect(answer.status == 202, "\(answer)")
            }
            #expect(
                Set(try await lines(web)) == [
                    #"gaia_web_requests_total{method="POST",route="/v1/jobs",status="202"} 2"#,
                    #"gaia_web_request_seconds_count{method="POST",route="/v1/jobs"} 1"#,
                ])
        }
    }
}
