import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("Finished work stays finished, with pull workers", .wholeProduct, .timeLimit(.minutes(30)))
struct PullResultTests {
    @Test("A job has succeeded if its output is too large, is refused by the database, or cannot be sent")
    func outputs() async throws {
        try await PullFleet.use(settings: ["GAIA_LIMITS_OUTPUT_BYTES": "1000"]) { pull in
            try await pull.store.pool.script("alter table gaia.job add constraint unlucky check (output <> '13')")
            let worker = try await pull.register("a")
            let cases: [(key: String, members: String, words: String)] = [
                ("large", #", "output": "\#(String(repeating: "x", count: 2_000))""#, "limits.output_bytes"),
                ("refused", #", "output": 13"#, "unlucky"), ("nan", #", "output_error": "it is NaN""#, "it is NaN"),
            ]
            for (key, members, words) in cases {
                try await pull.enqueue(key)
                let receipt = try await worker.send("complete", job: worker.claim(), members).json["jobs"]?[0]
                #expect(receipt?["state"]?.string == "succeeded")
                #expect(receipt?["output_error"]?.string?.contains(words) == true)
                let reply = try await pull.fleet.mailbox.reply(key)
                #expect(reply.document["data"]?["output_error"]?.string?.contains(words) == true)
            }
        }
    }

    @Test("A step can end without its result, a sleep can end at a time, and a wait keeps the last progress")
    func steps() async throws {
        try await PullFleet.use { pull in
            try await pull.enqueue("k")
            let worker = try await pull.register("a")
            let job = try await worker.claim()
            for _ in 1...2 {
                let step = try await worker.step("record", "a", job, #", "output_error": "it is NaN""#)
                #expect(step.state == "unstorable" && step.json["error"]?["code"]?.string == "step.unstorable")
            }
            let past = #", "until": "2020-01-01T00:00:00+01:00""#
            #expect(try await worker.step("sleep", "past", job, past).state == "succeeded")
            for wrong in [#", "until": "noon""#, past + #", "for_ms": 1"#] {
                #expect(try await worker.step("sleep", "wrong", job, wrong).status == 422)
            }
            #expect(try await worker.step("signal", "go", job, "").state == "waiting")
            let members = #", "progress": {"fraction": 0.5, "note": "asked"}"#
            for _ in 1...2 { #expect(try await worker.send("suspend", job: job, members).status == 200) }
            #expect(try await pull.web.count("job where state = 'scheduled' and progress ->> 'note' = 'asked'") == 1)
        }
    }
}
