import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@Suite("Commands for undos and deploys", .wholeProduct, .timeLimit(.minutes(30)))
struct UndoCommandTests {
    /// A job that charges, and then waits for a signal. The test changes its code, and what the bank answers.
    private struct Shop: Sendable {
        let refusesRefunds = ObservedValue(false)
        let chargeName = ObservedValue("charge")
        let charges = ObservedValue(0)
        let refunds = ObservedValue(0)

        func charge() -> Int {
            charges.update { $0 += 1 }
            return 4711
        }

        func refund() throws {
            if refusesRefunds.value { throw JobFailure(.permanent, code: "bank.closed", message: "closed") }
            refunds.update { $0 += 1 }
        }

        var definition: JobDefinition {
            Work.definition(Recorder()) { work, context in
                let payment: Int = try await context.step(chargeName.value, isRepeatable: false) {
                    charge()
                } undo: { (_: Int) in
                    try refund()
                }
                if work.text == "fail" { throw JobFailure(.permanent, code: "broken", message: "broken") }
                _ = try await context.signal(JobSignal<RawJSON>("approved"))
                return String(payment)
            }
        }
    }

    @discardableResult
    private func gaia(_ fleet: TestFleet, _ line: String, saying texts: String...) async throws -> String {
        let arguments = line.split(separator: " ").map { String($0) }
        let run = try await Program.run(try Program.gaia, arguments, environment: fleet.place.environment)
        #expect(run.status == .exited(0) && texts.allSatisfy { run.output.contains($0) }, "\(line): \(run)")
        return run.output
    }

    /// Runs a command that `gaia job explain` must suggest in exactly this form.
    private func follow(_ fleet: TestFleet, _ key: String, _ command: String) async throws {
        try await gaia(fleet, "job explain \(key)", saying: "gaia \(command)")
        try await gaia(fleet, command)
    }

    private func wait(_ fleet: TestFleet, _ key: String, _ state: String) async throws {
        try await eventually("\(key) to be \(state)") {
            let job = try await fleet.job(key)
            return job?.state == state || job?.wait == state
        }
    }

    @Test(
        "A failed undo raises an alarm, and each suggested command ends the job", .long,
        arguments: [
            ("job retry test/k", 1, "then undone"),
            ("job resolve test/k --step undo:charge --as succeeded", 0, "then undone"),
            ("job resolve test/k --step charge --as skipped", 0, "then skipped"),
        ])
    func failedUndo(command: String, refunds: Int, shown: String) async throws {
        let shop = Shop()
        shop.refusesRefunds.update { $0 = true }
        try await TestFleet.use(dispatchers: 1, definitions: [shop.definition]) { fleet in
            try await fleet.enqueue([try Job(Work(), key: "k")])
            try await wait(fleet, "k", "awaiting-signal")
            try await gaia(fleet, "job steps k", saying: "has an undo")
            try await gaia(fleet, "job cancel k", saying: "any undos have run")
            try await wait(fleet, "k", "indeterminate")
            try await gaia(fleet, "status", saying: "test/k cannot undo its steps")
            try await gaia(fleet, "job steps k", saying: "step 'undo:charge' failed", "bank.closed", "withdrawn")
            #expect(try await fleet.store.overview().undoStuckJobs == 1)

            shop.refusesRefunds.update { $0 = false }
            try await follow(fleet, "k", command)
            try await wait(fleet, "k", "cancelled")
            try await gaia(fleet, "job steps k", saying: shown)
            #expect(shop.charges.value == 1 && shop.refunds.value == refunds)
            #expect(try await fleet.store.overview().undoStuckJobs == 0)
        }
    }

