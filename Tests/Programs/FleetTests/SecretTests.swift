import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("Secrets in a fleet", .wholeProduct, .timeLimit(.minutes(30)))
struct SecretTests {
    @Test("A viewer sees no credential header, and cannot replace one with its mask")
    func viewers() async throws {
        let definition = Work.definition(Recorder()) { _, context -> String in
            _ = try await context.step("sign in") { ["Set-Cookie": "hunter2"] }
            throw JobFailure(.permanent, code: "no", message: "no")
        }
        try await HTTPFleet.use(definitions: [definition]) { web in
            let payload = #"{"text":"a","headers":{"Authorization":"hunter2"}}"#
            try await web.fleet.enqueue([
                Job(type: Work.type, key: "k", payload: Array(payload.utf8)),
                Job(type: Work.type, key: "dead", payload: Array(payload.dropLast().utf8)),
            ])
            #expect(try await Self.ended("k", web).contains("hunter2"))
            try await eventually("a dead letter") { try await web.fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
            let admin = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            let (status, output) = try await Program.run(
                try Program.gaia,
                ["cron", "set", "s", "--every", "0 0 29 2 *", "--type", Work.type.name, "--payload", payload],
                environment: web.programs.environment)
            try #require(status.isSuccess, "\(output)")

            let token = try await web.addToken("viewer", "view", "operate", "enqueue:*")
            for path in ["/jobs/test/k", "/jobs/test/k/steps", "/job-records?key=k", "/schedules", "/schedules/s"] {
                let text = try await web.http.send("GET", "\(web.url)/v1\(path)", authorization: "Bearer \(token)").text
                #expect(text.contains("(hidden)") && !text.contains("hunter2"), "\(path): \(text)")
                #expect(try await web.get("/v1\(path)").text.contains("hunter2"), "\(path)")
            }
            let viewer = try await admin.signedIn(token)
            for path in [
                "/job?id=test/k", "/job?id=test/k&steps=0", "/job.json?id=test/k", "/job.json?id=test/k&step=sign%20in",
                "/schedules", "/schedules?name=s", "/messages",
            ] {
                let text = try await viewer.get(path).text
                #expect(text.contains("(hidden)") && !text.contains("hunter2"), "\(path): \(text)")
            }
            for (body, status) in [(#"{"patch":{"text":"b"}}"#, 403), ("{}", 200)] {
                let answer = try await web.http.send(
                    "POST", "\(web.url)/v1/jobs/test/k/retry", body: body, authorization: "Bearer \(token)")
                #expect(answer.status == status && !answer.text.contains("hunter2"), "\(answer)")
            }
            #expect(try await web.fleet.job("k")?.payload.contains("hunter2") == true)
        }
    }

    /// Waits for the end of a job, and returns its record as JSON.
    private static func ended(_ key: String, _ web: HTTPFleet) async throws -> String {
        try await eventually("the end of \(key)") { () -> String? in
            guard let record = try await web.fleet.job(key), record.finishedAt != nil else { return nil }
            return String(decoding: record.document, as: UTF8.self)
        }
    }
}
