import FleetModel
import FleetStore
import Testing

extension FleetStore {
    /// Plays one attempt of the job `test/KEY` without a worker: claims it, writes these steps, and ends it.
    ///
    /// - Returns: the answer to each write.
    @discardableResult
    package func playAttempt(_ key: String, _ writes: KeyValuePairs<String, StepWrite>, then end: Settlement)
        async throws -> [StepAnswer]
    {
        // It takes no liveness lock. A leader must not end its epoch because of that.
        let owner = try await register(
            WorkerRegistration(name: "player", host: "here", processID: 1, subsystems: [Ledger.subsystem], slots: 1),
            lease: .seconds(3_600), hasLock: false)
        let job = Ledger.identity(key)
        let ownership = try #require(try await claim([Ledger.request(key)], by: owner).first?.ownership)
        let steps = StepStore(self)
        var answers: [StepAnswer] = []
        for (name, write) in writes {
            answers.append(try await steps.write(write, step: name, of: ClaimID(job, token: ownership.token)))
        }
        let completion = Completion(
            identity: job, owner: owner, token: ownership.token, attempt: ownership.attempt, settlement: end,
            place: ownership.place)
        _ = try await complete([completion], worker: "player")
        return answers
    }
}

extension StepWrite {
    package static func result(_ json: String) -> StepWrite { .record(output: json, took: .zero) }

    /// A call of the job `test/KEY`.
    package static func child(_ key: String) -> StepWrite {
        .call(document: #"{"type":"test.do.v1","key":"\#(key)","payload":{"n":2}}"#)
    }
}

extension Settlement {
    package static var broken: Settlement { .discard(JobFailure(.permanent, code: "broken", message: "broken")) }
    package static var unsure: Settlement {
        .markIndeterminate(JobFailure(.unsafe, code: "step.indeterminate", message: "no answer"))
    }
}
