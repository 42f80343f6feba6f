import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("Completions that the ledger defers")
struct DeferredCompletionTests {
    @Test("Only the job with an undo is deferred in a batch, and a repeat after a lost answer gets the same answers")
    func batch() async throws {
        try await Ledger.with { ledger in
            let (worker, steps) = (try await ledger.worker(), StepStore(ledger.store))
            let cancel = Settlement.cancel(JobFailure(.permanent, code: "cancelled", message: "stop"))
            var batch: [Completion] = []
            for key in ["undo", "steps", "plain"] {
                let token = try await ledger.own(key, by: worker).token
                let claim = ClaimID(Ledger.identity(key), token: token)
                if key != "plain" {
                    let options = StepOptions(undo: key == "undo" ? StepUndo.onCancel : nil)
                    _ = try await steps.write(.start(), step: "charge", options: options, of: claim)
                    _ = try await steps.write(.result("1"), step: "charge", of: claim)
                }
                batch.append(
                    Completion(
                        identity: claim.identity, owner: worker, token: token, attempt: 1, settlement: cancel,
                        hasSteps: key != "plain"))
            }
            for _ in 1...2 {
                var written = batch
                let answers = try await ledger.store.complete(deciding: &written, worker: "w")
                #expect(!answers.contains(.fenced))
                let expected: [Settlement] = [.suspend, cancel, cancel]
                #expect(written.map { $0.settlement } == expected)
                #expect(written[0].deferred == cancel && written[1].deferred == nil)
            }
            let states = try await ledger.lines("select key || ' ' || state from gaia.job order by key")
            #expect(states == ["plain cancelled", "steps cancelled", "undo scheduled"])
        }
    }
}
