import FleetModel
import Testing

@testable import FleetChaos

extension CheckerTests.SampleRun {
    /// Adds the records of a pipeline without problems. `order` has the tokens 1 and 2.
    @discardableResult
    mutating func addPipeline(_ ending: Pipeline.Ending = .succeeds) -> Pipeline {
        let pipeline = Pipeline(number: 2 * (Pipeline.Ending.allCases.firstIndex(of: ending) ?? 0))
        pipelines.append(pipeline)
        let order = pipeline.key(.order)
        move(order, nil, "running", token: 1)
        steps.append(Observer.StepRecord(key: order, name: Pipeline.charge, kind: "step", state: "started", token: 1))
        for name in ["begin", Pipeline.charge] { addStep(order, name, token: 1) }
        move(order, "running", "scheduled", token: 1)
        for role in Pipeline.Role.allCases {
            let key = pipeline.key(role)
            let state = pipeline.expectedStates(role).compactMap(\.self).min() ?? ""
            let token: Int64 = role == .order ? 2 : 1
            ledger[key] = Observer.LedgerRow(state: state, token: token, attempt: 1, crashes: 0, errors: "[]")
            guard ["succeeded", "discarded"].contains(state) else { continue }
            move(key, "queued", "running", token: token, oldToken: token - 1)
            for name in role == .order ? ["read-1-first", "read-2-second", "end"] : ["end"] {
                addStep(key, name, token: token)
            }
            move(key, "running", state, token: token)
        }
        return pipeline
    }

    mutating func addStep(_ key: String, _ name: String, token: Int64, isRecorded: Bool = true) {
        effects.append(
            Effect(
                at: .seconds(1), key: key, step: .effect, token: token, nonce: "first", process: 1,
                lock: nil, lockToken: nil, isAccepted: true, stepName: name))
        guard isRecorded else { return }
        steps.append(Observer.StepRecord(key: key, name: name, kind: "step", state: "succeeded", token: token))
    }

    /// Lets the second attempt of `order` charge again, because the ledger has no result of the first.
    fileprivate mutating func chargeTwice() {
        let order = addPipeline().key(.order)
        steps.removeAll { $0.name == Pipeline.charge && $0.state == "succeeded" }
        steps.append(Observer.StepRecord(key: order, name: Pipeline.charge, kind: "step", state: "started", token: 2))
        addStep(order, Pipeline.charge, token: 2)
    }

    /// Moves the last change of a job behind all others.
    fileprivate mutating func endLast(_ key: String) {
        guard let index = transitions.lastIndex(where: { $0.key == key }) else { return }
        transitions.append(transitions.remove(at: index))
    }

    fileprivate mutating func setState(of key: String, _ state: String) {
        ledger[key] = Observer.LedgerRow(state: state, token: 2, attempt: 1, crashes: 0, errors: "[]")
    }
}

extension CheckerTests {
    static let pipelineDefects = [
        Defect("a recorded step that runs again", breaks: "recorded steps do not run again") { run in
            let order = run.addPipeline().key(.order)
            run.addStep(order, "begin", token: 2, isRecorded: false)
        },
        Defect("a second charge", breaks: "unrepeatable steps run at most once") { $0.chargeTwice() },
        Defect("a charge without an intent", breaks: "unrepeatable steps run at most once") { run in
            run.addPipeline()
            run.steps.removeAll { $0.state == "started" }
        },
        Defect("a signal that is never read", breaks: "signals arrive once and in order") { run in
            run.addPipeline()
            run.effects.removeAll { $0.stepName == "read-2-second" }
        },
        Defect("a repeated signal that is read twice", breaks: "signals arrive once and in order") { run in
            let order = run.addPipeline(.isCancelled).key(.order)
            run.addStep(order, "read-2-first", token: 2)
        },
        Defect("a clean-up that is cancelled with its run", breaks: "clean-up jobs run once and last") { run in
            let tidy = run.addPipeline(.isCancelled).key(.tidy)
            run.setState(of: tidy, "cancelled")
        },
        Defect("a clean-up that starts while a job runs", breaks: "clean-up jobs run once and last") { run in
            let order = run.addPipeline(.fails).key(.order)
            run.endLast(order)
        },
        Defect("a clean-up that runs twice", breaks: "a job ends once") { run in
            let tidy = run.addPipeline().key(.tidy)
            run.move(tidy, "succeeded", "running", token: 2, oldToken: 1)
        },
        Defect("a job that stays indeterminate", breaks: "every job in the ledger ends") { run in
            let order = run.addPipeline().key(.order)
            run.setState(of: order, "indeterminate")
        },
        Defect("a job that succeeds in spite of its cancelled run", breaks: "jobs end in the right state") { run in
            let order = run.addPipeline(.isCancelled).key(.order)
            run.setState(of: order, "succeeded")
        },
    ]

    @Test("Runs that succeed, fail or are cancelled have no violation")
    func cleanPipelines() {
        var run = SampleRun()
        for ending in Pipeline.Ending.allCases { #expect(run.addPipeline(ending).ending == ending) }
        #expect(run.violations.isEmpty, "\(run.violations)")
    }

    @Test("A second charge is excused only if a fault has lost the intent of the first")
    func lostIntent() {
        var run = SampleRun()
        run.chargeTwice()
        run.move("other", nil, "scheduled", token: 0)
        let lost = run.transitions.removeLast()
        run.inject(.databaseRestore, at: 2) { $0.lostChanges = [lost] }
        #expect(run.violations.map(\.invariant) == ["unrepeatable steps run at most once"])
        run.steps.removeAll { $0.state == "started" && $0.token == 1 }
        #expect(run.violations.isEmpty, "\(run.violations)")
    }

    @Test("A clean-up can run before a job that waits for an operator, and before the job behind it")
    func cleanUpBeforeResolve() {
        var run = SampleRun()
        let pipeline = run.addPipeline()
        let order = pipeline.key(.order)
        run.move(order, "running", "indeterminate", token: 1)
        run.transitions.insert(run.transitions.removeLast(), at: 0)
        run.endLast(order)
        run.endLast(pipeline.key(.report))
        #expect(run.violations.isEmpty, "\(run.violations)")
        run.endLast(pipeline.key(.side))
        #expect(run.violations.map(\.invariant) == ["clean-up jobs run once and last"])
    }
}