    @Test(
        "A discarded job says what it has not undone, and undoes it when it is given up", .long,
        arguments: [false, true])
    func givingUp(drops: Bool) async throws {
        let shop = Shop()
        try await TestFleet.use(dispatchers: 1, definitions: [shop.definition]) { fleet in
            try await fleet.enqueue([try Job(Work("fail"), key: "k")])
            try await wait(fleet, "k", "discarded")
            try await gaia(fleet, "job explain k", saying: "steps are not undone until", "gaia job retry test/k")
            try await gaia(fleet, "dead drop k", saying: "undo 1 step of test/k")
            #expect(shop.refunds.value == 0)
            if drops {
                try await gaia(fleet, "dead drop k --yes", saying: "now undoes the steps of 1 job")
            } else {
                try await follow(fleet, "k", "job cancel test/k")
            }
            try await eventually("the job to end") {
                let job = try await fleet.job("k")
                return job?.finishedAt != nil && job?.outstandingUndos == 0 && shop.refunds.value == 1
            }
            try await gaia(
                fleet, "job explain k", saying: "It has undone 'charge'.", "step 'charge' succeeded: 4711",
                "step 'charge' undone")
        }
    }

    @Test("A job that a deploy has stopped has its own alarm, and goes on with the old code", .long)
    func deploy() async throws {
        let shop = Shop()
        try await TestFleet.use(dispatchers: 1, definitions: [shop.definition]) { fleet in
            try await fleet.enqueue([try Job(Work(), key: "k")])
            try await wait(fleet, "k", "awaiting-signal")
            let record = try RawJSON(try await gaia(fleet, "job steps k --record"))
            #expect(record["id"]?.string == "test/k" && record["type"]?.string == "test.work.v1")
            #expect(record["steps"]?["charge"]?["output"]?.text == "4711")
            #expect(record["steps"]?["approved"]?["guarded"]?.text == "true")

            shop.chargeName.update { $0 = "pay" }
            try await gaia(fleet, "job signal test/k approved")
            try await wait(fleet, "k", "indeterminate")
            try await gaia(fleet, "status", saying: "A deploy has stopped test/k")
            try await gaia(
                fleet, "job explain k", saying: "Do not skip the step if it was only renamed",
                "gaia job resolve test/k --step charge --as skipped")
            shop.chargeName.update { $0 = "charge" }
            try await follow(fleet, "k", "job retry test/k")
            try await wait(fleet, "k", "succeeded")
            #expect(shop.charges.value == 1)
        }
    }

    @Test("The advice for a signal that does not decode drops that signal", .long)
    func badSignal() async throws {
        let definition = Work.definition(Recorder()) { _, context in
            let number = try await context.signal(JobSignal<Int>("approved"))
            return String(number)
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            try await fleet.enqueue([try Job(Work(), key: "k")])
            try await wait(fleet, "k", "awaiting-signal")
            try await gaia(fleet, "job signal test/k approved --payload true")
            try await wait(fleet, "k", "indeterminate")
            try await follow(fleet, "k", "job retry test/k --repeat approved --yes")
            try await wait(fleet, "k", "awaiting-signal")
            try await gaia(fleet, "job signal test/k approved --payload 7")
            try await wait(fleet, "k", "succeeded")
        }
    }

    @Test("A group says which branch has stopped or won it, counted from 1")
    func groups() throws {
        func outcome(_ kind: String) throws -> String? {
            StepRecord.outcome(ofGroup: try RawJSON(#"{"kind":"\#(kind)","output":{"branch":1}}"#))
        }
        let found: [String?] = [try outcome("all"), try outcome("first"), try outcome("step")]
        #expect(found == ["stopped by branch 2", "won by branch 2", nil])
    }

    @Test("A step with more attempts than its job counts its own", .long)
    func attempts() async throws {
        let definition = Work.definition(Recorder(), retry: RetryPolicy(attemptsMax: 1)) { _, context in
            let retry = RetryPolicy(backoff: .fixed(.seconds(3_600)), attemptsMax: 7)
            return try await context.step("upload", retry: retry) { () -> String in
                throw JobFailure(.transient, code: "busy", message: "503")
            }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            try await fleet.enqueue([try Job(Work(), key: "k")])
            try await wait(fleet, "k", "retrying")
            try await gaia(fleet, "job explain k", saying: "The next attempt of its step 'upload' (2 of 7)")
            try await gaia(fleet, "job steps k", saying: "step 'upload' retrying", "1 of 7 attempts failed", "503")
        }
    }
}
