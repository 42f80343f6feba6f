import FeatureTestKit
import FleetCommands
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Commands for jobs with steps", .wholeProduct, .timeLimit(.minutes(30)))
struct StepCommandTests {
    private struct Shell {
        let environment: [String: String]

        @discardableResult
        func callAsFunction(_ line: String, status: Int32 = 0, saying texts: String...) async throws -> String {
            let arguments = line.split(separator: " ").map { String($0) }
            let run = try await Program.run(try Program.gaia, arguments, environment: environment)
            #expect(run.status == .exited(status) && texts.allSatisfy { run.output.contains($0) }, "\(line): \(run)")
            return run.output
        }
    }

    @Test(
        "If a handler cannot decode the result of a resolved step, the advice is to resolve it again", .long,
        arguments: [
            StepError.undecodable(step: "send", reason: "it is null").failure,
            JobFailure(.permanent, code: "step.undecodable", message: "unlike the step 'other' it is null").from(
                step: "send"),
        ])
    func undecodable(failure: JobFailure) async throws {
        try await HTTPFleet.use(workers: 0) { web in
            let store = web.fleet.store
            let gaia = Shell(environment: web.fleet.place.environment)
            try await store.playAttempt("k", ["send": .start(), "other": .start()], then: .unsure)
            try await gaia("job resolve k --step other --as succeeded")
            try await gaia("job resolve k --step send --as succeeded")
            try await store.playAttempt("k", ["send": .start()], then: .discard(failure))
            let advice = try await gaia(
                "job explain k", saying: "gaia job resolve test/k --step send --as succeeded --output JSON")
            #expect(!advice.contains("gaia job retry"))
            try await gaia("job resolve test/k --step send --as succeeded --output 7", saying: "the job goes on")

            // The handler has recorded this result itself, so a retry helps once the handler accepts it again.
            try await store.playAttempt("own", ["send": .result("1")], then: .discard(failure))
            try await gaia("job explain own", saying: "gaia job retry test/own")
        }
    }

    @Test("A wait shows its limit only while the job waits for it", arguments: ["waiting", "withdrawn"])
    func limitOfWait(state: String) throws {
        let step = try RawJSON(#"{"name": "reviewed", "kind": "signal", "state": "\#(state)", "until": "2030-01-01"}"#)
        #expect("\(JobView.line(ofStep: step, resultMax: 100))".contains("until 2030") == (state == "waiting"))
    }

    @Test("An operator sees, resolves, retries and wakes jobs with steps", .long, arguments: [false, true])
    func operate(overHTTP: Bool) async throws {
        try await HTTPFleet.use(workers: 0) { web in
            let store = web.fleet.store
            let token = try await web.addToken("ada", "view", "operate", "read:*")
            let gaia = Shell(
                environment: overHTTP ? ["GAIA_URL": web.url, "GAIA_TOKEN": token] : web.fleet.place.environment)
            let large = "\"\(String(repeating: "x", count: 9_000))\""
            try await store.playAttempt("unsure", ["load": .result(large), "charge": .start()], then: .unsure)
            try await store.playAttempt("failed", ["a": .result("41"), "b": .result("42")], then: .broken)
            try await store.playAttempt("asleep", ["cool-off": .sleep(.seconds(86_400))], then: .suspend)
            try await store.playAttempt("open", ["approved": .signal("approved", within: nil)], then: .suspend)
            try await store.playAttempt("caller", ["ship": .child("unsure-child")], then: .suspend)
            try await store.pool.script("select gaia.signal('test/open', 'other', '17')")

            try await gaia("job show unsure", saying: "step 'charge' started", "(9002 bytes)")
            try await gaia("job steps unsure --step load", saying: large)
            try await gaia("job steps unsure --step none", status: 66)
            try await gaia("job steps unsure --record", saying: large, "\"test/unsure\"")
            try await gaia("job steps unsure --record --step load", status: 64)
            try await gaia("job resolve unsure --as skipped", status: 64, saying: "--step")
            try await gaia("job explain unsure", saying: "gaia job resolve test/unsure --step charge")
            try await gaia("job resolve unsure --as succeeded", status: 65, saying: "--step charge")
            try await gaia("job resolve unsure --step charge --as succeeded --output [7]", saying: "the job goes on")
            try await gaia("job steps unsure", saying: "step 'charge' succeeded", ": [7]")

            try await gaia("job explain failed", saying: "step 'b' succeeded: 42", "gaia job retry test/failed")
            try await gaia("job retry failed --repeat c", status: 65, saying: "'c'")
            try await gaia("job retry failed --dry-run", saying: "Runs again: 1 job", "Keeps: 2 steps")
            try await gaia("job retry failed --repeat b", status: 65, saying: "Repeats: 1 step (b)", "--yes")
            try await gaia("job retry failed --repeat b --yes")
            try await gaia("job retry failed", status: 65, saying: "cannot be retried")
            #expect(try await web.fleet.job("failed")?.summary.steps.map(\.state) == ["succeeded", "again"])

            try await gaia("job list --state sleeping", saying: "test/asleep")
            try await gaia("job explain asleep", saying: "It sleeps in 'cool-off' until")
            try await gaia("job run-now asleep")
            try await gaia("job run-now asleep", status: 65)

            let shown = try await gaia("job show open", saying: "awaiting-signal", "'other', not read: 17")
            #expect(!shown.contains("not before"))
            try await gaia("job explain open", saying: "send it with:\n      gaia job signal test/open approved\n")
            try await gaia("job run-now open", status: 65, saying: "gaia job signal")
            try await gaia("job wake open --type test", status: 64, saying: "either one job, or a filter")
            try await gaia("job wake open", saying: "its waits stay open")
            if !overHTTP { try await gaia("job tree caller", saying: "Calls", "test/unsure-child") }
            try await gaia("job explain caller", saying: "It waits in 'ship' for test/unsure-child, which is")
        }
    }

    @Test("The results of steps and the payloads of signals of a hidden type need a grant")
    func hidden() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_HIDDEN_TYPES": "test"]) { web in
            let gaia = Shell(environment: ["GAIA_URL": web.url, "GAIA_TOKEN": try await web.addToken("bob", "view")])
            try await web.fleet.store.playAttempt(
                "k", ["load": .result(#""secret""#), "nap": .sleep(.seconds(86_400))], then: .suspend)
            try await web.fleet.store.pool.script(#"select gaia.signal('test/k', 'go', '"secret"')"#)
            for line in ["job show k --json", "job steps k --json", "job explain k"] {
                let output = try await gaia(line, saying: "load")
                #expect(!output.contains("secret"), "\(output)")
            }
            let refusal = try await gaia("job steps k --record", status: 78, saying: "read:")
            #expect(!refusal.contains("secret"))
            try await gaia("job resolve k --as discarded", status: 78, saying: "operate")
        }
    }
}
