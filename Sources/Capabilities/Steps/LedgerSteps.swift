import FleetModel
import FleetStore
import FleetWorker
import PostgresClient
import Synchronization

/// The steps of one attempt of a Swift worker. It outlasts a short outage of the database, so that no step runs again for that reason.
package final class LedgerSteps: StepLedger {
    private let store: StepStore
    private let claim: ClaimID
    private let enqueued: any AttemptWorkflows
    private let grace: Duration
    private let lastAlone = Mutex<Task<StepAnswer, any Error>?>(nil)

    /// How long a statement is repeated while the database does not answer.
    private static let patience: Duration = .seconds(30)

    /// - Parameter grace: how long a cancelled handler waits for a write. It must end before its worker's lease does.
    package init(_ store: StepStore, claim: ClaimID, enqueued: any AttemptWorkflows, grace: Duration) {
        (self.store, self.claim, self.enqueued, self.grace) = (store, claim, enqueued, grace)
    }

    package func recordedSteps() async throws -> [[UInt8]: RecordedStep] {
        try await retrying("the steps could not be read") { try await store.recordedSteps(of: claim.identity) }
    }

    package func write(_ write: StepWrite, step name: String, options: StepOptions) async throws -> StepAnswer {
        func send(after previous: Task<StepAnswer, any Error>?) -> Task<StepAnswer, any Error> {
            Task {
                _ = await previous?.result
                try Task.checkCancellation()
                return try await enqueued.relyingOnJobs { server in
                    try await retrying("the step '\(name)' could not be recorded") {
                        try await store.write(
                            write, step: name, options: options, of: claim, on: write.endsBody ? server : nil)
                    }
                }
            }
        }
        // Calls and large results share no statement, and all lock this job. Side by side, they would keep all connections busy.
        let task =
            !write.isSentAlone
            ? send(after: nil)
            : lastAlone.withLock { last in
                let task = send(after: last)
                last = task
                return task
            }
        defer { task.cancel() }
        return try await task.value(afterCancellation: grace)
    }

    private func retrying<Value>(_ failure: String, _ body: () async throws -> Value) async throws -> Value {
        do {
            let loop = RetryLoop(limit: Self.patience)
            while true {
                do {
                    return try await loop(isHopeless: { ($0 as? PostgresError)?.isTransient != true }, body)
                } catch  where DatabaseFault.isLock(error) && !Task.isCancelled {
                    // The database answers, so the lease lasts. To give up would lose the result of an at-most-once step.
                    continue
                }
            }
        } catch let error as PostgresError where error.isTransient {
            throw ClaimLost("\(failure), because the database does not answer: \(error.message)")
        } catch let error as PostgresError where DatabaseFault.isData(error) {
            throw StepError.invalid("\(failure): \(error.message); correct the value")
        }
    }
}

extension StepStore: WorkerSteps {
    package func ledger(of claim: ClaimID, enqueued: any AttemptWorkflows, grace: Duration) -> any StepLedger {
        LedgerSteps(self, claim: claim, enqueued: enqueued, grace: grace)
    }
}
